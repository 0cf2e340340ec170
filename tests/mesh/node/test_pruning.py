"""Pruning on real nodes: the swap, its spread to peers, and writes that come late."""

from __future__ import annotations

import pytest
import trio

from crdt.cells import LOG, REGISTER
from mesh.core.errors import Denied, Pruned
from mesh.core.records import PutSnapshot
from mesh.core.writes import Append, SetRegister
from mesh.node import sliced_work
from mesh.node.driver import Driver
from mesh.replica.pruning import safeguards
from mesh.replica.state.open_claims import OwnClaims
from mesh.storage import SqliteStore
from mesh.worknode.state.record import STUB
from tests.mesh.node.nodes import founded
from tests.mesh.node.pruned import add_tasks, agree, finish, invited, offline, prune, running
from tests.waiting import until

TITLE = (0, "title", REGISTER)


async def test_a_pruned_home_loads_alike_from_its_snapshot_and_its_log(tmp_path):
    home = founded(tmp_path / "a")
    async with running(home) as node:
        stays, *done = await add_tasks(node, 4)
        for task in done:
            await finish(node, task)
        await prune(node, done)
        (later,) = await add_tasks(node, 1)
        assert set(node.replica.store.origins) == {stays, later}
        state, path = node.replica.state_hash(), node.home.database_path
    assert done[0].hex().encode() not in path.read_bytes()
    for has_snapshot in (True, False):
        async with running(home) as node:
            assert node.replica.state_hash() == state
            assert bool(node.replica.entry_store.saved_n) == has_snapshot
            assert not node.replica.entry_store.fold.refused
        with SqliteStore(path) as store:
            assert store.check() == []
            store.commit([PutSnapshot(0, b"")])


async def test_members_and_newcomers_follow_while_they_write(tmp_path):
    async with (
        running(founded(tmp_path / "a")) as a,
        running(await invited(a, tmp_path / "b")) as b,
    ):
        await agree(a, b)
        done, written = await add_tasks(b, 5, done=True), []
        await agree(a, b)

        async def write(node):
            while b.prunings.own is None:
                written.extend(await add_tasks(node, 1))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write, a)
            nursery.start_soon(write, b)
            await prune(a, done)
        async with running(await invited(a, tmp_path / "c")) as c:
            await agree(a, b, c)
            assert set(c.replica.store.origins) == set(written)
        with pytest.raises(Denied, match="only the keeper"):
            await prune(b, ())


async def test_offline_writes_survive_three_prunings(tmp_path):
    async with running(founded(tmp_path / "a")) as a:
        home = await invited(a, tmp_path / "b")
        commented, reopened, parent = done = await add_tasks(a, 3, done=True)
        async with running(home) as b:
            await agree(a, b)
        async with offline(home) as b:
            await b.submit([Append(commented, 2, "comments", "late")])
            await b.submit([SetRegister(reopened, 1, "status", "pending")])
            (subtask,) = await add_tasks(b, 1, parent=parent)
            (keyed,) = await add_tasks(b, 1, keys=[b"key"])
        await add_tasks(a, 1, keys=[b"key"], done=True)
        await prune(a, [*done, keyed], keys={keyed})
        for _ in range(2):
            await prune(a, await add_tasks(a, 2, done=True))
        with pytest.raises(Pruned):
            await add_tasks(a, 1, keys=[b"key"])
        async with running(home, a) as b:
            await agree(a, b)
        store = a.replica.store
        kinds = {node: store.creation(node)[1].kind for node in store.origins}
        assert kinds == {**dict.fromkeys([*done, keyed], STUB), subtask: "task"}
        assert store.cell(commented, (2, "comments", LOG)).dots
        assert store.cell(commented, TITLE) is None
        assert store.cell(reopened, TITLE).value == f"title {reopened.hex()}"


async def test_a_member_refuses_to_drop_open_work(tmp_path, monkeypatch):
    async with (
        running(founded(tmp_path / "a")) as a,
        running(await invited(a, tmp_path / "b")) as b,
    ):
        (task,) = await add_tasks(a, 1)
        await agree(a, b)
        with pytest.raises(safeguards.PruningRefused):
            await prune(a, [task])
        is_open = safeguards._is_open
        monkeypatch.setattr(
            safeguards,
            "_is_open",
            lambda old, node: old.author != a.node_key and is_open(old, node),
        )
        await prune(a, [task])
        await until(lambda: (attempt := b.prunings.attempt()) and attempt.error)
        assert "open on this node" in b.prunings.attempt().error.message
        assert b.replica.store.exists(task)
        assert not b.prunings.holds_claims()


async def test_the_swap_reads_no_task_that_stays(tmp_path, monkeypatch):
    read, of, alone = [], OwnClaims.of, Driver.alone

    async def watched(driver, *steps):
        with monkeypatch.context() as patch:
            patch.setattr(OwnClaims, "of", lambda claims, it: read.append(it) or of(claims, it))
            return await alone(driver, *steps)

    async with running(founded(tmp_path / "a")) as node:
        gone, *staying = await add_tasks(node, 20, done=True)
        # The old state takes in its queued changes, as that of a running node has long since.
        assert node.replica.store.parent(gone) == node.replica.store.root
        await add_tasks(node, 1)
        monkeypatch.setattr(Driver, "alone", watched)
        await prune(node, [gone])
    assert set(read).isdisjoint(staying)


async def test_a_call_waits_for_one_slice_and_not_for_one_at_each_checkpoint(tmp_path, monkeypatch):
    now_s = [0.0]

    def slices():
        for _ in range(20):
            now_s[0] += 1
            yield

    monkeypatch.setattr(sliced_work, "perf_counter", lambda: now_s[0])
    async with running(founded(tmp_path / "a")) as node, trio.open_nursery() as nursery:
        nursery.start_soon(node.pruner.work, slices())
        for _ in range(24):
            await trio.lowlevel.checkpoint()
        assert 1 <= now_s[0] <= 2
