"""
Measure a whole mesh: real nodes in three regions with delay, each with a real `mesh work` (Linux).

Each size goes through these phases, and all nodes must have one state hash after each:

    idle         no task
    single       one task at a time, for which all workers are idle
    burst        many tasks at once, of no region
    stealing     as many, all of one region
    partitioned  a burst, during which one region is cut off until every task has started
    healed       from then until the nodes agree

Bytes are the TCP payload of all links, and CPU time is that of the nodes.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import cycle, islice
from pathlib import Path
from typing import Final

from attrs import define, field

from capability.data_body import parse_op
from capability.ops import OP_CLAIM
from capability.verifier import data_of
from mesh.node.clock import wall_ms
from mesh.node.setup import prepare_join
from mesh.storage import SqliteStore
from mesh.worknode.syntax.text import id_text
from tests.bench.capacity.nodes import CURRENT, Node, wait_until
from tests.bench.capacity.report import markdown
from tests.bench.measure import cpu_s, machine
from tests.bench.wan import SOURCES, Wan, launcher
from tests.released.release import LATEST

#: One heartbeat interval.
_IDLE_S: Final = 15
_STARTED_AT_ONCE: Final = 4
_SINGLES: Final = 5
#: More than one region of the larger mesh has workers. Twice as many tasks as nodes saturate two
#: cores for minutes.
_BURST_TASKS: Final = 15
_TASK_S: Final = 4
#: A task's title is the seconds that it takes.
_COMMAND: Final = 'echo "$MESH_TASK_ID" >> runs; sleep "$MESH_TASK_TITLE"'


@define
class Phase:
    name: str
    tasks: list[str] = field(factory=list)
    took_s: float = 0.0
    sent_bytes: float = 0.0
    cpu_s: float = 0.0
    load: float = 0.0


@define(eq=False)
class Run:
    folder: Path
    wan: Wan
    nodes: list[Node] = field(factory=list)
    phases: list[Phase] = field(factory=list)

    def start(self, size: int, version: str, stack: ExitStack) -> None:
        (self.folder / "runs").touch()
        regions = list(islice(cycle(SOURCES), size))
        for number, region in enumerate(regions):
            self.nodes.append(Node(self.folder / f"node-{number}", version, launcher(region)))
        founder, *others = self.nodes

        def up(node: Node, region: str) -> None:
            end = self.wan.add(region)
            stack.enter_context(
                node.running("up", "--region", region, "--advertise", end.advertised)
            )
            end.port = int(node.ask("status")["listen"][0].rpartition(":")[2])

        print(f"{size} nodes: starting", file=sys.stderr)
        founder.run("init", "--name", "bench")
        up(founder, regions[0])
        for node in others:
            prepare_join(node.home, founder.ask("invite")["ticket"], node.home.name, wall_ms())
        with ThreadPoolExecutor(_STARTED_AT_ONCE) as pool:
            list(pool.map(up, others, regions[1:]))
        self.agree()
        words = ("work", "--no-keep-awake", "--", "sh", "-c", _COMMAND)
        spawned = (Node(node.home, version).spawn(*words, cwd=self.folder) for node in self.nodes)
        for worker in list(map(stack.enter_context, spawned)):
            stack.callback(worker.terminate)
        wait_until(lambda: all(any(node.home.glob("workers/*")) for node in self.nodes), "workers")
        self.finish(self.create(1, 1))

    def create(self, count: int, seconds: int, **more: object) -> list[str]:
        ask = self.nodes[0].ask
        return [
            ask("create", title=str(seconds), answer="short", **more)["id"] for _ in range(count)
        ]

    def runs(self) -> Counter[str]:
        return Counter((self.folder / "runs").read_text().split())

    def finish(self, tasks: Sequence[str]) -> None:
        for task in tasks:
            wait_until(
                lambda task=task: self.nodes[0].ask("show", node=task)["stage"] == "done", task
            )

    def agree(self) -> None:
        def have_same_entries() -> bool:
            first = self.nodes[0].ask("status")
            for status in (node.ask("status") for node in self.nodes[1:]):
                if status["frontier_hash"] != first["frontier_hash"]:
                    return False
                assert status["state_hash"] == first["state_hash"], (first, status)
            return True

        wait_until(have_same_entries, "the nodes to agree", 0.5)

    @contextmanager
    def phase(self, name: str) -> Iterator[list[str]]:
        def clocks() -> tuple[float, ...]:
            return time.monotonic(), self.wan.sent_bytes, sum(cpu_s(n.pid) for n in self.nodes)

        print(f"{len(self.nodes)} nodes: {name}", file=sys.stderr)
        tasks, before = [], clocks()
        yield tasks
        used = (after - start for start, after in zip(before, clocks(), strict=True))
        self.phases.append(Phase(name, tasks, *used, os.getloadavg()[0]))

    def measure(self, count: int) -> None:
        swarm = self.nodes[0].ask("create", title="US", kind="swarm", set={"region": "us"})["id"]
        self.agree()
        with self.phase("idle"):
            time.sleep(_IDLE_S)
        with self.phase("single") as tasks:
            for _ in range(_SINGLES):
                tasks.extend(self.create(1, 1))
                self.finish(tasks[-1:])
            self.agree()
        for name, more in (("burst", {}), ("stealing", {"under": swarm})):
            with self.phase(name) as tasks:
                tasks.extend(self.create(count, _TASK_S, **more))
                self.finish(tasks)
                self.agree()
        with self.phase("partitioned") as tasks:
            tasks.extend(self.create(count, _TASK_S))
            time.sleep(1)
            self.wan.isolate("asia")
            wait_until(lambda: self.runs().keys() >= set(tasks), "every task to start")
            time.sleep(_TASK_S)
        with self.phase("healed"):
            self.wan.isolate("")
            self.finish(tasks)
            self.agree()

    def rows(self) -> Iterator[tuple[str, ...]]:
        """Yield the table's rows. The nodes must have stopped."""
        with SqliteStore(self.nodes[0].home / "mesh.db") as store:
            bodies = filter(None, (data_of(stored.entry) for stored in store.entries()))
            ops = (parse_op(body, at) for body in bodies for at in range(len(body.ops)))
            claims = Counter(id_text(op.node) for op in ops if op and op.code == OP_CLAIM)
        size, runs = len(self.nodes), self.runs()
        for phase in self.phases:
            kilobytes, tasks = phase.sent_bytes / size / 1000, phase.tasks
            totals = (sum(claims[t] for t in tasks), sum(runs[t] for t in tasks), kilobytes)
            yield (
                f"{self.nodes[0].version}, {size} nodes, {phase.name}",
                *(f"{total / len(tasks):.2f}" if tasks else "" for total in totals),
                f"{kilobytes / phase.took_s:.1f}",
                f"{phase.cpu_s / size / phase.took_s:.1%}",
                f"{phase.took_s:.0f} s",
                f"{phase.load:.1f}",
            )


def run(size: int, version: str, tasks: int) -> list[tuple[str, ...]]:
    with tempfile.TemporaryDirectory(prefix="bench-") as folder, Wan.running() as wan:
        one = Run(Path(folder), wan)
        with ExitStack() as stack:
            one.start(size, version, stack)
            one.measure(tasks)
        return list(one.rows())


def main() -> None:
    parser = argparse.ArgumentParser(
        "python -m tests.bench.whole_mesh",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--nodes", nargs="+", type=int, default=(5, 30))
    parser.add_argument("--version", choices=(CURRENT, LATEST), default=CURRENT)
    parser.add_argument("--tasks", type=int, default=_BURST_TASKS, help="tasks in each burst")
    options, load = parser.parse_args(), os.getloadavg()[0]
    rows = [row for size in options.nodes for row in run(size, options.version, options.tasks)]
    header = ("", "Claims per task", "Runs per task", "kB per task and node", "kB/s per node")
    print(f"{machine()}. Load average before the run: {load:.1f}. All state hashes matched.\n")
    print(markdown((*header, "CPU per node", "Took", "Load"), rows))


if __name__ == "__main__":
    main()
