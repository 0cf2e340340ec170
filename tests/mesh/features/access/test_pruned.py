"""Joining, audits, revocations and the recovery of the founder in a pruned mesh."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager

import pytest
import trio

import mesh as sdk
from capability.keys import SeedSigner
from capability.pruning import Order, Pruning
from cli.output import access as output
from cli.output.tree import order as order_text
from mesh.core.errors import Denied, Unavailable
from mesh.node.clock import wall_ms
from mesh.node.rekey import rekey_home
from mesh.node.setup import init_mesh, prepare_join
from mesh.replica.pruning import safeguards
from mesh.worknode.syntax.text import id_text
from tests.mesh.features.access.admissions import agree, drop_a_runner, runner
from tests.mesh.features.access.exports import verifier
from tests.mesh.features.members import LOOPBACK, Members, mesh_of
from tests.mesh.node.pruned import add_tasks, one_of_two_done, prune
from tests.waiting import until

pytestmark = pytest.mark.full


async def test_machines_join_and_leave_across_gaps_in_the_inviters_lane(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.new("stays")
        ticket, gone = await drop_a_runner(mesh)
        assert gone.hex() not in json.dumps(
            [await anna.do("audit"), (await anna.do("status"))["peers"]]
        )
        async with sdk.join(ticket, home=tmp_path / "program", listen=LOOPBACK, mdns=False) as m:
            assert [task["title"] for task in await m.ask("list")] == ["stays"]
            await m.create("new")
        bert = await mesh.join("bert")
        assert (await bert.do("sync", wait=True))["in_sync"]
        assert await bert.titles() == {"stays", "new"}
        machine = await runner(mesh, "machine", ticket)
        await anna.do("revoke", who=ticket, machines=True, yes=True)
        await until(lambda: machine.node.status()["revoked"])
        assert (await bert.do("leave", yes=True))["done"]


async def test_a_newcomer_follows_a_member_while_the_keeper_is_away(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        bert = await mesh.join("bert")
        await drop_a_runner(mesh)
        prepare_join(tmp_path / "carl", (await mesh.anna.do("invite"))["ticket"], "carl", wall_ms())
        await agree(mesh.anna, bert)
        await mesh.close("anna")
        carl = await mesh.open("carl")
        await carl.node.find_all(bert.node.listen_addresses, "user")
        await agree(bert, carl)
        await carl.new("works")


@pytest.mark.parametrize("has_followed", [True, False])
async def test_a_revoked_member_learns_why_across_gaps(tmp_path, has_followed):
    async with mesh_of(tmp_path) as mesh:
        bert = await mesh.join("bert")
        await mesh.close("bert")
        await drop_a_runner(mesh)
        if has_followed:
            await agree(mesh.anna, await mesh.open("bert"))
            await mesh.close("bert")
        await mesh.anna.do("revoke", who="bert", reason="sold", yes=True)
        await prune(mesh.anna.node, ())
        bert = await mesh.open("bert")
        await until(
            lambda: "sold" in str(bert.node.status()["revoked" if has_followed else "goodbyes"])
        )


@pytest.mark.parametrize("since", [None, "1h"])
async def test_revocations_adoptions_and_their_audit(tmp_path, since):
    async with mesh_of(tmp_path) as mesh:
        anna, carl = mesh.anna, await mesh.join("carl")
        stays, done = await one_of_two_done(carl.node)
        await agree(anna, carl)
        await prune(anna.node, [done])
        later = await add_tasks(carl.node, 1, done=True)
        await agree(anna, carl)

        async def check(name, *, counts):
            result = await anna.do("audit", what="carl", export=str(tmp_path / name))
            assert {row["counts"] for row in result["entries"]} == {counts}
            assert verifier.verify(json.loads((tmp_path / name).read_text())) == []
            assert anna.node.replica.store.exists(stays) == counts

        await anna.do("revoke", who="carl", since=since, yes=True)
        await check("revoked", counts=not since)
        if since:
            await anna.do("adopt", who="carl", yes=True)
        await prune(anna.node, later)
        await check("pruned again", counts=True)
        await agree(anna, await mesh.join("dora"))


async def test_only_the_keeper_vouches_for_blanked_entries_in_an_audit(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        stays, done = await one_of_two_done(anna.node)
        assert "pruning" not in await anna.do("audit")
        manifest = (await prune(anna.node, [done])).manifest
        result = await anna.do("audit", export=str(tmp_path / "export"))
        assert (result["pruning"]["by"], result["pruning"]["generation"]) == ("anna", 1)
        blanked = [
            [it["did"] for it in row["did"]] for row in result["entries"] if "blanked" in row
        ]
        assert blanked == [["create"], ["set"], []]
        assert len(await anna.do("history", node=id_text(stays))) == 2
    assert "anna last pruned" in output.audit(result)
    text = (tmp_path / "export").read_text()
    document = json.loads(text)
    assert verifier.verify(document) == []
    assert verifier.verify(json.loads(text.replace('"blanked"', '"other"')))
    order = Order.sign(
        SeedSigner(bytes(32)), anna.node.mesh_id, manifest.encode(), generation=1, at_ms=0
    )
    for forged in (
        {**document, "pruning": ""},
        {**document, "pruning": Pruning(order, manifest).encode().hex()},
        json.loads(text.replace(b"title ".hex(), b"forged".hex())),
    ):
        with pytest.raises(verifier.Refused):
            verifier.verify(forged)


async def test_an_order_of_writes_that_was_pruned_is_unknown(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, bert = mesh.anna, await mesh.join("bert")
        first = await anna.new("first")
        await agree(anna, bert)
        done = await add_tasks(bert.node, 1, done=True)
        second = await bert.new("second")
        await agree(anna, bert)
        assert (await anna.do("order", first=first, second=second))["order"] == "before"
        await prune(anna.node, done)
        assert order_text(await anna.do("order", first=first, second=second)).startswith("unknown")


@asynccontextmanager
async def recoverable(folder):
    async with trio.open_nursery() as nursery:
        mesh = Members(folder, nursery)
        code = init_mesh(folder / "anna", "acme", wall_ms(), node_name="anna").recovery_code
        mesh.anna = await mesh.open("anna")
        yield mesh, code
        nursery.cancel_scope.cancel()


async def check_is_keeper(mesh, keeper, *others):
    """A newcomer gets in, and all follow the next pruning."""
    newcomer = await mesh.join("newcomer", keeper)
    await prune(keeper.node, await add_tasks(keeper.node, 1, done=True))
    await agree(keeper, newcomer, *others)
    await keeper.do("audit", export=str(mesh.folder / "export"))
    assert verifier.verify(json.loads((mesh.folder / "export").read_text())) == []


@pytest.mark.parametrize("joins", ["never pruned", "before", "after"])
async def test_the_node_that_recovers_the_mesh_is_its_keeper(tmp_path, joins):
    async with recoverable(tmp_path) as (mesh, code):
        if joins == "after":
            await drop_a_runner(mesh)
        bert = await mesh.join("bert")
        if joins == "before":
            await drop_a_runner(mesh)
        await agree(mesh.anna, bert)
        await mesh.close("anna")
        await bert.do("recover", code=code, yes=True)
        await check_is_keeper(mesh, bert)
        await bert.do("leave")
        assert any("keeper" in warning for warning in bert.context.warnings)


async def test_a_founder_with_a_new_key_prunes_after_a_recovery(tmp_path):
    async with recoverable(tmp_path) as (mesh, code):
        bert = await mesh.join("bert", role="steward")
        await drop_a_runner(mesh)
        await agree(mesh.anna, bert)
        await mesh.close("anna")
        rekey_home(mesh.anna.node.home, (await bert.do("invite"))["ticket"], wall_ms())
        anna = await mesh.open("anna")
        await agree(anna, bert, await mesh.join("carl", bert))
        with pytest.raises(Denied, match="only the keeper"):
            await prune(anna.node, ())
        await anna.do("recover", code=code, yes=True)
        await check_is_keeper(mesh, anna, bert)


@pytest.mark.parametrize("is_refused", [False, True])
async def test_recovery_after_a_thief_has_pruned(tmp_path, monkeypatch, is_refused):
    async with recoverable(tmp_path) as (mesh, code):
        thief, bert, carl = mesh.anna, await mesh.join("bert"), await mesh.join("carl")
        await bert.node.find_all(carl.node.listen_addresses, "user")
        tasks = await add_tasks(bert.node, 1, done=not is_refused)
        await agree(thief, bert, carl)
        await until(lambda: carl.node.node_key in bert.node.hellos())
        is_open = safeguards._is_open
        monkeypatch.setattr(
            safeguards,
            "_is_open",
            lambda old, it: old.author == bert.node.node_key and is_open(old, it),
        )
        async with bert.node.pruner.lock:
            await prune(thief.node, tasks)
            await agree(thief, carl)
            await until(bert.node.prunings.attempt)
            with pytest.raises(Unavailable, match="still following"):
                await bert.do("recover", code=code, yes=True)
        await until(lambda: bert.node.prunings.own or bert.node.prunings.attempt().error)
        await bert.do("recover", code=code, yes=True)
        await agree(bert, carl)
        assert carl.node.replica.store.exists(tasks[0]) == is_refused
        await check_is_keeper(mesh, bert, carl)


async def test_a_recovery_that_missed_a_pruning_is_repeated_on_a_member_that_has_it(tmp_path):
    async with recoverable(tmp_path) as (mesh, code):
        bert, carl = await mesh.join("bert"), await mesh.join("carl")
        await mesh.close("bert")
        stays, done = await one_of_two_done(carl.node)
        await agree(mesh.anna, carl)
        await prune(mesh.anna.node, [done])
        await agree(mesh.anna, carl)
        await mesh.close("anna")
        await mesh.close("carl")
        bert = await mesh.open("bert")
        await bert.do("recover", code=code, yes=True, alone=True)
        carl = await mesh.open("carl")
        await carl.node.find_all(bert.node.listen_addresses, "user")
        await until(lambda: carl.node.replica.entry_store.ledger.is_keeper(bert.node.node_key))
        await carl.do("recover", code=code, yes=True)
        await agree(bert, carl)
        assert bert.node.replica.store.exists(stays)
