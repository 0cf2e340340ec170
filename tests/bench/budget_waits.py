"""
What a wait for room in a hard budget costs, in virtual seconds.

It uses only the public SDK, so it also measures a release that is first on `PYTHONPATH`:

    python -P tests/bench/budget_waits.py
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from mesh.testing import Cluster

REQUESTS = 4
PATIENCE_S = 90


class Service:
    """Tasks that make four requests. Their input has the dollars and the seconds of all four."""

    def __init__(self, cluster: Cluster, session: Any, limit_usd: float) -> None:
        self.cluster = cluster
        self.paid_usd = 0.0
        self._session = session
        self._finished_s: dict[str, float] = {}
        self._swarm = session.create("Service", kind="swarm").id
        session.set_budget(self._swarm, cost=limit_usd)
        cluster.converge()

    async def _handle(self, task: Any) -> None:
        usd, seconds = task.input
        for _ in range(REQUESTS):
            self.paid_usd += usd / REQUESTS
            await asyncio.sleep(seconds / REQUESTS)
            await task.spend(cost=usd / REQUESTS)
        self._finished_s.setdefault(task.id, time.time())

    def serve(self, host: str, jobs: int) -> None:
        async def program(session: Any) -> None:
            await session.serve(self._handle, under=self._swarm, jobs=jobs)

        self.cluster.start(host, program)

    def submit(self, count: int, usd: float, seconds: float, **options: Any) -> list[str]:
        options |= {"under": self._swarm, "input": [usd, seconds]}
        return [self._session.create("Order", **options).id for _ in range(count)]

    def wait_s(self, tasks: list[str], since_s: float | None = None) -> float:
        """Return how long the tasks take, or infinity."""
        since_s = since_s or time.time()
        while not self._finished_s.keys() >= set(tasks):
            if time.time() > since_s + PATIENCE_S:
                return float("inf")
            self.cluster.sleep(1)
        return max(map(self._finished_s.__getitem__, tasks)) - since_s


@contextmanager
def service(limit_usd: float, *hosts: str) -> Iterator[Service]:
    names = ["office", *hosts]
    with Cluster(names, virtual=True, seed=1) as cluster, cluster.connect("office") as session:
        yield Service(cluster, session, limit_usd)


def _batch(*, is_known: bool) -> tuple[float, float]:
    with service(20) as it:
        if is_known:
            it.serve("office", 1)
            it.wait_s(it.submit(1, 0.001, 4))
            it.cluster.stop("office")
        tasks = it.submit(100, 0.001, 4)
        it.serve("office", 50)
        return it.wait_s(tasks), it.paid_usd


def batch_far_below_its_budget() -> tuple[float, float]:
    return _batch(is_known=True)


def first_start() -> tuple[float, float]:
    return _batch(is_known=False)


def urgent_task() -> tuple[float, float]:
    with service(1) as it:
        it.submit(5, 0.15, 8)
        it.serve("office", 8)
        it.cluster.sleep(1)
        return it.wait_s(it.submit(1, 0.15, 8, priority=0)), it.paid_usd


def _cut_off(it: Service) -> list[str]:
    """
    Cut the other host off while it runs four tasks, and return those.

    The tasks that follow are urgent, so that only the budget can hold them back.
    """
    it.serve("other", 4)
    it.wait_s(it.submit(1, 0.15, 8))
    running = it.submit(4, 0.15, 8)
    it.cluster.sleep(1)
    it.serve("office", 4)
    it.cluster.sleep(1)
    it.cluster.link("other", ["office"], silent=True)
    return running


def laptop_goes_offline() -> tuple[float, float]:
    with service(1.4, "other") as it:
        running = _cut_off(it)
        return it.wait_s([*running, *it.submit(3, 0.15, 8, priority=0)]), it.paid_usd


def host_loses_power() -> tuple[float, float]:
    with service(1.4, "other") as it:
        _cut_off(it)
        it.cluster.kill("other")
        return it.wait_s(it.submit(6, 0.15, 8, priority=0)), it.paid_usd


def main() -> None:
    logging.disable(logging.WARNING)
    trials = (batch_far_below_its_budget, first_start, urgent_task)
    for trial in (*trials, laptop_goes_offline, host_loses_power):
        seconds, usd = trial()
        print(f"{trial.__name__:28} {seconds:6.1f} s  ${usd:.2f}", flush=True)


if __name__ == "__main__":
    main()
