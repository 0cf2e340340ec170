"""
One run: a world, its workload and its faults, in two phases.

The first phase tests safety under faults, with checkers watching every step. In the second, all
faults are healed, the mesh must converge within a time limit, and the checkers compare all hosts at
rest. The result is a plain value that depends only on the code and the plan.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, Final

from attrs import evolve, field, frozen

from crdt.hlc import milliseconds
from mesh.core.limits import BEAT_MS, SKEW_MS_MAX
from simulations.checkers import CHECKERS
from simulations.checkers.bounds import Bounds
from simulations.clock import WALL_MS_START
from simulations.coverage import Coverage
from simulations.divergence import Divergence
from simulations.faults import FAULTS, GROUPS, kinds
from simulations.latency import MODELS
from simulations.overlay import CHOSEN, edges_of
from simulations.regional_work import WorkSharingLoad
from simulations.strike import Strike, draw_schedule
from simulations.strike_syntax import StrikeContext, parse_strikes
from simulations.watch import Violation
from simulations.workload import Load, Workload
from simulations.world import ALL_PAIRS_MAX, SECOND_US, Livelock, World

if TYPE_CHECKING:
    from simulations.watch import Watcher

#: The time before the first fault, in which all members connect and converge.
SETTLE_S: Final = 10.0
#: The time after healing in which all hosts must converge and know it. It allows a redial (5 s plus
#: a quarter), one comparison (6.25 s), and a repair or two after `REPAIR_BACKOFF_MS_MAX`.
CONVERGE_S: Final = 120.0
#: LOCAL writes are sealed within this time after the last one; see `FLUSH_INTERVAL_MS`.
SEAL_S: Final = 12.0
#: How far in the future a timestamp may be after healing; the run waits for it. This is twice the
#: sum of two clock steps of `simulations.faults.clocks.STEP_MS`.
AHEAD_S_MAX: Final = 12 * 3600.0
#: How much of that wait is simulated message by message; the rest is skipped.
AWAKE_S_MAX: Final = 120.0


@frozen
class Plan:
    """The parameters of a run: everything that it depends on, apart from the code."""

    scenario: str = "default"
    seed: int = 0
    nodes: int = 15
    minutes: float = 10.0
    #: The fault kinds or groups to draw from. A run enables a random subset, unless `all_kinds` is
    #: set.
    faults: tuple[str, ...] = tuple(GROUPS)
    all_kinds: bool = False
    #: Fixed strikes instead of random ones.
    strikes: tuple[Strike, ...] | None = None
    #: Strikes as text, which replace all others; see `simulations.strike_syntax`.
    strike_specs: tuple[str, ...] = ()
    #: The indexes of the strikes to keep; used to shrink a failure.
    only: tuple[int, ...] | None = None
    latency: str = "lan"
    regions: tuple[str, ...] = ("",)
    load: Load = field(factory=Load)
    #: A multiplier for the load.
    pace: float = 1.0
    signatures: str = "stand-in"
    #: The name of the topology.
    overlay: str = "full"


@frozen
class Result:
    """The outcome of a run. Times are in virtual seconds."""

    scenario: str
    seed: int
    trace_hash: str
    violations: tuple[str, ...]
    converged_after_s: float | None
    messages: int
    bytes: int
    faults: dict[str, int]
    inputs: int
    entries: int
    virtual_s: float
    strikes: int
    #: When the load and faults began, and when they were healed. Strike times are relative to the
    #: first.
    began_s: float | None = None
    healed_s: float | None = None
    #: The total and the longest continuous time for which hosts differed under faults.
    apart_s: int = 0
    apart_longest_s: int = 0
    #: How often each kind of fault has met each checker; see `simulations.coverage`.
    checks: dict[str, int] = field(factory=dict)
    #: The highest value seen for each limit; see `simulations.checkers.bounds`.
    marks: dict[str, int] = field(factory=dict)
    #: Tasks done by agent and task region, such as `eu for us-east`, and the total time.
    worked: dict[str, int] = field(factory=dict)
    makespan_s: float | None = None
    #: The total time without help between regions.
    at_home_s: float | None = None
    #: Tasks that were started more than once, and claims lost to a race.
    begun_again: int = 0
    #: The greatest number of starts of any one task.
    begun_most: int = 0
    lost_claims: int = 0


def strikes_of(plan: Plan) -> tuple[Strike, ...]:
    """
    Return the plan's schedule of faults (strikes), ignoring `only`.

    Raises:
        ValueError: A text in `strike_specs` is invalid.
    """
    if plan.strike_specs:
        scene = StrikeContext(plan.seed, plan.nodes, plan.regions, plan.minutes)
        return parse_strikes(plan.strike_specs, scene)
    if plan.strikes is not None:
        return plan.strikes
    # A separate generator, so that the run's draws do not depend on the number of strikes.
    random = Random(plan.seed ^ 0x57121CE)
    named = kinds(plan.faults)
    chosen = [name for name in named if plan.all_kinds or random.random() < 0.5]
    pairs = [(name, FAULTS[name]) for name in chosen or named[:1]]
    return draw_schedule(random, pairs, hosts=plan.nodes, for_s=plan.minutes * 60)


def attempt(plan: Plan, *, watchers: Sequence[Callable[[World], Watcher]] = ()) -> Result:
    """
    Like `simulate`, but report an unexpected exception as a violation.

    A crash is then printed with its reproduction command and shrunk, and does not stop other runs.
    A plan in which regions help each other is run again without help, for comparison.
    """
    result = simulate(plan, watchers=watchers, raises=False)
    if not plan.load.regional_agents or plan.load.stays_home or result.violations:
        return result
    at_home = simulate(evolve(plan, load=evolve(plan.load, stays_home=True)), raises=False)
    return evolve(result, at_home_s=at_home.makespan_s)


def simulate(
    plan: Plan, *, watchers: Sequence[Callable[[World], Watcher]] = (), raises: bool = True
) -> Result:
    """
    Run a plan.

    Args:
        plan: The plan.
        watchers: Factories for additional watchers, such as a report's meters.
        raises: Whether an unexpected exception propagates instead of becoming a violation.
    """
    world = World(plan.seed, latency=MODELS[plan.latency], signatures=plan.signatures)
    if plan.load.agents or plan.load.regional_agents:
        world.beat_ms = BEAT_MS
    checkers = [make(world) for make in CHECKERS.values()]
    coverage = Coverage(checkers)
    for watcher in (*checkers, coverage, *(make(world) for make in watchers)):
        world.watch.add(watcher)
    strikes = strikes_of(plan)
    chosen = range(len(strikes)) if plan.only is None else plan.only
    divergence = Divergence(world)
    violations: list[str] = []
    converged: float | None = None
    try:
        _settle(world, plan)
        divergence.begin()
        _run_with_faults(world, plan, [strikes[at] for at in chosen])
        divergence.end()
        converged = recover(world)
        _require_fault_effect(world, len(chosen))
    except (Violation, Livelock) as error:
        violations.append(str(error))
    except Exception as error:
        if raises:
            error.add_note(f"in {plan.scenario}, seed {plan.seed}, {plan.nodes} hosts")
            raise
        violations.append(_crash(error))
    return Result(
        scenario=plan.scenario,
        seed=plan.seed,
        trace_hash=world.trace.hexdigest(),
        violations=tuple(violations),
        converged_after_s=converged,
        messages=world.network.messages,
        bytes=world.network.octets,
        faults=dict(sorted(world.watch.faults.items())),
        inputs=world.trace.inputs,
        entries=max((h.disk.store.last_n() for h in world.hosts), default=0),
        virtual_s=world.now_s,
        strikes=len(chosen),
        began_s=divergence.began_s,
        healed_s=divergence.ended_s,
        apart_s=divergence.total_s,
        apart_longest_s=divergence.longest_s,
        checks=coverage.tally(),
        marks=next(dict(checker.high_water) for checker in checkers if isinstance(checker, Bounds)),
        **_work_metrics(world),
    )


def _work_metrics(world: World) -> dict[str, Any]:
    found = next(
        (watcher for watcher in world.watch.watchers if isinstance(watcher, WorkSharingLoad)), None
    )
    if found is None:
        return {}
    return {
        "worked": {f"{at} for {where}": n for (at, where), n in sorted(found.done.items())},
        "makespan_s": found.makespan_s,
        "begun_again": found.starts.restarts,
        "begun_most": max(found.starts.count.values(), default=0),
        "lost_claims": found.lost.count,
    }


def _crash(error: Exception) -> str:
    last = traceback.extract_tb(error.__traceback__)[-1]
    where = f"{Path(last.filename).name}:{last.lineno}"
    return f"crash: {type(error).__name__} at {where}: {error}"


def _settle(world: World, plan: Plan) -> None:
    """Wait until all members have joined and connected, before the first phase."""
    edges = edges_of(plan.overlay, plan.nodes, plan.seed)
    is_open = plan.overlay == CHOSEN or None
    world.spawn(
        plan.nodes,
        regions=plan.regions,
        edges=edges,
        is_open=is_open,
        is_confined=plan.load.is_confined,
    )
    world.run(until_s=world.now_s + SETTLE_S)


def _run_with_faults(world: World, plan: Plan, strikes: Sequence[Strike]) -> None:
    """Run the first phase: load and faults."""
    begin_us = world.now_us
    workload = Workload(world, plan.load.at(plan.pace))
    workload.start()
    end_us = begin_us + round(plan.minutes * 60 * SECOND_US)
    for strike in strikes:
        fault = FAULTS[strike.kind]
        world.at(begin_us + strike.at_us, fault.begin, world, strike)
        if strike.for_us:
            world.at(min(begin_us + strike.at_us + strike.for_us, end_us), fault.end, world, strike)
    world.run(until_s=end_us / SECOND_US)
    workload.stop()


def recover(world: World) -> float:
    """
    Run the second phase: heal, and require that all hosts converge and stay converged.

    Returns:
        The time to converge, in virtual seconds.

    Raises:
        Violation: They did not converge, or a checker failed at rest.
    """
    world.heal()
    healed_s = world.now_s
    if not world.run_until(lambda: is_settled(world), within_s=CONVERGE_S):
        raise Violation("convergence", "all", f"not converged {CONVERGE_S} s after healing")
    took_s = world.now_s - healed_s
    world.run(until_s=world.now_s + SEAL_S)
    ahead_s = _ahead_s(world)
    if ahead_s > AHEAD_S_MAX:
        raise Violation("convergence", "all", f"stamps are {ahead_s:.0f} s in the future")
    world.run(until_s=world.now_s + min(ahead_s, AWAKE_S_MAX))
    world.sleep(max(0.0, ahead_s - AWAKE_S_MAX))
    if not world.run_until(
        lambda: is_settled(world) and not _has_parked(world), within_s=CONVERGE_S
    ):
        raise Violation("convergence", "all", "not converged after the last seal")
    world.watch.quiesced()
    return took_s


def _require_fault_effect(world: World, strikes: int) -> None:
    """Require that some fault took effect, so that a calm run cannot pass as a test."""
    if strikes and not world.watch.faults:
        raise Violation("coverage", "all", f"{strikes} strikes, and none took effect")


def is_settled(world: World) -> bool:
    """Whether all honest hosts are equal, and report their honest peers as in sync."""
    honest = world.honest
    if not all(host.is_up for host in honest):
        return False
    keys = {host.signer.public for host in honest}
    roots = honest[0].running.replica.port.roots()
    for host in honest:
        engine = host.running
        if engine.replica.port.roots() != roots:
            return False
        syncs = [sync for sync in engine.reconcile.status() if sync.peer in keys]
        if not all(sync.in_sync for sync in syncs) or (not syncs and len(honest) > 1):
            return False
    return not _is_stopped(world)


def _is_stopped(world: World) -> bool:
    """
    Whether some host's writer is blocked although it has all it needs to resume.

    A repaired home waits for a report from every host that it meets, so all of those must be
    honest. `Doctor` tells it not to wait for the others.
    """
    hosts = world.hosts
    if len(hosts) > ALL_PAIRS_MAX or len(world.honest) < len(hosts):
        return False
    return any(host.running.replica.writer.blocked for host in hosts)


def _ahead_s(world: World) -> float:
    """Return the time until peers stop deferring any honest host's future-dated entries."""
    wall_ms = WALL_MS_START + world.now_us // 1000
    last = max(milliseconds(host.running.replica.entry_store.clock.last) for host in world.honest)
    return max(0, last - SKEW_MS_MAX - wall_ms) / 1000


def _has_parked(world: World) -> bool:
    """Whether some host has parked (not yet applied) an honest host's future-dated entry."""
    keys = {host.signer.public for host in world.honest}
    tables = [host.running.replica.table for host in world.honest]
    return any(table.authors[n] in keys for table in tables for n in table.parked)
