"""One real node with its own workers, under the load of more and more other machines."""

from __future__ import annotations

import gc
import math
import shutil
import sqlite3
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

import trio
from attrs import define, evolve, field

from mesh.api.socket.server import LOAD_S
from mesh.storage.blobs import BlobStore
from tests.bench.capacity.history import AgedHome
from tests.bench.capacity.nodes import MODES, Node, Project, wait_until
from tests.bench.capacity.peers import Peers
from tests.bench.capacity.workload import LAG_S_MAX, LOCAL_AGENTS, TASK_S, Result, Trial
from tests.bench.measure import cpu_s, percentile, rss_bytes

_WORKERS: Final = 2
_RECOVER_S_MAX: Final = 15
#: A step that fails while the node uses less of a core is repeated once, since one pause would
#: otherwise end the search. So is a step during the imports that follow a start.
_BUSY: Final = 0.75
_WARM_S: Final = LOAD_S + 5
#: A step ends early once the node is this far behind.
_HOPELESS_S: Final = 3 * LAG_S_MAX
#: The search ends when the fewest agents that overload the node are at most this many times the
#: most that it serves.
_PRECISION: Final = 1.05
#: The factor between the first two sizes. It is squared with each further step in one direction.
_STRIDE: Final = 1.2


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
        for number in range(jobs if MODES[mode].waiting_tasks else 0):
            projects[number % _WORKERS].add(TASK_S)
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


def next_machines(steps: Sequence[Result], near: int, most: int) -> int | None:
    """Return the size to try next: move away from *near* to enclose the limit, and then bisect."""
    served = max((step.machines for step in steps if step.keeps_up), default=None)
    failed = min((step.machines for step in steps if not step.keeps_up), default=None)
    if served is None and failed is None:
        return min(near, most)
    stride = min(2, _STRIDE ** (2 ** (len(steps) - 1)))
    if served is None:
        return int(failed / stride) or None
    if failed is None:
        machines = min(math.ceil(stride * served), most)
    elif failed > _PRECISION * served:
        machines = (served + failed) // 2
    else:
        return None
    return machines if machines > served else None


def next_hold(steps: Sequence[Result]) -> int | None:
    """Return the size to hold: the greatest that was served, less until one holds, then bisect."""
    if not (held := [step for step in steps if step.is_held]):
        return max((step.machines for step in steps if step.keeps_up), default=None)
    served = max((step.machines for step in held if step.keeps_up), default=0)
    failed = [step.machines for step in steps if step.machines > served and not step.keeps_up]
    if not served:
        return int(held[-1].machines / min(2, _STRIDE ** len(held))) or None
    if not failed or min(failed) <= max(_PRECISION * served, served + 1):
        return None
    return (served + min(failed)) // 2


def _size(step: Result) -> int:
    return step.machines


def _p99(values: Sequence[float]) -> float:
    return percentile(values, 0.99) if values else 0.0


def _indexed_tasks(node: Node) -> int:
    """Count the tasks that the index file has or holds. A query would first bring it up to date."""
    query = (
        "SELECT count(*) FROM (SELECT id FROM item WHERE kind = 'task' UNION SELECT id FROM held)"
    )
    with closing(
        sqlite3.connect(f"{(node.home / 'index.db').as_uri()}?mode=ro", uri=True)
    ) as index:
        return index.execute(query).fetchone()[0]


def _catch_up(node: Node) -> tuple[int, float]:
    """Search, and return how many tasks the index lacked, and how long the search took."""
    before = _indexed_tasks(node)
    began_s = time.monotonic()
    node.ask("search", text="nosuchword")
    took_s = time.monotonic() - began_s
    return _indexed_tasks(node) - before, took_s


async def _step(
    node: Node, peers: Peers, local: _LocalAgents, machines: int, seconds: float
) -> Result:
    def clocks() -> tuple[float, ...]:
        return trio.current_time(), cpu_s(node.pid), time.process_time(), peers.written

    def is_lost() -> bool:
        """Whether the node is far behind, or no remainder of the step can make up for the past."""
        late = sum(lag_s >= LAG_S_MAX for lag_s in peers.lags_s)
        slow = sum(delay_s >= LAG_S_MAX for delay_s in local.delays_s)
        return (
            min(peers.due_s.values(), default=math.inf) < trio.current_time() - _HOPELESS_S
            or late > 0.02 * seconds * peers.rate(machines)
            or slow > 0.02 * seconds * local.jobs / TASK_S
        )

    await peers.grow(machines)
    await trio.to_thread.run_sync(_catch_up, node)
    # A collection would pause the generator.
    gc.collect()
    gc.freeze()
    await local.recover()
    peers.lags_s.clear()
    peers.uncopied_s.clear()
    before = clocks()
    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(peers.play, machines)
            while True:
                await trio.sleep(0.5)
                if is_lost():
                    nursery.cancel_scope.cancel()
    took_s, node_s, own_s, entries = (b - a for a, b in zip(before, clocks(), strict=True))
    copy_s = trio.current_time() - min(peers.uncopied_s.values(), default=math.inf)
    await peers.drain()
    result = Result(
        machines=machines,
        entries_per_s=entries / took_s,
        lag_s=_p99(peers.lags_s),
        delay_s=max(_p99(local.delays_s), local.overdue_s),
        copy_s=max(0.0, copy_s),
        cpu=node_s / took_s,
        generator_cpu=own_s / took_s,
        memory_bytes=rss_bytes(node.pid),
    )
    lacking, search_s = await trio.to_thread.run_sync(_catch_up, node)
    index_s = lacking * TASK_S / (result.agents + local.jobs)
    return evolve(result, index_s=index_s, search_s=search_s)


@define
class Plan:
    """
    How a trial runs.

    Attributes:
        seconds: The time of each step.
        machines: The sizes of the steps. Without any, a search starts at *near*.
        jobs: The node's own agents.
        hold_s: For how long the greatest size that was served is run again; 0 for not at all.
        search_s: No step of a search begins after this time, once a size has been served.
    """

    seconds: float
    machines: Sequence[int] = ()
    jobs: int = LOCAL_AGENTS
    near: int = 4
    hold_s: float = 0.0
    search_s: float = math.inf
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
        await peers.connect(partial(trio.open_tcp_stream, host, int(port)))
        until_s = trio.current_time() + plan.search_s
        search = iter(lambda: next_machines(steps, plan.near, peers.most), None)
        for machines in plan.machines or search:
            for _ in range(2):
                began_s = time.monotonic() - node.started_s
                plan.on_step(step := await _step(node, peers, local, machines, plan.seconds))
                has_imported = began_s < _WARM_S and time.monotonic() - node.started_s > LOAD_S
                if step.keeps_up or (step.cpu > _BUSY and not has_imported):
                    break
            steps.append(step)
            if trio.current_time() > until_s and any(step.keeps_up for step in steps):
                break
        while plan.hold_s and (machines := next_hold(steps)):
            await trio.sleep(max(0, node.started_s + _WARM_S - time.monotonic()))
            step = await _step(node, peers, local, machines, plan.hold_s)
            steps.append(evolve(step, is_held=True))
            plan.on_step(steps[-1])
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
        replayed=(replayed, peers.tasks_due),
        local=(own, local.created),
        copies=len(BlobStore.of(node.home).scan().keys() & peers.served),
        gossip=(peers.gossip_relayed, peers.gossip_sent),
    )
