"""Audits show the authority for each action, and their export is verifiable on its own."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest

from capability import permissions
from capability.bodies import MEMBER, Grant, Scope
from capability.data_body import build_data, encode_data
from capability.entry import KIND_DATA, KIND_GRANT, LANE_AUTHORITY, LANE_DATA, make_entry
from capability.ids import root_worknode
from capability.keys import SeedSigner
from capability.limits import NEVER_MS
from capability.verdict import Verdict
from mesh.core.errors import Conflict, NotFound, UsageError
from tests.mesh.features.access.exports import verifier
from tests.mesh.features.members import Members, mesh_of
from tests.mesh.replica.checks import deliver, observer
from tests.mesh.replica.histories import history

pytestmark = pytest.mark.full


async def revoke_and_adopt(mesh: Members) -> tuple[str, str]:
    """Revoke Carl retroactively after two writes, then adopt one of them; return both items."""
    plan, other = await mesh.anna.new("plan"), await mesh.anna.new("other")
    carl = await mesh.join("carl")
    await carl.do("update", node=plan, set=[["notes", "honest"]])
    await carl.node.seal()
    await carl.do("update", node=other, set=[["notes", "defaced"]])
    await mesh.agree(mesh.anna, carl)
    await mesh.anna.do("revoke", who="carl", since="1h", reason="stolen", yes=True)
    await mesh.anna.do("adopt", who="carl", on=plan, yes=True)
    return plan, other


async def test_audit_lists_actors_actions_chains_and_refusals(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        plan, other = await revoke_and_adopt(mesh)
        latest = await mesh.anna.do("audit", limit=3)
        assert (latest["what"], len(latest["entries"])) == ("mesh", 3)
        assert latest["entries"] == sorted(latest["entries"], key=lambda entry: entry["at"])
        result = await mesh.anna.do("audit", what="carl")
        assert (result["what"], result["name"][:4]) == ("node", "carl")
        rows = {row["did"][0]["value"]: row for row in result["entries"]}
        assert (rows["honest"]["counts"], rows["honest"]["reason"]) == (True, "adopted")
        assert not rows["defaced"]["counts"] and rows["defaced"]["reason"].endswith(": stolen")
        chain = result["chains"][rows["honest"]["grant"]]
        assert [(link["by_name"], link["kind"]) for link in chain] == [
            ("anna", "ticket"),
            ("", "member"),
        ]
        assert chain[-1]["to_name"] == "carl" and "write" in chain[-1]["allows"]
        assert "stolen" in chain[0]["revoked"][0]
        (entry,) = (await mesh.anna.do("audit", what=rows["honest"]["entry"][:12]))["entries"]
        assert entry["did"][0]["worknode"]["id"] == plan
        touched = await mesh.anna.do("audit", what=other)
        assert [row["by"][:4] for row in touched["entries"]] == ["anna", "carl"]
        with pytest.raises(NotFound):
            await mesh.anna.do("audit", what="nobody")


async def test_agents_of_one_node_are_distinguished(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        await mesh.anna.new("first")
        await mesh.anna.do("ready", "coder", claim=True)
        await mesh.anna.new("by the node")
        result = await mesh.anna.do("audit", what="coder")
        assert result["what"] == "agent"
        assert {row["session_name"] for row in result["entries"]} == {"coder"}
        assert {entry["did"] for row in result["entries"] for entry in row["did"]} >= {"claim"}


async def test_refused_operation_has_a_reason(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        plan = await mesh.anna.new("plan")
        carl = await mesh.join("carl", role="observer")
        # Sign the entry directly, because the node itself would refuse this write.
        replica = carl.node.replica
        (leaf, _), *_ = replica.entry_store.ledger.grants_to(replica.author)
        op = next(
            op
            for entry in map(
                replica.entry_store.read, replica.entry_store.touching(bytes.fromhex(_hex(plan)))
            )
            for op in _ops(entry)
        )
        entry = make_entry(
            SeedSigner(carl.node.home.seed()),
            mesh_id=replica.mesh_id,
            lane=LANE_DATA,
            seq=1,
            prev=replica.mesh_id,
            hlc=mesh.anna.node.now().wall_ms << 16,
            kind=KIND_DATA,
            leaf=leaf,
            body=encode_data(build_data([op])),
        )
        anna = mesh.anna.node.replica
        _, effects, offence = anna.receive([entry.encode()], mesh.anna.node.now())
        assert effects and not offence
        (row,) = (await mesh.anna.do("audit", what=entry.id.hex()))["entries"]
        assert row["counts"] and not row["did"][0]["counts"]
        assert "requires permission to write to its parent" in row["did"][0]["reason"]


def _hex(node: str) -> str:
    from mesh.worknode.syntax.text import id_bytes

    return id_bytes(node).hex()


def _ops(entry: Any) -> list[Any]:
    from capability.data_body import parse_op
    from capability.verifier import data_of

    data = data_of(entry)
    return [] if data is None else [parse_op(data, index) for index in range(len(data.ops))]


async def test_export_is_independently_verifiable(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        await revoke_and_adopt(mesh)
        target = tmp_path / "carl.json"
        result = await mesh.anna.do("audit", what="carl", export=str(target))
        assert result["file"] == str(target)
        with pytest.raises(Conflict, match="exists"):
            await mesh.anna.do("audit", what="carl", export=str(target))
        with pytest.raises(UsageError, match="must be absolute"):
            await mesh.anna.do("audit", what="carl", export="carl.json")
        text = target.read_text()
        assert verifier.verify(json.loads(text)) == []
        assert any(not entry["counts"] for entry in json.loads(text)["entries"])
        for name, change in FORGERIES.items():
            forged = json.loads(text)
            change(forged)
            assert verification_errors(forged), name


def verification_errors(export: dict[str, Any]) -> list[str]:
    """Return the verifier's findings, whether it reports or raises them."""
    try:
        return list(verifier.verify(export))
    except (verifier.Refused, KeyError, ValueError) as error:
        return [str(error)]


