"""One real node with its own workers, under the load of more and more other machines."""

from __future__ import annotations

import gc
import math
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from typing import Final

import trio
from attrs import define, field

from mesh.storage.blobs import BlobStore
from tests.bench.capacity.homes import AgedHome
from tests.bench.capacity.nodes import Node, Project, wait_until
from tests.bench.capacity.peers import Peers
from tests.bench.capacity.workload import LAG_S_MAX, LOCAL_AGENTS, TASK_S, Result, Trial
from tests.bench.measure import cpu_s, percentile, rss_bytes

_WORKERS: Final = 2
_RECOVER_S_MAX: Final = 15
#: A step that fails while the node uses less of a core is repeated once. One pause, such as for
#: the imports after a start, would otherwise end the search.
_BUSY: Final = 0.75
#: A step ends early once the node is this far behind.
_HOPELESS_S: Final = 3 * LAG_S_MAX
#: The search ends when the fewest agents that overload the node are at most this many times the
#: most that it serves.
_PRECISION: Final = 1.15


@define
class _LocalAgents:
    """The node's own agents: the jobs of real workers, which get new tasks at a steady pace."""

    projects: list[Project]
    jobs: int
    delays_s: list[float] = field(factory=list)
    created: int = 0
    _due_s: float = 0.0

    @classmethod
    @contextmanager
    def working(cls, node: Node, mode: str, jobs: int) -> Iterator[_LocalAgents]:
        projects = [Project(node, node.home.with_name(f"local-{n}"), mode) for n in range(_WORKERS)]
        # The first tasks end one after another, as if the jobs had been running for a while.
        for number in range(jobs):
            projects[number % _WORKERS].add(round(TASK_S * number / jobs, 1))
        with ExitStack() as stack:
            for project in projects:
                stack.enter_context(project.worker(jobs // _WORKERS))
            yield cls(projects, jobs)

    async def feed(self) -> None:
        self._due_s = trio.current_time()
        for self.created in count():
            await trio.sleep_until(due_s := self._due_s)
            self._due_s += TASK_S / self.jobs
            await trio.to_thread.run_sync(self.projects[self.created % _WORKERS].add, TASK_S)
            self.delays_s.append(trio.current_time() - due_s)

    def have_started(self) -> bool:
        return sum(project.started() for project in self.projects) >= self.jobs

    @property
    def overdue_s(self) -> float:
        """How long the next task has been due, because a call is still unanswered."""
        return trio.current_time() - self._due_s

    async def recover(self) -> None:
        """Forget the tasks that are overdue, and let the node get over whatever delayed them."""
        for _ in range(_RECOVER_S_MAX):
            self._due_s = max(self._due_s, trio.current_time())
            self.delays_s.clear()
            await trio.sleep(1)
            if max(self.overdue_s, 0, *self.delays_s) < LAG_S_MAX / 4:
                break
        self.delays_s.clear()


def next_machines(steps: Sequence[Result], most: int) -> int | None:
    """Return the size to try next: grow until the node is overloaded, and then bisect."""
    served = max((step for step in steps if step.keeps_up), key=_size, default=None)
    failed = min((step for step in steps if not step.keeps_up), key=_size, default=None)
    if served is None:
        return 4 if failed is None else failed.machines // 2 or None
    if failed is None:
        machines = min((4 if served.cpu < 0.5 else 2) * served.machines, most)
    elif failed.agents > _PRECISION * served.agents:
        machines = (served.machines + failed.machines) // 2
    else:
        return None
    return machines if machines > served.machines else None


def _size(step: Result) -> int:
    return step.machines


def _p99(values: Sequence[float]) -> float:
    return percentile(values, 0.99) if values else 0.0


async def _step(
    pid: int, peers: Peers, local: _LocalAgents, machines: int, seconds: float
) -> Result:
    def clocks() -> tuple[float, ...]:
        return trio.current_time(), cpu_s(pid), time.process_time(), peers.written

    await peers.grow(machines)
    # A collection would pause the generator.
    gc.collect()
    gc.freeze()
    await local.recover()
    peers.lags_s.clear()
    before = clocks()
    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(peers.play, machines)
            while True:
                await trio.sleep(0.5)
                if min(peers.due_s.values(), default=math.inf) < trio.current_time() - _HOPELESS_S:
                    nursery.cancel_scope.cancel()
    took_s, node_s, own_s, entries = (b - a for a, b in zip(before, clocks(), strict=True))
    await peers.drain()
    return Result(
        machines=machines,
        entries_per_s=entries / took_s,
        lag_s=_p99(peers.lags_s),
        delay_s=max(_p99(local.delays_s), local.overdue_s),
        cpu=node_s / took_s,
        generator_cpu=own_s / took_s,
        memory_bytes=rss_bytes(pid),
    )


@define
class Plan:
    """How a trial runs: the time of each step, its sizes (or else a search), and the local jobs."""

    seconds: float
    machines: Sequence[int] = ()
    jobs: int = LOCAL_AGENTS
    on_step: Callable[[Result], object] = lambda _: None


async def _steps(
    node: Node, aged: AgedHome, local: _LocalAgents, plan: Plan
) -> tuple[list[Result], Peers]:
    host, _, port = node.ask("status")["listen"][0].rpartition(":")
    steps: list[Result] = []
    async with trio.open_nursery() as nursery:
        peers = Peers(aged, nursery)
        nursery.start_soon(local.feed)
        await trio.to_thread.run_sync(wait_until, local.have_started, "the workers' first tasks")
        await peers.connect((host, int(port)))
        for machines in plan.machines or iter(lambda: next_machines(steps, peers.most), None):
            for _ in range(2):
                plan.on_step(step := await _step(node.pid, peers, local, machines, plan.seconds))
                if step.keeps_up or step.cpu > _BUSY:
                    break
            steps.append(step)
        nursery.cancel_scope.cancel()
    return sorted(steps, key=_size), peers


def run_trial(aged: AgedHome, folder: Path, plan: Plan) -> Trial:
    """Run the steps on a copy of the home in *folder*. Each step adds to the node's history."""
    node = Node(shutil.copytree(aged.path, folder / "home"), aged.version)
    with node.running():
        node.wait_until_idle()
        with _LocalAgents.working(node, aged.mode, plan.jobs) as local:
            steps, peers = trio.run(_steps, node, aged, local, plan)
        own = sum(node.completed(node=project.id) for project in local.projects)
        replayed = node.completed() - own - aged.tasks
    gc.unfreeze()
    entries_per_task = aged.recording.entries_per_task
    return Trial(
        steps=steps,
        aged_tasks=aged.tasks,
        entries_per_task=entries_per_task,
        replayed=(replayed, round(peers.written / entries_per_task)),
        local=(own, local.created),
        copies=len(BlobStore.of(node.home).scan().keys() & peers.served),
    )
