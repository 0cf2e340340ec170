"""Restores, repairs and key changes across a pruning: nothing is lost, and nothing comes back."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from crdt.cells import LOG, REGISTER
from mesh.core.inputs import LOCAL
from mesh.core.writes import Append, ClaimTask, FinishTask, SetRegister
from mesh.node.backup import back_up
from mesh.node.clock import wall_ms
from mesh.node.rekey import rekey_home
from mesh.node.repair import describe_damage, repair_home
from mesh.node.restore import restore_home
from mesh.replica.repair import reissue
from mesh.storage import Home, SqliteStore
from mesh.worknode.state.record import STUB
from tests.crash.homes import ticket_of
from tests.mesh.node.nodes import founded
from tests.mesh.node.pruned import (
    add_tasks,
    agree,
    finish,
    invited,
    offline,
    one_of_two_done,
    prune,
    running,
)
from tests.mesh.node.snapshots import in_log
from tests.waiting import until
from tests.worst.homes import copy_home

pytestmark = pytest.mark.full


def kinds(node):
    store = node.replica.store
    return {item: store.creation(item)[1].kind for item in store.origins}


def comments(node, item):
    cell = node.replica.store.cell(item, (2, "comments", LOG))
    return sorted(text for _, text in cell.dots.values()) if cell else []


async def comment(node, item, text, **options):
    await node.submit([Append(item, 2, "comments", text)], **options)


async def healed(node, *peers):
    await until(lambda: not node.replica.writer.blocked and not node.replica.reissue.is_active)
    await node.seal()
    await agree(node, *peers)
    assert not node.replica.forked() and not node.replica.entry_store.fold.undecided


async def member(keeper, path):
    async with running(await invited(keeper, path)) as node:
        await agree(keeper, node)
    return path


@pytest.mark.parametrize("backup", ["before", "after"])
@pytest.mark.parametrize("lost", ["keeper", "member"])
async def test_a_restore_brings_no_pruned_work_back(tmp_path, lost, backup):
    async with running(founded(tmp_path / "keeper")) as keeper:
        (shared,) = await add_tasks(keeper, 1, done=True)
        await member(keeper, tmp_path / "member")
    async with offline(tmp_path / lost) as node:
        stays, done = await one_of_two_done(node)
        await comment(node, stays, "buffered", level=LOCAL)
        await comment(node, shared, "goes with its task", level=LOCAL)
        back_up(node.home, tmp_path / "before", wall_ms())
    async with running(tmp_path / ("member" if lost == "keeper" else "keeper")) as peer:
        async with running(tmp_path / lost, peer) as node:
            keeper = node if lost == "keeper" else peer
            await healed(node, peer)
            await prune(keeper, [done, shared])
            await agree(node, peer)
            back_up(node.home, tmp_path / "after", wall_ms())
            later = await add_tasks(node, 1, done=True)
            await agree(node, peer)
            await prune(keeper, later)
            await agree(node, peer)
        restore_home(tmp_path / backup, tmp_path / "restored", wall_ms())
        async with running(tmp_path / "restored", peer) as node:
            await healed(node, peer)
            assert kinds(peer) == {stays: "task"}
            assert comments(peer, stays) == ["buffered"]
            await finish(node, stays)
            await agree(node, peer)
            assert (await prune(node if lost == "keeper" else peer, [stays])).order.generation == 3
            await agree(node, peer)
    assert not describe_damage(Home(tmp_path / "restored"))


async def test_a_claim_in_a_backup_does_not_bring_its_task_back(tmp_path):
    async with running(founded(tmp_path / "a")) as a:
        (task,) = await add_tasks(a, 1)
        async with running(await member(a, tmp_path / "b")) as b:
            await b.submit([ClaimTask(task, 0)])
            await agree(a, b)
            back_up(b.home, tmp_path / "backup", wall_ms())
            await b.submit([FinishTask(task, True, "result")])
            await agree(a, b)
        await prune(a, [task])
        home = restore_home(tmp_path / "backup", tmp_path / "restored", wall_ms()).home
        async with offline(home) as b:
            assert b.replica.store.exists(task)
        async with running(home) as b:
            await healed(b, a)
        assert kinds(a) == {}


@pytest.mark.parametrize("is_copy_pruned", [False, True])
@pytest.mark.parametrize("remedy", ["repair", "rekey"])
async def test_a_copy_that_diverged_below_the_floor_keeps_its_work(
    tmp_path, remedy, is_copy_pruned
):
    async with running(founded(tmp_path / "a")) as a:
        (theirs,) = await add_tasks(a, 1, done=True)
        home, copy = await member(a, tmp_path / "b"), tmp_path / "copy"
        async with running(home) as b:
            stays, done = await one_of_two_done(b)
            await agree(a, b)
            if is_copy_pruned:
                await prune(a, [done])
                await agree(a, b)
        async with offline(home) as b:
            await comment(b, stays, "once")
            reopened, untouched = await add_tasks(b, 2, done=True)
        copy_home(home, copy)
        async with running(home) as b:
            later = await add_tasks(b, 4, done=True)
            await agree(a, b)
        await prune(a, [theirs, done, reopened, untouched, *later])
        async with offline(copy) as b:
            (new,) = await add_tasks(b, 1)
            await comment(b, theirs, "late")
            await b.submit([SetRegister(reopened, 1, "status", "pending")])
        async with running(copy) as b:
            await until(lambda: b.replica.writer.blocked)
        if remedy == "repair":
            repair_home(Home(copy))
        else:
            rekey_home(Home(copy), await ticket_of(a), wall_ms())
        async with running(copy) as b:
            await healed(b, a)
            assert in_log(b, "entries.presumed_pruned")
        assert kinds(a) == {stays: "task", new: "task", theirs: STUB, reopened: STUB}
        assert (comments(a, stays), comments(a, theirs)) == (["once"], ["late"])
        assert reopened.hex() in a.replica.store.cell(reopened, (0, "title", REGISTER)).value


async def test_a_sent_branch_is_refused_until_the_key_changes(tmp_path):
    async with running(founded(tmp_path / "a")) as a:
        (stays,) = await add_tasks(a, 1)
        home, copy = await member(a, tmp_path / "b"), tmp_path / "copy"
        copy_home(home, copy)
        # Only its content shows that this is on a branch, since the original writes later.
        async with offline(copy) as b:
            await comment(b, stays, "from the copy")
        async with running(home) as b:
            done = await add_tasks(b, 1, done=True)
            await agree(a, b)
        await prune(a, done)
        damage(copy, "INSERT INTO meta VALUES ('stubs', x'c1')")
        assert "stubs" in repair_home(Home(copy)).reason
        async with running(copy) as b:
            await until(lambda: (attempt := b.prunings.attempt()) and attempt.error)
            assert "--ticket" in b.prunings.attempt().error.hint
        rekey_home(Home(copy), await ticket_of(a), wall_ms())
        async with running(copy) as b:
            await healed(b, a)
        assert comments(a, stays) == ["from the copy"]


@pytest.mark.parametrize("is_restored", [False, True])
async def test_a_reissue_across_a_pruning_reruns_nothing(tmp_path, monkeypatch, is_restored):
    monkeypatch.setattr(reissue, "STEP_ENTRIES_MAX", 4)
    async with running(founded(tmp_path / "a")) as a:
        home = await member(a, tmp_path / "b")
        async with offline(home) as b:
            (done,) = await add_tasks(b, 1, done=True)
            (stays,) = await add_tasks(b, 1)
        rekey_home(Home(home), await ticket_of(a), wall_ms())
        back_up(Home(home), tmp_path / "backup", wall_ms())
        with monkeypatch.context() as patch:
            is_due = reissue.Reissue.is_due
            patch.setattr(
                reissue.Reissue, "is_due", lambda it, *rest: not it.done and is_due(it, *rest)
            )
            async with running(home) as b:
                await until(lambda: b.replica.reissue.done)
                await agree(a, b)
                await prune(a, [done])
                await agree(a, b)
        if is_restored:
            home = restore_home(tmp_path / "backup", tmp_path / "restored", wall_ms()).home
        async with running(home) as b:
            await healed(b, a)
        assert kinds(a) == ({done: STUB, stays: STUB} if is_restored else {stays: "task"})


def damage(home, how):
    path = Home(home).database_path
    if how == "first page":
        with path.open("r+b") as file:
            file.write(b"\xff" * 4096)
        return
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        assert connection.execute(how).rowcount


DAMAGES = {
    "manifest": "UPDATE pruning SET data = substr(data, 1, length(data) - 1)",
    "no row": "DELETE FROM pruning",
    "schema": "first page",
    "floor": "UPDATE log SET body = x'00' WHERE lane = 1 AND seq = 4",
}


@pytest.mark.parametrize("part", DAMAGES)
@pytest.mark.parametrize("has_peer", [False, True])
async def test_a_damaged_pruned_home_is_repaired(tmp_path, part, has_peer):
    home = founded(tmp_path / "a")
    async with running(home) as a:
        stays, done = await one_of_two_done(a)
        order = (await prune(a, [done])).order
        if has_peer:
            await member(a, tmp_path / "b")
    async with offline(home) as a:
        await comment(a, stays, "unsent")
    assert not describe_damage(Home(home))
    damage(home, DAMAGES[part])
    assert repair_home(Home(home), alone=not has_peer).unreadable
    if has_peer:
        async with running(tmp_path / "b") as b, running(home, b) as a:
            await healed(a, b)
            assert a.prunings.own == order
    async with offline(home) as a:
        await healed(a)
        assert kinds(a) == {stays: "task"} and comments(a, stays) == ["unsent"]
        await prune(a, ())
    assert not describe_damage(Home(home))


async def test_a_repair_keeps_the_stubs_that_are_still_to_be_written(tmp_path, monkeypatch):
    async with running(founded(tmp_path / "a")) as a:
        (done,) = await add_tasks(a, 1, done=True)
        home = await member(a, tmp_path / "b")
        async with offline(home) as b:
            await comment(b, done, "late")
        await prune(a, [done])
        with monkeypatch.context() as patch:
            patch.setattr("mesh.replica.replica.write_stubs", lambda *_: None)
            async with running(home) as b:
                await until(lambda: b.replica.stubs)
        damage(home, DAMAGES["manifest"])
        repair_home(Home(home))
        async with running(home) as b:
            await healed(b, a)
        assert comments(a, done) == ["late"]


async def test_a_repair_does_not_vouch_for_an_unverified_loan(tmp_path):
    async with running(founded(tmp_path / "a")) as a:
        await prune(a, (await one_of_two_done(a))[1:])
        home = await member(a, tmp_path / "b")
        damage(home, DAMAGES["manifest"])
        damage(home, "INSERT INTO meta VALUES ('lent', x'01')")
        repair_home(Home(home))
        with SqliteStore(Home(home).database_path) as store:
            assert store.pruning() is None
            assert not any(stored.entry.is_blanked for stored in store.entries())
        async with running(home) as b:
            await healed(b, a)
