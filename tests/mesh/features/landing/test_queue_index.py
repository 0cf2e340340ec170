"""The queue is read without a scan, agrees with one, and tells landers of its changes."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from functools import partial
from random import Random

import pytest
import trio
from attrs import evolve

from mesh.core.errors import Conflict, NotFound, Precondition
from mesh.features.agents import claim_views
from mesh.features.landing import queue_watch, records, waits
from mesh.features.landing.queue_index import QueueIndex
from mesh.features.landing.waits import lander_claim
from mesh.features.tasks.claiming import stacking
from mesh.worknode.decisions.stops import LANDING
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.syntax.text import id_text
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.features.reporting.deliveries import (
    BASE,
    REPOSITORY,
    as_lander,
    commit_of,
    deliver,
    delivered,
    land,
    problems,
    proposed,
)

pytestmark = pytest.mark.integration
MAIN = {"repository": REPOSITORY, "branch": "main"}


async def listed(member, **arguments):
    return [row["id"] for row in await member.do("landing_queue", **MAIN, **arguments)]


def scanned(member):
    """Return the queue by its definition."""
    backlog, replica = member.node.tasks, member.node.replica

    def rank(task):
        if claim := lander_claim(member.context, task):
            return 0, claim.hlc
        return 1, backlog.priority(task), claim_views.current_delivery(replica, task).hlc

    tasks = (task for task in backlog.parked(Stage.LANDING) if not backlog.barrier(task, LANDING))
    return list(map(id_text, sorted(tasks, key=rank)))


@pytest.fixture
def reads(monkeypatch):
    """Collect a task each time that its delivery or one of its landing's records is read."""
    seen = []
    for module, name in (claim_views, "history_of"), (records, "read_fields"):
        real = getattr(module, name)
        monkeypatch.setattr(module, name, lambda *a, real=real: seen.append(a) or real(*a))
    return seen


async def stacked(member, below, **begin):
    task = await member.new("Step", after=below)
    where = {"node": task, "session": "agent", "repository": REPOSITORY}
    assert (await member.do("ready", "agent", claim=True, stack="main"))["id"] == task
    await member.do("change_begin", **where, target="main", via="origin", **begin)
    await member.do("change_record", **where, base=BASE, commit=commit_of(task))
    await member.do("done", node=task, session="agent", commit=commit_of(task))
    return task


@pytest.mark.parametrize("seed", range(3))
async def test_the_index_agrees_with_a_scan(tmp_path, seed):
    random = Random(seed)
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        projects = [await anna.new(name, kind="project") for name in "ab"]
        tasks = [await anna.new("Task", under=random.choice(projects)) for _ in range(8)]
        orders = set()
        for _ in range(120):
            task, item = random.choice(tasks), random.choice([*tasks, *projects * 3])
            steps = [
                *[partial(deliver, anna, task)] * 4,
                partial(as_lander, anna, random.choice(["claim", "claim", "release"]), task),
                partial(as_lander, anna, "reject", task, reason="no", cause="conflict"),
                partial(anna.do, "update", node=task, priority=random.choice(["low", "high"])),
                partial(anna.do, random.choice(["pause", "resume", "resume"]), node=item),
                partial(anna.do, random.choice(["archive", "unarchive", "unarchive"]), node=item),
                partial(anna.do, "move", node=task, under=random.choice(projects)),
            ]
            with suppress(Conflict, NotFound, Precondition):
                await random.choice(steps)()
            if random.random() < 0.7:
                orders.add(tuple(order := await listed(anna)))
                assert order == scanned(anna)
        assert len(orders) > 10


async def test_the_limit_counts_only_unclaimed_deliveries(tmp_path):
    async with mesh_of(tmp_path) as members:
        a, b, c, d = [await delivered(members.anna, name) for name in "abcd"]
        for task in (d, b):
            await as_lander(members.anna, "claim", task)
        assert await listed(members.anna, limit=1) == [d, b, a]
        assert await listed(members.anna, limit=2**63) == await listed(members.anna)
        # An urgent delivery goes to the head, but not past a claim.
        await members.anna.do("update", node=c, priority="high")
        assert await listed(members.anna, limit=1) == [d, b, c]


