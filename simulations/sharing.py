"""
The work-sharing experiment: the time and cost when all regions help with one's backlog.

    python -m simulations.sharing --svg docs/images/sharing.svg
    python -m simulations.sharing --nodes 20 --agents 20 --tasks 2000 --log FILE

The one-way latency between regions is `LATENCY_MS`. W seconds of work take P agents at least W/P.
The upper bound shown is that of work stealing with latency λ: 1.1 · W/P + 20 · λ · log₂(W/λ), plus
the longest task.

Source: Gast, Khatiri, Trystram, Wagner, "A new analysis of work stealing with latency", 2018, for
    the form of the bound.
"""

from __future__ import annotations

import argparse
import gc
import math
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Final

from attrs import define, frozen

from mesh.core.limits import BEAT_MS
from simulations.latency import lan
from simulations.memory import own_peak_memory
from simulations.overlay import CHOSEN, edges_of
from simulations.regional_work import WorkSharingLoad
from simulations.spread import SETTLE_S
from simulations.world import ALL_PAIRS_MAX, World

REGIONS: Final = 8
LATENCY_MS: Final = 50.0
#: Uniform jitter, as a fraction of that latency.
JITTER: Final = 0.1
#: The longest task relative to the mean; see `simulations.regional_work`.
LONGEST: Final = 1.2
#: The chart's parameters: agents per node (with one node per region), seconds per task, and tasks
#: per agent.
AGENTS: Final = 8
WORK_S: Final = (3.0, 30.0)
TASKS_PER_AGENT: Final = (1, 2, 4, 8, 16)
#: The interval between progress messages, in virtual seconds.
PROGRESS_S: Final = 1.0
#: The time limit for convergence after the last result, in virtual seconds.
CONVERGE_S_MAX: Final = 60.0
#: Thresholds for Python's cycle collector. A world has tens of millions of objects and few cycles,
#: and with the defaults a fifth of the time is spent scanning them.
COLLECT_AFTER: Final = (100_000, 50, 100_000)


@frozen
class SharingResult:
    """The result of one run. CPU time and memory are those of the whole simulation."""

    nodes: int
    agents: int
    tasks: int
    work_s: float
    took_s: float
    lost_claims: int
    #: Claims lost while there were more tasks than agents.
    avoidable_lost_claims: int
    begun_again: int
    #: Per node, while tasks were being worked on.
    messages: float
    kilobytes: float
    cpu_s: float
    memory_mb: int

    @property
    def best_s(self) -> float:
        """The ideal completion time in seconds: the total work divided by the number of agents."""
        return self.tasks * self.work_s / self.agents

    @property
    def bound_s(self) -> float:
        """The theoretical upper bound, in seconds, for finishing all tasks by work stealing."""
        latency_s = LATENCY_MS / 1000
        stealing_s = 20 * latency_s * math.log2(self.tasks * self.work_s / latency_s)
        return 1.1 * self.best_s + stealing_s + LONGEST * self.work_s

    def __str__(self) -> str:
        return (
            f"{self.nodes} nodes, {self.agents:,} agents, {self.tasks:,} tasks of {self.work_s:g}"
            f" s: {self.took_s:.1f} s (ideal {self.best_s:.1f}, upper bound {self.bound_s:.1f});"
            f" {self.avoidable_lost_claims / self.tasks:.3f} claims lost per task"
            f" ({self.lost_claims} in all),"
            f" {self.begun_again} restarted; {self.messages:,.0f} messages and"
            f" {self.kilobytes:,.0f} kB per node; {self.cpu_s:,.0f} s of CPU, {self.memory_mb:,} MB"
        )


def region_latency(source: str, target: str, random: Random) -> int:
    """Draw a message's one-way latency in µs; its mean is equal between any two regions."""
    if source == target:
        return lan(source, target, random)
    return round(LATENCY_MS * 1000 * random.uniform(1 - JITTER, 1 + JITTER))


def _memory_mb() -> int:
    """Return the peak memory of this process so far."""
    return own_peak_memory() >> 20


@define
class ProgressReporter:
    """Reports how many tasks a simulation has finished, so an interrupted run still gives data."""

    load: WorkSharingLoad
    echo: Callable[[str], object] | None
    _due_s: float = 0.0

    def is_done(self) -> bool:
        """Return whether all tasks are done, and report progress if it is due."""
        if self.echo is not None and self.load.world.now_s >= self._due_s:
            self._report(self.echo)
        return self.load.makespan_s is not None

    def _report(self, echo: Callable[[str], object]) -> None:
        load = self.load
        world = self.load.world
        self._due_s = world.now_s + PROGRESS_S
        network = world.network
        nodes = len(world.hosts)
        echo(
            f"{world.now_s - load.began_s:.0f} s: {len(load.starts.count):,} tasks started,"
            f" {load.done.total():,} done, {load.lost.count:,} claims lost,"
            f" {load.starts.restarts} restarted; {network.messages / nodes:,.0f} messages and"
            f" {network.octets / nodes / 1000:,.0f} kB per node;"
            f" {time.process_time():,.0f} s of CPU, {_memory_mb():,} MB"
        )


