"""Rates, on real nodes in virtual time. The tests play the workers."""

from __future__ import annotations

from random import Random

import pytest
import trio

from mesh.api.socket.client import NodeError
from mesh.core.errors import UsageError
from mesh.features.policy.rates import STARTS_MAX, parse_rate, rate_text
from mesh.features.policy.starts import Rate
from tests.mesh.features.policy.spending import Job, mesh

pytestmark = pytest.mark.full


__all__ = ["mesh"]


async def set_rate(it, rate, node="/Shop"):
    rates = await it.a.do("budget_rate", node=node, rate=rate)
    await it.network.agreement()
    return rates


async def drain(hosts, jobs):
    """Work until no task is left, and return the time of each start."""
    starts_s = []

    async def work(job):
        while not job.claimed.get("empty"):
            assert trio.current_time() < 100
            if await job.claim():
                starts_s.append(trio.current_time())
                await job.do("done", node=job.run["node"])
            else:
                # All machines look at the same instant, which is the worst case.
                await trio.sleep(2 - trio.current_time() % 2)

    async with trio.open_nursery() as nursery:
        for host in hosts:
            for number in range(jobs):
                nursery.start_soon(work, Job(host, number + 1, until_empty=True))
    return starts_s


async def claim_together(host, jobs):
    """Return how many of *jobs* simultaneous requests get a task."""
    asking = [Job(host, number + 1) for number in range(jobs)]
    async with trio.open_nursery() as nursery:
        for job in asking:
            nursery.start_soon(job.claim)
    return sum(bool(job.run) for job in asking)


@pytest.mark.parametrize("names", ["a", "abc"])
async def test_a_rate_holds_over_all_machines_and_keeps_their_workers_running(
    mesh, autojump_clock, names
):
    async with mesh(names, tasks=30) as it:
        await set_rate(it, "7/5s")
        starts_s = await drain(it.network.hosts.values(), jobs=8)
    assert len(starts_s) == 30
    busiest = max(sum(first <= at < first + 4.5 for at in starts_s) for first in starts_s)
    assert 7 <= busiest <= 7 + len(names) - 1
    assert starts_s[-1] - starts_s[0] < 30


async def test_a_waiting_worker_wakes_as_soon_as_the_rate_has_room(mesh, autojump_clock):
    async with mesh(tasks=2) as it:
        await set_rate(it, "1/2s")
        began_s = trio.current_time()
        await it.a.do("done", node="/Shop/t0")
        await trio.sleep(0.6)
        arguments = {"session": Job(it.a).session, "seconds": 60, "until_empty": True}
        request = {"op": "worker_claim", "arguments": arguments, "tell": True}
        assert (await it.a.respond(request, None))["data"]["task"]["title"] == "t1"
        assert trio.current_time() - began_s == pytest.approx(2, abs=0.1)


async def test_simultaneous_claims_of_one_node_keep_a_limit_on_runs(mesh, autojump_clock):
    async with mesh(tasks=9, runs=4) as it:
        assert await claim_together(it.a, 9) == 4


async def test_a_reached_rate_is_explained_and_holds_up_nothing_else(mesh, autojump_clock):
    async with mesh(tasks=2, runs=50) as it:
        budgets = await it.a.do("budget_show")
        await set_rate(it, "1/hour")
        assert await it.a.do("budget_show") == budgets
        await it.a.do("create", title="outside")
        assert [await Job(it.a, n).claim() for n in (1, 2, 3)] == ["t0", "outside", None]
        with pytest.raises(NodeError) as refused:
            await it.a.do("claim", node="/Shop/t1")
        assert refused.value.code == "backpressure"
        explained = await it.a.do("ready", explain=True)
        assert {task["title"]: task["reason"] for task in explained}["t1"] == "rate"
        [why] = await it.a.do("why", node="/Shop/t1")
        assert (why["wait"]["code"], why["wait"]["needs_person"]) == ("rate", False)
        [shown] = (await it.a.do("show", node="/Shop/t1"))["rates"]
        assert (shown["rate"], shown["used"]) == ("1/1h", 1)
        assert (await it.a.do("backlog"))["later"] == 1
        assert (await Job(it.a).do("done", node="/Shop/t0", claim_next=True))["next"] is None
        with pytest.raises(NodeError) as refused:
            await Job(it.a).do("budget_rate", node="/Shop", rate="off")
        assert refused.value.code == "denied"
        assert await set_rate(it, "off") == []
        assert await Job(it.a, 3).claim() == "t1"


async def test_every_rate_above_a_task_holds(mesh, autojump_clock):
    async with mesh(tasks=6) as it:
        await set_rate(it, "3/1h", node="/")
        await set_rate(it, "2/1s")
        assert await claim_together(it.a, 6) == 2
        await trio.sleep(1.1)
        assert await claim_together(it.a, 6) == 3


async def test_a_start_dates_from_its_claim_and_a_rerun_is_another(mesh, autojump_clock):
    async with mesh() as it:
        await set_rate(it, "1/10s")
        await (job := Job(it.a)).do("claim", node="/Shop/t0")
        await trio.sleep(8)
        await job.do("usage_record", node="/Shop/t0", input_tokens=5)
        await job.do("release", node="/Shop/t0")
        assert await job.claim() is None
        await trio.sleep(2.1)
        assert await job.claim() == "t0"


async def test_starts_outlast_archiving_and_a_restart_but_not_their_period(mesh, autojump_clock):
    async with mesh(tasks=6) as it:
        await it.a.do("done", node="/Shop/t0")
        await trio.sleep(31)
        assert (await set_rate(it, "3/30s"))[0]["used"] == 0
        for task in ("/Shop/t1", "/Shop/t2"):
            await it.a.do("done", node=task)
        await it.a.do("archive", node="/Shop/t1")
        await it.a.calls.node.seal()
        await it.a.stop()
        await it.nursery.start(it.a.run)
        assert await claim_together(it.a, 3) == 1


async def test_each_side_of_a_partition_has_the_whole_rate_until_they_meet(mesh, autojump_clock):
    async with mesh("ab", tasks=20) as it:
        await set_rate(it, "3/1h")
        it.network.partitions = 1
        await trio.sleep(40)
        assert [await claim_together(host, 5) for host in (it.a, it.b)] == [3, 3]
        it.network.partitions = 0
        await it.network.agreement()
        assert (await set_rate(it, "3/1h"))[0]["used"] == len(await it.a.do("agents"))
        assert await Job(it.b, 9).claim() is None


@pytest.mark.parametrize("text", ["100/1m", " 100 / min\n", "100/60 s", "100/Minute"])
def test_rates_are_read_as_people_type_them(text):
    assert parse_rate(text) == (100, 60)


@pytest.mark.parametrize(
    "text", ["", "100", "0/1m", "-1/1m", "5/0s", "5/1.5s", "5/100ms", "5/month", "1000001/1d"]
)
def test_other_text_is_refused(text):
    with pytest.raises(UsageError):
        parse_rate(text)


def test_any_text_is_refused_or_gives_a_rate_that_survives_printing():
    random, pieces = Random(1), [*"0159//smhdw .-²", "min", "60", "7/"]
    accepted = 0
    for _ in range(20_000):
        try:
            starts, period_s = parse_rate("".join(random.choices(pieces, k=random.randrange(7))))
        except UsageError:
            continue
        accepted += 1
        assert 1 <= starts <= STARTS_MAX
        assert parse_rate(rate_text(Rate(b"", starts, period_s))) == (starts, period_s)
    assert accepted > 50
