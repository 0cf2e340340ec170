"""
All work in one of several regions: how long it takes when the others help, and what that costs.

    python -m simulations.sharing --svg docs/images/sharing.svg
    python -m simulations.sharing --nodes 20 --agents 20 --tasks 2000 --log FILE

Regions are `APART_MS` from each other, one way. W seconds of work by P agents take W/P at best. The
bound beside it is that of work stealing with a latency λ: 1.1 · W/P + 20 · λ · log₂(W/λ), and the
longest task.

Source: Gast, Khatiri, Trystram, Wagner, "A new analysis of work stealing with latency", 2018, for
the form of the bound.
"""

from __future__ import annotations

import argparse
import gc
import math
import resource
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Final

from attrs import define, frozen

from mesh.core.limits import BEAT_MS
from simulations.helping import Helping
from simulations.latency import lan
from simulations.overlay import CHOSEN, edges_of
from simulations.spread import SETTLE_S
from simulations.world import ALL_PAIRS_MAX, World

REGIONS: Final = 8
APART_MS: Final = 50.0
#: Around that, evenly, in parts of it.
JITTER: Final = 0.1
#: What agents need for a task differs by as much: `simulations.helping`.
LONGEST: Final = 1.2
#: What the picture shows: agents of each node, one in each region, seconds of a task, and tasks for
#: each agent.
AGENTS: Final = 8
WORK_S: Final = (3.0, 30.0)
TASKS_EACH: Final = (1, 2, 4, 8, 16)
#: A run says how far it is once in so many virtual seconds.
SAID_S: Final = 1.0
#: Until all hosts are equal after the last result, at most, in virtual seconds.
EQUAL_S_MAX: Final = 60.0
#: When Python looks for garbage in circles. A world has tens of millions of objects, hardly any of
#: it in circles, and by default a fifth of the time goes into looking at all of them.
COLLECT_AFTER: Final = (100_000, 50, 100_000)


@frozen
class Shared:
    """One run; the costs of the machine are those of the whole simulation."""

    nodes: int
    agents: int
    tasks: int
    work_s: float
    took_s: float
    lost_claims: int
    #: Those that were lost while there were more tasks than agents.
    needless: int
    begun_again: int
    #: By one node, while the tasks were worked off.
    messages: float
    kilobytes: float
    cpu_s: float
    memory_mb: int

    @property
    def best_s(self) -> float:
        """W/P."""
        return self.tasks * self.work_s / self.agents

    @property
    def bound_s(self) -> float:
        """What it may take."""
        apart_s = APART_MS / 1000
        stealing_s = 20 * apart_s * math.log2(self.tasks * self.work_s / apart_s)
        return 1.1 * self.best_s + stealing_s + LONGEST * self.work_s

    def __str__(self) -> str:
        return (
            f"{self.nodes} nodes, {self.agents:,} agents, {self.tasks:,} tasks of {self.work_s:g}"
            f" s: {self.took_s:.1f} s (W/P {self.best_s:.1f}, bound {self.bound_s:.1f});"
            f" {self.needless / self.tasks:.3f} claims lost a task ({self.lost_claims} in all),"
            f" {self.begun_again} begun again; {self.messages:,.0f} messages and"
            f" {self.kilobytes:,.0f} kB a node; {self.cpu_s:,.0f} s of CPU, {self.memory_mb:,} MB"
        )


def apart(source: str, target: str, random: Random) -> int:
    """The latency: every two regions are as far from each other."""
    if source == target:
        return lan(source, target, random)
    return round(APART_MS * 1000 * random.uniform(1 - JITTER, 1 + JITTER))