async def test_a_landing_reads_as_much_however_many_wait(tmp_path, reads):
    async with mesh_of(tmp_path) as members:
        anna, costs, pulls = members.anna, [], 0
        for count in (8, 40):
            pulls += count
            for number in range(count):
                await delivered(anna, "Task")
                await proposed(anna, "Pull", 100 * count + number)
            for _ in range(2):
                reads.clear()
                head, *_ = await listed(anna, limit=4)
                await as_lander(anna, "claim", head)
                assert await listed(anna, claimed=True) == [head]
                assert len(await listed(anna, pull_request=True, limit=4)) == 5
                assert await anna.do("ready", "agent", claim=True, stack="main") is None
                assert len(waits.troubled(anna.context)) == 1 + pulls
                await land(anna, head)
            costs.append(len(reads))
        # Landers' claims are sampled once a second, which may read one more record.
        assert 0 < costs[1] <= costs[0] + 2


async def test_a_queue_without_a_lander_is_troubled_as_a_whole(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        tasks = [await delivered(anna, name) for name in "abc"]
        assert not await problems(anna, "tasks")
        await as_lander(anna, "wait", tasks[2], code="offline", message="away", needs_person=True)
        assert list(map(id_text, waits.troubled(anna.context))) == tasks[2:]
        monkeypatch.setattr(waits, "NO_LANDER_MS", 0)
        assert list(map(id_text, waits.troubled(anna.context))) == tasks
        assert len(await problems(anna, "tasks")) == 2


async def test_a_stack_is_read_in_linear_work(tmp_path, reads, monkeypatch):
    real = stacking.layers_of
    monkeypatch.setattr(stacking, "layers_of", lambda *a: reads.append(a) or real(*a))
    async with mesh_of(tmp_path) as members:
        anna, costs = members.anna, []
        tasks = [await delivered(anna, "Step", pull_request=True)]
        for depth in (10, 30):
            while len(tasks) < depth:
                tasks.append(await stacked(anna, tasks[-1:], pull_request=True))
            await listed(anna)
            reads.clear()
            assert await anna.do("ready", "agent", claim=True, stack="main") is None
            assert await listed(anna, pull_request=True, stacks="open") == tasks[:1]
            rows = await anna.do("pull_request_tasks", repository=REPOSITORY, named=tasks)
            assert [it["id"] for it in rows[-1]["place"]["lower"]] == [tasks[0], tasks[-2]]
            costs.append(len(reads))
        assert costs[1] <= 3.3 * costs[0]


@asynccontextmanager
async def watching(member):
    """Yield a function that waits for the next notice."""
    send, receive = trio.open_memory_channel(100)
    listener = Member(evolve(member.context, emit=send.send, has_listener=True))

    async def after(change):
        # Earlier notices may still be on their way.
        await trio.sleep(3 * queue_watch._DEBOUNCE_S)
        with suppress(trio.WouldBlock):
            while receive.receive_nowait():
                pass
        await change()
        with trio.fail_after(20):
            await receive.receive()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(listener.do, "landing_watch", **MAIN))
        assert await receive.receive() == {"changes": 0}
        yield after
        nursery.cancel_scope.cancel()


async def test_a_watch_tells_of_whatever_lets_a_delivery_advance(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as members, watching(members.anna) as after:
        anna, ben = members.anna, await members.join("ben")
        project = await anna.new("Project", kind="project")
        task = await anna.new("Task", under=project)
        await members.agree(anna, ben)
        await after(partial(deliver, ben, task))
        await members.agree(anna, ben)
        for step in ("pause", "resume"):
            await after(partial(anna.do, step, node=project))
        await after(partial(as_lander, anna, "claim", task))

        async def expire():
            monkeypatch.setattr(queue_watch, "is_lease_expired", lambda *_: True)

        await after(expire)
        await after(partial(land, anna, task))
        await after(partial(anna.do, "reopen", node=task, revert=True))


async def test_other_work_is_no_change_of_a_queue(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        await delivered(anna, "Task")
        before = QueueIndex.of(anna.node).changes.copy()
        other = await anna.new("Other")
        for step in ("claim", "done"):
            await anna.do(step, node=other)
        assert QueueIndex.of(anna.node).changes == before
