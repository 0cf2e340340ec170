"""Recovery from a snapshot with a valid checksum and an invalid record."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from attrs import evolve

from mesh.core.effects import Persist
from mesh.core.errors import DamagedRecord, MeshError
from mesh.core.inputs import Now
from mesh.core.records import PutSnapshot
from mesh.core.writes import ClaimTask, SetRegister
from mesh.features.tasks.claim_reaper import keep
from mesh.node.clock import wall_ms
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.replica.replica import Replica
from mesh.replica.state.snapshot import dump
from mesh.storage import Home, SqliteStore
from mesh.worknode.text import id_text
from tests.crash.homes import agree, signer_of
from tests.mesh.replica.altered import altered
from tests.worst.homes import pair, until, up


def spoil(home: Path, node: bytes) -> None:
    """Take a snapshot in which bytes that are no record stand for one Worknode."""
    with SqliteStore(Home(home).database_path) as store:
        replica = Replica.load(store, signer=signer_of(home), now=Now(0, wall_ms()))
        (persist,) = replica.snapshot(least=1)
        assert isinstance(persist, Persist)
        (record,) = persist.records
        assert isinstance(record, PutSnapshot)
        # The first byte says what a look at it needs; behind it stands nothing of sense.
        spoilt = altered(record.data, lambda w, r: r[:1] + b"\xc1" if w == node else r)
        store.commit([PutSnapshot(record.n, spoilt)])


async def with_task(tmp_path: Path) -> tuple[Path, Path, bytes, bytes]:
    """Two homes, a Worknode that both know, and their state."""
    a, b = await pair(tmp_path)
    async with up(a) as alpha, up(b, alpha) as beta:
        before = await agree(alpha, beta)
        worknodes = beta.replica.store.worknodes.items()
        node = next(n for n, r in worknodes if r.creates and n != beta.replica.store.root)
    return a, b, node, before


async def show(node: Node, worknode: bytes) -> object:
    context = Context(node, is_running=True)
    return await perform(context, OPERATIONS["show"], {"node": id_text(worknode)})


async def shown(node: Node, worknode: bytes) -> object:
    with trio.fail_after(30):
        while True:
            try:
                return await show(node, worknode)
            except MeshError:
                await trio.sleep(0.05)


async def test_node_repairs_lost_entry_table_pages_automatically(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mesh.replica.state.paged_index.PAGE_ENTRIES", 1)
    _, b, node, _ = await with_task(tmp_path)
    async with up(b) as beta:
        await beta.submit([ClaimTask(node, 300_000)])
        before = beta.replica.state_hash()
    with SqliteStore(Home(b).database_path) as store:
        replica = Replica.load(store, signer=signer_of(b), now=Now(0, wall_ms()))
        replica.held.claims.look()
        replica.held.claims.open.clear()  # Or the start itself would find it.
        store.commit([evolve(dump(replica.held, rules=1), pages=())])
    async with up(b) as beta, trio.open_nursery() as nursery:
        assert beta.replica.table.past.count
        nursery.start_soon(keep, beta)
        await until(lambda: not beta.replica.table.past.count, "it has read its log")
        assert beta.replica.state_hash() == before
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("how", ["read", "written"])
async def test_log_is_replayed_when_a_record_is_invalid(tmp_path: Path, how: str) -> None:
    a, b, node, before = await with_task(tmp_path)
    async with up(b) as beta:
        whole = await show(beta, node)
    spoil(b, node)
    async with up(a) as alpha, up(b, alpha) as beta:
        await until(lambda: bool(beta._parts.links.open), "linked")
        with pytest.raises(DamagedRecord, match="cannot be read") as caught:
            if how == "read":
                await show(beta, node)
            else:
                await beta.submit([SetRegister(node, 0, "title", "anew")])
        assert node.hex() in caught.value.message
        assert await shown(beta, node) == whole
        assert await agree(alpha, beta) == before
        await beta.submit([SetRegister(node, 0, "title", "anew")])
        await agree(alpha, beta)