def _mark_all_valid(export: dict[str, Any]) -> None:
    for entry in export["entries"]:
        entry |= {"counts": True, "operations": [True] * len(entry["operations"])}


def _flip(export: dict[str, Any]) -> None:
    entry = bytearray.fromhex(export["entries"][0]["entry"])
    entry[-3] ^= 1
    export["entries"][0]["entry"] = entry.hex()


def _no_grants(export: dict[str, Any]) -> None:
    export["authority"] = export["authority"][:1]


def _forged(export: dict[str, Any]) -> None:
    """Add a grant that Eve issued to herself, and an entry written under it."""
    mesh, eve = bytes.fromhex(export["mesh"]), SeedSigner(bytes(32))
    root = (Scope(0, (), root_worknode(mesh)),)
    grant = Grant(eve.public, MEMBER, root, permissions.ALL, 8, 0, NEVER_MS, (), "eve")
    header: dict[str, Any] = {"mesh_id": mesh, "seq": 1, "prev": mesh, "hlc": 1 << 60}
    self_grant = make_entry(
        eve, lane=LANE_AUTHORITY, kind=KIND_GRANT, leaf=b"", body=grant.encode(), **header
    )
    body = encode_data(build_data([]))
    written = make_entry(
        eve, lane=LANE_DATA, kind=KIND_DATA, leaf=self_grant.id, body=body, **header
    )
    export["authority"].append(self_grant.encode().hex())
    export["entries"].append(
        {"entry": written.encode().hex(), "counts": True, "reason": None, "operations": []}
    )


FORGERIES: dict[str, Callable[[dict[str, Any]], None]] = {
    "revoked entries are marked as valid": _mark_all_valid,
    "a body was changed": _flip,
    "grants are left out": _no_grants,
    "a self-issued grant": _forged,
}


@pytest.mark.parametrize("number", range(12))
def test_standalone_verifier_agrees_with_the_ledger(number: int) -> None:
    generated = history(number)
    node = observer(generated.mesh)
    deliver(node, generated.entries, generated.proofs, Random(number))
    replica, table = node.replica, node.replica.table
    entries = [replica.entry_store.read(n) for n in range(1, table.last + 1)]
    proofs = [replica.port.fork_proof(*key) or () for key in replica.forked()]
    headers = [entry.signed_header for entry in entries if entry.header.lane]
    export = {
        "mesh": replica.mesh_id.hex(),
        "authority": [entry.encode().hex() for entry in entries if not entry.header.lane],
        "headers": [[header.header_bytes.hex(), header.signature.hex()] for header in headers],
        "proofs": [
            [[header.header_bytes.hex(), header.signature.hex()] for header in proof]
            for proof in proofs
        ],
        "births": [],
    }
    mesh = verifier.AuditFile(export)
    for n, entry in enumerate(entries, 1):
        read = mesh.entries[entry.id]
        counts = mesh.why_not(read) is None or (read.lane and mesh.adopter(read) is not None)
        # For a forked log, the verifier accepts any pin as the winning one.
        if (read.author, read.lane) not in mesh.forks:
            assert bool(counts) == (table.verdicts[n] == Verdict.COUNTS), mesh.why_not(read)
