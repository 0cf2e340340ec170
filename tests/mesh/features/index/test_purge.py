"""A redaction or a pruning changes only the rows that it concerns, and no claim waits for it."""

from __future__ import annotations

import errno
from contextlib import contextmanager
from functools import partial
from random import Random
from threading import Event

import pytest
import trio

from mesh.features.budgets.spending import spending_on
from mesh.features.index import indexer, purge, service
from mesh.storage.index_file import NAME
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.index.inspecting import SECRET, check_index, contents, files_with, titles
from tests.mesh.features.index.workload import (
    background_pass,
    disable_backoff,
    evict,
    routine_work,
    work,
)
from tests.mesh.features.members import mesh_of
from tests.mesh.node.pruned import check_backlog, prune
from tests.waiting import until

pytestmark = pytest.mark.full
EVENTS = ["redaction", "pruning"]


async def paid(member, title, **options):
    task = await member.new(title, **options)
    await member.do("claim", "cy", node=task)
    await member.do("usage_record", "cy", node=task, cost=0.25)
    await member.do("done", "cy", node=task)
    return task


async def used(member):
    await member.node.settled()
    [spending] = spending_on(member.node, member.node.replica.store.root)
    assert not spending.is_provisional
    return spending.used


async def remove(member, event, leak):
    if event == "redaction":
        await member.do("redact", node=leak, secret=SECRET)
    else:
        await member.do("archive", node=leak)
        assert (await member.do("prune", node=leak, yes=True))["items"] == 1


async def follow(mesh, member):
    await until(lambda: member.node.prunings.own == mesh.anna.node.prunings.own)
    await mesh.agree(mesh.anna, member)


async def erase(member):
    """Erase the redacted texts, and remove no work."""
    assert (await member.do("prune", older_than="30d", yes=True))["erased"]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("event", EVENTS)
async def test_the_index_equals_a_new_one(tmp_path, monkeypatch, event, restarts):
    disable_backoff(monkeypatch)
    random, items = Random(f"{event} {restarts}"), []
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", cost=1000.0)
        running = await anna.new("running")
        await anna.do("claim", "cy", node=running)
        for turn in range(2):
            await work(anna, random, items, 20)
            await routine_work(anna, random, items)
            leak = await paid(anna, "leak", description=SECRET)
            # A pruning leaves a stub, since an open task has waited for it.
            await anna.new("later", after=[leak])
            await used(anna)
            await evict(anna)
            if event == "pruning":
                await prune(anna.node, [id_bytes(leak)])
            else:
                await remove(anna, event, leak)
            # As a peer's entries would, this comes before the index has noticed.
            await anna.do("usage_record", "cy", node=running, cost=2.0 + turn)
            await background_pass(anna)
        if restarts:
            await mesh.close("anna")
            anna = await mesh.open("anna")
        kept = await used(anna)
        check_backlog(anna.node)
        await check_index(anna.node)
        assert SECRET.encode() not in contents(tmp_path / "anna")
        service.index_of(anna.node).rebuild("a test")
        assert kept == await used(anna)
        assert kept.cost_micros > 1_000_000


@pytest.mark.parametrize("event", EVENTS)
async def test_no_member_indexes_an_item_that_is_not_concerned(tmp_path, reads, event):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        # These share the start of the secret.
        others = {await paid(anna, f"other {SECRET[:9]} {number}") for number in range(8)}
        leak = await paid(anna, "leak", description=SECRET)
        await evict(anna)
        await mesh.agree(anna, ben)
        for member in anna, ben:
            assert await titles(member, SECRET) == {"leak"}
        reads.clear()
        await remove(anna, event, leak)
        await follow(mesh, ben)
        for member in anna, ben:
            assert await titles(member, SECRET) == set()
            assert len(await titles(member, "other")) == len(others)
        assert set(reads).isdisjoint(map(id_bytes, others))


@pytest.mark.parametrize("event", EVENTS)
async def test_work_goes_on_while_the_file_is_written(tmp_path, monkeypatch, event):
    is_written, may_end, edited_copy = Event(), Event(), purge.edited_copy

    @contextmanager
    def slow_copy(path):
        with edited_copy(path) as database:
            yield database
        is_written.set()
        assert may_end.wait(60)

    monkeypatch.setattr(purge, "edited_copy", slow_copy)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", cost=1000.0)
        leak = await paid(anna, "leak", description=SECRET)
        await used(anna)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(remove, anna, event, leak)
            await until(is_written.is_set)
            await paid(anna, "meanwhile")
            await anna.do("claim", "cy", node=await anna.new("running"))
            assert (await used(anna)).cost_micros == 500_000
            may_end.set()
        assert (await used(anna)).cost_micros == 500_000
        check_backlog(anna.node)
        await check_index(anna.node)


