"""Jobs that spend against budgets."""

from __future__ import annotations

import os
import time
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from mesh.core.workers import job_session
from mesh.observe.processes import identity
from tests.mesh.features.members import Member
from tests.nights import seams
from tests.nights.nodes import Network


async def run(member: Member, task: str, end: str = "done", **usage: object) -> None:
    await member.do("claim", "bot", node=task)
    await member.do("usage_record", "bot", node=task, **usage)
    await member.do(end, "bot", node=task, **({"reason": "no libfoo"} if end == "fail" else {}))


@pytest.fixture
def mesh(tmp_path, monkeypatch, autojump_clock):
    began_s, inline = time.time(), seams._without_thread
    wall = SimpleNamespace(time_ns=lambda: int(1e9 * (began_s + autojump_clock.current_time())))
    monkeypatch.setattr(seams.node_clock, "time", wall)
    for module in (seams.calls, seams.inbox, seams.timeslice):
        monkeypatch.setattr(module, "perf_counter", autojump_clock.current_time)
    monkeypatch.setattr(trio.to_thread, "run_sync", inline)
    monkeypatch.setattr(seams.commit_thread.Worker, "__call__", lambda _, *call: inline(*call))

    @asynccontextmanager
    async def start(names="a", tasks=1, **limits):
        async with trio.open_nursery() as nursery:
            await (network := Network()).start(nursery, {name: tmp_path / name for name in names})
            first = network.hosts["a"]
            await first.do("create", title="Shop", kind="project")
            for number in range(tasks):
                await first.do("create", title=f"t{number}", under="/Shop")
            if limits:
                await first.do("budget_set", node="/Shop", hard=True, **limits)
            await network.agreement()
            yield SimpleNamespace(network=network, nursery=nursery, **network.hosts)
            nursery.cancel_scope.cancel()

    return start


class Job:
    def __init__(self, host, number=1, **wanted):
        self.host, self.session = host, job_session(number, identity(os.getpid()))
        self.wanted, self.run, self.tokens = {"runs_agent": True, **wanted}, {}, 0
        self.claimed = {}

    async def do(self, operation, **arguments):
        return await self.host.do(operation, session=self.session, **arguments)

    async def claim(self):
        self.claimed = await self.do("worker_claim", **self.wanted)
        if task := self.claimed["task"]:
            self.run, self.tokens = {"node": task["id"], "attempt": task["claim"]["attempt"]}, 0
        return task and task["title"]

    async def spend(self, tokens, **more):
        self.tokens += tokens
        return (await self.do("worker_meter", **self.run, input_tokens=self.tokens, **more))["stop"]

    async def spend_all(self):
        """Spend 10 tokens at a time until the node objects, and return the run's total."""
        while not await self.spend(10):
            assert self.tokens < 5_000
        return self.tokens

    async def stop(self):
        await self.do("worker_status", **self.run, finished=True)
        await self.do("worker_abandon", node=self.run["node"], stopped="told to")


async def running(*hosts):
    jobs = [Job(host, number) for number, host in enumerate(hosts, 1)]
    for job in jobs:
        assert await job.claim()
    return jobs


async def budget(host):
    return (await host.do("report"))["hard_budgets"][0]


async def part(it):
    """Partition the network after a heartbeat, and wait until both sides know."""
    await trio.sleep(17)
    it.network.partitions += 1
    await trio.sleep(24)
