"""Workers and Python loops on several real nodes, in virtual time. The tests make their calls."""

from __future__ import annotations

from collections import Counter

import pytest
import trio
from attrs import define, field

from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.policy.spending import Job, mesh  # noqa: F401 - a fixture
from tests.waiting import until

pytestmark = pytest.mark.full


async def wait_for(host, operation, **arguments):
    """Make a streamed call, since no other may wait in the node."""
    request = {"op": operation, "arguments": {"seconds": 60, **arguments}, "tell": True}
    return (await host.respond(request, lambda _: None))["data"]


@define
class Swarm:
    work_s: float
    starts: Counter = field(factory=Counter)
    times_s: list = field(factory=list)

    async def _run(self, task):
        self.starts[task["id"]] += 1
        self.times_s.append(trio.current_time())
        await trio.sleep(self.work_s)

    async def worker(self, host, jobs, skills="python"):
        async def work(job):
            while True:
                task = (await wait_for(host, "worker_claim", session=job.session, **wanted))["task"]
                while task:
                    await self._run(task)
                    ended = await job.do(
                        "worker_finish",
                        node=task["id"],
                        attempt=task["claim"]["attempt"],
                        calls=[("done", {"node": task["id"]})],
                        next=list(wanted.items()),
                    )
                    task = ended["next"] and ended["next"]["task"]

        wanted = {"skills": skills}
        async with trio.open_nursery() as nursery:
            for number in range(jobs):
                nursery.start_soon(work, Job(host, number + 1))

    async def loop(self, host, jobs, skills="python"):
        async def work(task):
            await self._run(task)
            report = {"attempt": task["claim"]["attempt"], "end": "done"}
            await host.do("loop_report", session="loop", runs=[(task["id"], list(report.items()))])
            free.release()

        free = trio.Semaphore(jobs)
        async with trio.open_nursery() as nursery:
            while True:
                async with free:
                    count = free.value + 1
                taken = await wait_for(
                    host, "loop_take", session="loop", count=count, skills=skills
                )
                for task in taken["tasks"]:
                    free.acquire_nowait()
                    nursery.start_soon(work, task)

    async def start_s(self, host, count, **fields):
        """Create tasks at once, and return the seconds until all have started."""
        total, began_s = len(self.starts) + count, trio.current_time()
        async with trio.open_nursery() as nursery:
            for _ in range(count):
                nursery.start_soon(lambda: host.do("create", title="t", **fields))
        await until(lambda: len(self.starts) >= total)
        return self.times_s[-1] - began_s

    def claims(self, host):
        store = host.calls.node.replica.store
        return sum(len(store.task_state(id_bytes(task)).claims) for task in self.starts)


@pytest.mark.parametrize("path", [Swarm.worker, Swarm.loop])
async def test_tasks_reach_all_idle_jobs_whatever_their_skills(mesh, autojump_clock, path):  # noqa: F811
    async with mesh("abcd", tasks=0) as it:
        swarm = Swarm(work_s=600)
        for name, host in it.network.hosts.items():
            it.nursery.start_soon(path, swarm, host, 4, "gpu" if name == "d" else "python")
        await trio.sleep(3)
        assert await swarm.start_s(it.a, 3, set=[["skills", "gpu"]]) < 1
        assert len(it.d.calls.node.tasks.claims_of(it.d.calls.node.node_key)) == 3
        await trio.sleep(3)
        for _ in range(3):
            assert await swarm.start_s(it.a, 1) < 1
        assert await swarm.start_s(it.a, 10) < 2
        assert swarm.starts.total() == 16
        assert swarm.claims(it.a) < 2 * 16
