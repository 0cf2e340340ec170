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
from mesh.features.runs.claim_reaper import run_reaper
from mesh.node.clock import wall_ms
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.replica.replica import Replica
from mesh.replica.state.snapshot import dump
from mesh.storage import Home, SqliteStore
from mesh.worknode.syntax.text import id_text
from tests.crash.homes import converge, signer_of
from tests.mesh.replica.altered import altered
from tests.waiting import until
from tests.worst.homes import pair, up

pytestmark = pytest.mark.full


def corrupt_record(home: Path, node: bytes) -> None:
    """Take a snapshot in which one Worknode's record is replaced by invalid bytes."""
    with SqliteStore(Home(home).database_path) as store:
        replica = Replica.load(store, signer=signer_of(home), now=Now(0, wall_ms()))
        (persist,) = replica.snapshot(least=1)
        assert isinstance(persist, Persist)
        (record,) = persist.records
        assert isinstance(record, PutSnapshot)
        # Keep the first byte, which has the flags; the rest is garbage.
        corrupted = altered(record.data, lambda w, r: r[:1] + b"\xc1" if w == node else r)
        store.commit([PutSnapshot(record.n, corrupted)])


async def with_task(tmp_path: Path) -> tuple[Path, Path, bytes, bytes]:
    """Return two homes, a Worknode that both have, and their state hash."""
    a, b = await pair(tmp_path)
    async with up(a) as alpha, up(b, alpha) as beta:
        before = await converge(alpha, beta)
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
        replica.entry_store.claims.refresh()
        replica.entry_store.claims.open.clear()  # Otherwise start-up itself would detect it.
        store.commit([evolve(dump(replica.entry_store, rules=1), pages=())])
    async with up(b) as beta, trio.open_nursery() as nursery:
        assert beta.replica.table.past.count
        nursery.start_soon(run_reaper, beta)
        await until(lambda: not beta.replica.table.past.count, "it has read its log", within_s=30)
        assert beta.replica.state_hash() == before
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("access", ["read", "written"])
async def test_log_is_replayed_when_a_record_is_invalid(tmp_path: Path, access: str) -> None:
    a, b, node, before = await with_task(tmp_path)
    async with up(b) as beta:
        intact = await show(beta, node)
    corrupt_record(b, node)
    async with up(a) as alpha, up(b, alpha) as beta:
        await until(lambda: bool(beta._parts.links.open), "linked", within_s=30)
        with pytest.raises(DamagedRecord, match="cannot be read") as caught:
            if access == "read":
                await show(beta, node)
            else:
                await beta.submit([SetRegister(node, 0, "title", "again")])
        assert node.hex() in caught.value.message
        assert await shown(beta, node) == intact
        assert await converge(alpha, beta) == before
        await beta.submit([SetRegister(node, 0, "title", "again")])
        await converge(alpha, beta)