def _memory_mb() -> int:
    """The most that this process has had so far."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024


@define
class Teller:
    """Says how far a run is, while it goes on: who has to end it early has that at least."""

    helping: Helping
    say: Callable[[str], object] | None
    _due_s: float = 0.0

    def is_done(self) -> bool:
        """Whether all tasks are done; says how far it is if it is time to."""
        if self.say is not None and self.helping.world.now_s >= self._due_s:
            self._tell(self.say)
        return self.helping.makespan_s is not None

    def _tell(self, say: Callable[[str], object]) -> None:
        helping, world = self.helping, self.helping.world
        self._due_s = world.now_s + SAID_S
        network, nodes = world.network, len(world.hosts)
        say(
            f"{world.now_s - helping.began_s:.0f} s: {len(helping.starts.count):,} tasks begun,"
            f" {helping.done.total():,} done, {helping.lost.count:,} claims lost,"
            f" {helping.starts.doubles} begun again; {network.messages / nodes:,.0f} messages and"
            f" {network.octets / nodes / 1000:,.0f} kB a node;"
            f" {time.process_time():,.0f} s of CPU, {_memory_mb():,} MB"
        )


def check_end(world: World, tasks: int) -> None:
    """
    All hosts come to the same state, and in it each task was done once.

    Raises:
        AssertionError: They do not, or one has no result, or several.
    """
    replicas = [host.running.replica for host in world.hosts]
    is_equal = world.run_until(
        lambda: len({replica.frontier_hash() for replica in replicas}) == 1, within_s=EQUAL_S_MAX
    )
    assert is_equal, f"hosts hold different entries {EQUAL_S_MAX:g} s after the last result"
    assert len({replica.state_hash() for replica in replicas}) == 1, "equal entries, other states"
    store = replicas[0].store
    courses = [store.course(node) for node in store.tree.family(store.root)]
    results = [1 + len(course.alternates) for course in courses if course.result is not None]
    assert results == [1] * tasks, f"{len(results)} of {tasks} tasks done, {sum(results)} times"


def settled(nodes: int, seed: int) -> World:
    """A world of so many in `REGIONS` regions, who have found their links."""
    world = World(seed, latency=apart, beat_ms=BEAT_MS)
    is_large = nodes > ALL_PAIRS_MAX
    edges = edges_of(CHOSEN, nodes, seed) if is_large else None
    names = tuple(f"region {number}" for number in range(REGIONS))
    world.spawn(nodes, regions=names, edges=edges, is_open=True)
    world.run(until_s=world.now_s + (SETTLE_S if is_large else 2 * BEAT_MS / 1000))
    return world


def share(
    *,
    nodes: int,
    agents: int,
    tasks: int,
    work_s: float,
    seed: int = 0,
    say: Callable[[str], object] | None = None,
) -> Shared:
    """
    Let *agents* on each of *nodes* in `REGIONS` regions work off *tasks* that are all in the first.

    Args:
        nodes: Machines.
        agents: On each of them.
        tasks: All made at once.
        work_s: What one takes.
        seed: Of the world.
        say: Told how far it is.

    Raises:
        AssertionError: It took longer than the bound twice over, a task was not begun and done
            once, or the hosts are not equal at the end.
    """
    began_s = time.process_time()
    world = settled(nodes, seed)
    helping = Helping(world, agents, {world.hosts[0].region: tasks}, work_s)
    helping.starts.only_counts = True
    network = world.network
    helping.start()
    assert world.run_until(lambda: helping.began_s > 0, within_s=60, step_s=0.05), "no tasks"
    messages, octets = network.messages, network.octets
    best_s = tasks * work_s / (agents * nodes)
    teller = Teller(helping, say)
    is_done = world.run_until(teller.is_done, within_s=2 * best_s + 10 * work_s + 60)
    assert is_done, "not all tasks were done"
    helping.stop()
    took_s = helping.ended_s - helping.began_s
    messages, octets = network.messages - messages, network.octets - octets
    shared = Shared(
        nodes=nodes,
        agents=agents * nodes,
        tasks=tasks,
        work_s=work_s,
        took_s=took_s,
        lost_claims=helping.lost.count,
        needless=helping.lost.needless,
        begun_again=helping.starts.doubles,
        messages=messages / nodes,
        kilobytes=octets / nodes / 1000,
        cpu_s=time.process_time() - began_s,
        memory_mb=_memory_mb(),
    )
    if say is not None:
        say(str(shared))
    check_end(world, tasks)
    assert not shared.begun_again, f"{shared.begun_again} times a task was begun again"
    return shared


def series() -> list[Shared]:
    """What the picture shows; each is printed when it is there."""
    found = []
    for work_s in WORK_S:
        for each in TASKS_EACH:
            tasks = each * AGENTS * REGIONS
            found.append(share(nodes=REGIONS, agents=AGENTS, tasks=tasks, work_s=work_s))
            print(found[-1], flush=True)
    return found


def _draw(found: Sequence[Shared], path: Path) -> None:
    from simulations.report.drawing import sharing  # noqa: PLC0415 - an extra, and heavy

    path.write_text(sharing(found), encoding="utf-8")


def main() -> None:
    """One run, or the series and its picture."""
    parser = argparse.ArgumentParser(description="all work in one region, and the others help")
    parser.add_argument("--svg", type=Path, help="draw the series into this file")
    parser.add_argument("--nodes", type=int, default=REGIONS)
    parser.add_argument("--agents", type=int, default=AGENTS, help="on each node")
    parser.add_argument("--tasks", type=int, default=1_000)
    parser.add_argument("--work", type=float, default=30.0, help="seconds of a task")
    parser.add_argument("--log", type=Path, help="write there how far the run is, as it goes")
    given = parser.parse_args()
    gc.set_threshold(*COLLECT_AFTER)
    if given.svg is not None:
        _draw(series(), given.svg)
        return

    def say(line: str) -> None:
        if given.log is not None:
            with given.log.open("a", encoding="utf-8") as log:
                log.write(f"{line}\n")

    run = share(
        nodes=given.nodes,
        agents=given.agents,
        tasks=given.tasks,
        work_s=given.work,
        say=say,
    )
    say("each task was done once, and all hosts are equal")
    print(run)


if __name__ == "__main__":
    main()
