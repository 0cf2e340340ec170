"""One task that waits, on a node whose clock the test moves."""

import asyncio
import time
from datetime import timedelta

import anyio

import mesh


class Waiter:
    """A new task in a swarm of its own, and the calls that drive it. *cluster* has the node `a`."""

    def __init__(self, cluster, m, **options):
        self._cluster = cluster
        self.m = m
        self.swarm = m.create("Orders", kind="swarm").id
        self.task = m.create("Order", under=self.swarm, **{"retries": 0, **options})

    def wait(self, **span):
        """Move the node's clock forward."""
        now_ms = self.m.ask("steps_look", node=self.task.id)["now_ms"]
        offset = timedelta(milliseconds=now_ms) - timedelta(seconds=time.time())
        self._cluster.skew("a", offset + timedelta(**span))

    def send(self, *values):
        for value in values:
            self.m.send(self.task, value)

    def run(self, handler, backend="asyncio", **options):
        """Run an async handler until its task waits or has ended."""

        async def serve():
            async with mesh.connect(home=self._cluster.home("a")) as session:
                while (await session.show(self.task)).stage == "ready":
                    work = session.work(under=self.swarm, **{"replay": True, **options})
                    async with await anext(work) as claimed:
                        claimed.result = await handler(claimed)

        anyio.run(serve, backend=backend)

    @property
    def shown(self):
        return self.m.show(self.task)

    @property
    def why(self):
        return self.m.ask("why", node=self.task.id)[0]["why"]

    @property
    def outcome(self):
        """The result and the codes of the flags."""
        result = self.m.result(self.task, timeout_s=0)
        return result, [flag["code"] for flag in self.shown["flags"]]


async def first_of(**calls):
    """Return the name and result of the call that ends first, and cancel the others."""
    tasks = {asyncio.ensure_future(call): name for name, call in calls.items()}
    done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for loser in pending:
        loser.cancel()
    winner = done.pop()
    return [tasks[winner], winner.result()]


async def first_in_group(**calls):
    """Like `first_of`, in a task group, which waits for its losers and also runs under trio."""
    ended = []

    async def run(name, call):
        ended.append([name, await call])
        group.cancel_scope.cancel()

    async with anyio.create_task_group() as group:
        for name, call in calls.items():
            group.start_soon(run, name, call)
    return ended[0]