def check_outcome(world: World, tasks: int) -> None:
    """
    Check that all hosts converge, and that each task was done exactly once.

    Raises:
        AssertionError: The hosts did not converge, or a task has no result or several.
    """
    replicas = [host.running.replica for host in world.hosts]
    is_equal = world.run_until(
        lambda: len({replica.frontier_hash() for replica in replicas}) == 1, within_s=CONVERGE_S_MAX
    )
    assert is_equal, f"hosts store different log entries {CONVERGE_S_MAX:g} s after the last result"
    assert len({replica.state_hash() for replica in replicas}) == 1, (
        "hosts with the same log entries have different states"
    )
    store = replicas[0].store
    states = [store.task_state(node) for node in store.tree.family(store.root)]
    results = [1 + len(state.alternates) for state in states if state.result is not None]
    assert results == [1] * tasks, (
        f"{len(results)} of {tasks} tasks done, with {sum(results)} results; expected one each"
    )


def settled_world(nodes: int, seed: int) -> World:
    """Return a simulation of *nodes* connected hosts, spread over `REGIONS` regions."""
    world = World(seed, latency=region_latency, beat_ms=BEAT_MS)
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
    echo: Callable[[str], object] | None = None,
) -> SharingResult:
    """
    Simulate agents of several regions working off tasks that all belong to the first.

    Args:
        nodes: The number of machines.
        agents: Agents per machine.
        tasks: The number of tasks, all created at once.
        work_s: The duration of one task.
        seed: The simulation's random seed.
        echo: Receives progress messages.

    Raises:
        AssertionError: The run took longer than twice the ideal time plus ten tasks and a minute, a
            task was not started and done exactly once, or the hosts did not converge.
    """
    began_s = time.process_time()
    world = settled_world(nodes, seed)
    load = WorkSharingLoad(world, agents, {world.hosts[0].region: tasks}, work_s)
    load.starts.only_counts = True
    network = world.network
    load.start()
    assert world.run_until(lambda: load.began_s > 0, within_s=60, step_s=0.05), (
        "the workload created no tasks within a simulated minute"
    )
    messages = network.messages
    octets = network.octets
    best_s = tasks * work_s / (agents * nodes)
    reporter = ProgressReporter(load, echo)
    is_done = world.run_until(reporter.is_done, within_s=2 * best_s + 10 * work_s + 60)
    assert is_done, "not all tasks were done within the time limit"
    load.stop()
    took_s = load.ended_s - load.began_s
    messages = network.messages - messages
    octets = network.octets - octets
    result = SharingResult(
        nodes=nodes,
        agents=agents * nodes,
        tasks=tasks,
        work_s=work_s,
        took_s=took_s,
        lost_claims=load.lost.count,
        avoidable_lost_claims=load.lost.avoidable,
        begun_again=load.starts.restarts,
        messages=messages / nodes,
        kilobytes=octets / nodes / 1000,
        cpu_s=time.process_time() - began_s,
        memory_mb=_memory_mb(),
    )
    if echo is not None:
        echo(str(result))
    check_outcome(world, tasks)
    assert not result.begun_again, f"{result.begun_again} tasks were restarted"
    return result


def series() -> list[SharingResult]:
    """Simulate agents sharing a backlog, for each charted task length and count; print results."""
    found = []
    for work_s in WORK_S:
        for per_agent in TASKS_PER_AGENT:
            tasks = per_agent * AGENTS * REGIONS
            found.append(share(nodes=REGIONS, agents=AGENTS, tasks=tasks, work_s=work_s))
            print(found[-1], flush=True)
    return found


def _draw(found: Sequence[SharingResult], path: Path) -> None:
    from simulations.report.charts import sharing  # noqa: PLC0415 - an extra, and heavy

    path.write_text(sharing(found), encoding="utf-8")


def main() -> None:
    """
    Measure how fast simulated agents in several data centres finish one shared backlog.

    Runs once, or with `--svg` for every point of a chart.
    """
    parser = argparse.ArgumentParser(
        description="Measure how fast simulated agents in eight regions finish one region's tasks."
    )
    parser.add_argument(
        "--svg", type=Path, help="run a fixed series of sizes instead, and chart it in this file"
    )
    parser.add_argument("--nodes", type=int, default=REGIONS, help="number of simulated machines")
    parser.add_argument("--agents", type=int, default=AGENTS, help="agents per node")
    parser.add_argument("--tasks", type=int, default=1_000, help="number of tasks")
    parser.add_argument("--work", type=float, default=30.0, help="seconds per task")
    parser.add_argument("--log", type=Path, help="write progress to this file")
    args = parser.parse_args()
    gc.set_threshold(*COLLECT_AFTER)
    if args.svg is not None:
        _draw(series(), args.svg)
        return

    def echo(line: str) -> None:
        if args.log is not None:
            with args.log.open("a", encoding="utf-8") as log:
                log.write(f"{line}\n")

    run = share(
        nodes=args.nodes,
        agents=args.agents,
        tasks=args.tasks,
        work_s=args.work,
        echo=echo,
    )
    echo("each task was done once, and all hosts have the same state")
    print(run)


if __name__ == "__main__":
    main()