async def test_a_secret_in_every_task_delays_no_claim(tmp_path, monkeypatch, reads):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", cost=1000.0)
        leaks = [await paid(anna, "leak", description=SECRET) for _ in range(8)]
        await check_index(anna.node)
        before = await used(anna)
        monkeypatch.setattr(indexer, "SHORT_QUEUE", 0)
        for upkeep in partial(remove, anna, "redaction", leaks[0]), partial(erase, anna):
            reads.clear()
            await upkeep()
            assert await used(anna) == before
            assert set(reads).isdisjoint(map(id_bytes, leaks))
            assert SECRET.encode() not in contents(tmp_path / "anna")
            await check_index(anna.node)


@pytest.mark.parametrize("secret", [SECRET, f'Ünï "q"\n{SECRET}', f"1234567か\u3099{SECRET}"])
async def test_each_column_loses_a_secret_and_gets_it_back(tmp_path, secret):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        leak = await anna.new("leak", description=secret)
        await anna.new("cut", description=f"{'x' * 80} {secret[:-3]}")
        await anna.new("elided", description=f"{secret[:-3]}… and so on")
        await anna.do("remember", text=f"the key is {secret}")
        if secret.isprintable():
            await anna.new(f"titled {secret}")
            await anna.new("labelled", set=[["labels", secret]])
            await anna.do("claim", "cy", node=(run := await anna.new("run")))
            await anna.do("usage_record", "cy", node=run, model=secret, cost=0.1)
        await check_index(anna.node)
        await anna.do("redact", node=leak, secret=secret)
        assert SECRET[:-3].encode() not in contents(tmp_path / "anna")
        await check_index(anna.node)
        assert SECRET[:-3].encode() not in contents(tmp_path / "anna")
        await anna.do("redact", node=leak, secret=secret, undo=True)
        await check_index(anna.node)


async def test_a_member_that_missed_the_redaction_erases_the_text_as_it_prunes(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        await mesh.join("cleo")
        leak = await paid(anna, "leak", description=SECRET)
        edited = await anna.new("edited", set=[["note", SECRET]])
        await anna.do("remember", text=f"the key is {SECRET}")
        await mesh.agree(anna, ben)
        assert len(await titles(ben, SECRET)) == 3
        await anna.do("update", node=edited, set=[["note", "gone"]])
        await mesh.agree(anna, ben)
        await mesh.close("ben")
        await anna.do("redact", node=leak, secret=SECRET)
        await erase(anna)
        ben = await mesh.open("ben")
        service.index_of(ben.node)
        await follow(mesh, ben)
        assert (tmp_path / "ben" / NAME).exists()
        assert files_with(tmp_path / "ben", SECRET) == []
        await check_index(ben.node)


@pytest.mark.parametrize("event", EVENTS)
async def test_without_room_for_a_copy_the_index_is_rebuilt_on_disk(tmp_path, monkeypatch, event):
    def fail(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("mesh.storage.index_file.full_fsync", fail)
    async with mesh_of(tmp_path) as mesh:
        leak = await paid(mesh.anna, "leak", description=SECRET)
        await check_index(mesh.anna.node)
        await remove(mesh.anna, event, leak)
        await check_index(mesh.anna.node)
        assert {path.suffix for path in (tmp_path / "anna").glob(f"{NAME}*")} == {
            ".db",
            ".db-wal",
            ".db-shm",
        }
        assert SECRET.encode() not in contents(tmp_path / "anna")


async def test_a_stop_right_after_an_erasure_keeps_the_index(tmp_path, reads):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", cost=1000.0)
        other = await paid(anna, "other")
        await check_index(anna.node)
        await remove(anna, "redaction", await paid(anna, "leak", description=SECRET))
        await erase(anna)
        await used(anna)
        await mesh.close("anna")
        reads.clear()
        assert await titles(await mesh.open("anna"), "other") == {"other"}
        assert id_bytes(other) not in reads
