"""
One simulation run: its hosts, workload and faults, in two phases.

The first phase tests safety under faults, with checkers watching every step. In the second, all
faults are healed, the mesh must converge within a time limit, and the checkers compare all hosts
once they are idle. The result is a plain value that depends only on the code and the `Plan`.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, Final

from attrs import define, evolve, field, frozen

from crdt.hlc import milliseconds
from mesh.core.limits import BEAT_MS, SKEW_MS_MAX
from simulations.checkers import CHECKERS
from simulations.checkers.bounds import Bounds
from simulations.checkers.settled_links import SettledLinks
from simulations.clock import WALL_MS_START
from simulations.coverage import Coverage
from simulations.faults import FAULTS, GROUPS, kinds
from simulations.latency import MODELS
from simulations.overlay import CHOSEN, HUB, edges_of
from simulations.pruning.pruners import Pruners
from simulations.regional_work import WorkSharingLoad
from simulations.strike import SECOND_US, Strike, draw_schedule
from simulations.strike_syntax import StrikeContext, parse_strikes
from simulations.task_outcomes import task_outcomes
from simulations.watch import Violation
from simulations.workload import Load, Workload
from simulations.world import ALL_PAIRS_MAX, Livelock, World

if TYPE_CHECKING:
    from simulations.watch import Watcher

#: The time before the first fault, in which all members connect and converge.
SETTLE_S: Final = 10.0
#: The time after healing in which all hosts must converge and know it. It allows a redial (5 s plus
#: a quarter), one comparison (6.25 s), and a repair or two after `REPAIR_BACKOFF_MS_MAX`.
CONVERGE_S: Final = 120.0
#: Buffered writes enter the log within this time after the last one; see `FLUSH_INTERVAL_MS`.
FLUSH_S: Final = 12.0
#: How far in the future a timestamp may be after healing; the run waits for it. This is twice the
#: sum of two clock steps of `simulations.faults.clocks.STEP_MS`.
AHEAD_S_MAX: Final = 12 * 3600.0
#: How much of that wait is simulated message by message; the rest is skipped.
AWAKE_S_MAX: Final = 120.0
_TITLE_KINDS_MAX: Final = 4
#: The interval between comparisons. Entries in flight at that moment count as divergence.
INTERVAL_S: Final = 1


@define(eq=False)
class Divergence:
    """Measures how long the running honest hosts store different entries."""

    world: World
    #: The total and the longest continuous divergence, in virtual seconds.
    total_s: int = 0
    longest_s: int = 0
    began_s: float | None = None
    ended_s: float | None = None
    _current_s: int = 0

    def begin(self) -> None:
        """Compare the hosts' logs once per second, until `end`."""
        self.began_s = self.world.now_s
        self._schedule()

    def end(self) -> None:
        """Stop comparing, and record the time."""
        self.ended_s = self.world.now_s

    def _schedule(self) -> None:
        self.world.after(INTERVAL_S * SECOND_US, self._sample)

    def _sample(self) -> None:
        if self.ended_s is not None:
            return
        # Log hashes are cheaper than state hashes, and the `agreement` checker ties the two.
        up = (host.running.replica.port for host in self.world.honest if host.is_up)
        if len({port.roots() for port in up}) > 1:
            self._current_s += INTERVAL_S
            self.total_s += INTERVAL_S
            self.longest_s = max(self.longest_s, self._current_s)
        else:
            self._current_s = 0
        self._schedule()


@frozen
class Plan:
    """The parameters of a simulation run: everything that it depends on, apart from the code."""

    scenario: str = "default"
    seed: int = 0
    nodes: int = 15
    minutes: float = 10.0
    #: The fault kinds or groups to draw from. A run enables a random subset, unless `all_kinds` is
    #: set.
    faults: tuple[str, ...] = tuple(GROUPS)
    all_kinds: bool = False
    #: A fixed schedule of faults instead of a random one.
    strikes: tuple[Strike, ...] | None = None
    #: Faults as text, which replace all others; see `simulations.strike_syntax`.
    strike_specs: tuple[str, ...] = ()
    #: The indexes of the strikes to keep; used to minimize a failure.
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
    """The outcome and statistics of a simulation run. Times are in simulated seconds."""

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
    #: When the load and faults began, and when the faults were healed. The times of strikes are
    #: relative to the first.
    began_s: float | None = None
    healed_s: float | None = None
    #: The total and the longest continuous time for which hosts differed under faults.
    apart_s: int = 0
    apart_longest_s: int = 0
    #: How often each checker ran after each kind of fault; see `simulations.coverage`.
    checks: dict[str, int] = field(factory=dict)
    #: The highest value seen for each limit; see `simulations.checkers.bounds`.
    marks: dict[str, int] = field(factory=dict)
    #: Tasks done by agent and task region, such as `eu for us-east`, and the total time.
    worked: dict[str, int] = field(factory=dict)
    makespan_s: float | None = None
    #: The total time without help between regions.
    at_home_s: float | None = None
    #: Starts of tasks that had already been started, and claims lost to a race.
    begun_again: int = 0
    #: The greatest number of starts of any one task.
    begun_most: int = 0
    lost_claims: int = 0
    #: Completed tasks, duplicates and takeovers by region; see `simulations.task_outcomes`.
    tasks: dict[str, dict[str, int]] = field(factory=dict)
    #: The part of `converged_after_s` that was skipped while waiting for future timestamps.
    skipped_s: float = 0.0

    @property
    def title(self) -> str:
        """The scenario, and the kinds of fault that took effect, the most frequent first."""
        kinds_ = sorted(self.faults, key=lambda kind: -self.faults[kind])
        named = ", ".join(kinds_[:_TITLE_KINDS_MAX])
        if len(kinds_) > _TITLE_KINDS_MAX:
            named += f" and {len(kinds_) - _TITLE_KINDS_MAX} more"
        if not named:
            return self.scenario if self.scenario == "calm" else f"{self.scenario} (no faults)"
        return named if self.scenario == "calm" else f"{self.scenario} ({named})"


@frozen
class Recovery:
    """The time from healing until all hosts had one state, of which *skipped_s* was skipped."""

    took_s: float
    skipped_s: float = 0.0


def strikes_of(plan: Plan) -> tuple[Strike, ...]:
    """
    Return the plan's strikes, ignoring `plan.only`.

    Raises:
        ValueError: A text in `plan.strike_specs` is invalid.
    """
    if plan.strike_specs:
        context = StrikeContext(plan.seed, plan.nodes, plan.regions, plan.minutes)
        return parse_strikes(plan.strike_specs, context)
    if plan.strikes is not None:
        return plan.strikes
    # A separate generator, so that the run's draws do not depend on the number of faults.
    random = Random(plan.seed ^ 0x57121CE)
    named = kinds(plan.faults)
    chosen = [name for name in named if plan.all_kinds or random.random() < 0.5]
    pairs = [(name, FAULTS[name]) for name in chosen or named[:1]]
    return draw_schedule(random, pairs, hosts=plan.nodes, for_s=plan.minutes * 60)


def attempt(plan: Plan, *, watchers: Sequence[Callable[[World], Watcher]] = ()) -> Result:
    """
    Run a simulation, reporting an unexpected exception as a violation instead of raising it.

    A crash is then printed with its reproduction command and minimized, and does not stop other
    runs. If the workload lets idle agents run other regions' tasks, the run is repeated with that
    turned off, to compare the completion times.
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
    Run one simulation: inject faults under load, remove them, and check for convergence.

    Args:
        plan: The parameters of the run.
        watchers: Factories for additional watchers, such as those that collect a report's data.
        raises: Whether an unexpected exception propagates instead of becoming a violation.
    """
    world = World(plan.seed, latency=MODELS[plan.latency], signatures=plan.signatures)
    world.beat_ms = _beat_ms(plan)
    checkers = [make(world) for make in CHECKERS.values()]
    if plan.overlay == HUB:
        checkers.append(SettledLinks(world))
    coverage = Coverage(checkers)
    for watcher in (*checkers, coverage, *(make(world) for make in watchers)):
        world.watch.add(watcher)
    strikes = strikes_of(plan)
    chosen = range(len(strikes)) if plan.only is None else plan.only
    divergence = Divergence(world)
    violations: list[str] = []
    recovery = None
    try:
        _settle(world, plan)
        divergence.begin()
        _run_with_faults(world, plan, [strikes[at] for at in chosen])
        divergence.end()
        recovery = recover(world)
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
        converged_after_s=recovery.took_s if recovery else None,
        skipped_s=recovery.skipped_s if recovery else 0.0,
        tasks=task_outcomes(world) if recovery and _has_agents(plan) else {},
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


def _beat_ms(plan: Plan) -> int:
    if _has_agents(plan) or plan.overlay == HUB:
        return BEAT_MS
    # The claims of `pruning` have no lease, but the checkers of tasks run only with heartbeats.
    return 10 * BEAT_MS if plan.load.prune_every_s else 0


def _has_agents(plan: Plan) -> bool:
    return bool(plan.load.agents or plan.load.regional_agents)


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
    """Create the hosts, and let them connect before the workload and faults begin."""
    edges = edges_of(plan.overlay, plan.nodes, plan.seed)
    is_open = plan.overlay in {CHOSEN, HUB} or None
    if plan.overlay == HUB:
        world.network.conditions.private = frozenset(range(1, plan.nodes))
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
    workload = Workload(world, plan.load.scaled(plan.pace))
    workload.start()
    end_us = begin_us + round(plan.minutes * 60 * SECOND_US)
    for strike in strikes:
        fault = FAULTS[strike.kind]
        world.at(begin_us + strike.at_us, fault.begin, world, strike)
        if strike.for_us:
            world.at(min(begin_us + strike.at_us + strike.for_us, end_us), fault.end, world, strike)
    world.run(until_s=end_us / SECOND_US)
    workload.stop()


def recover(world: World) -> Recovery:
    """
    Remove all injected faults, and require that the hosts converge and stay converged.

    Hosts with equal logs still differ while an entry is parked, so that time counts too.

    Raises:
        Violation: The hosts did not converge, or a checker's final check failed.
    """
    world.heal()
    healed_s = world.now_s
    if not world.run_until(lambda: is_settled(world), within_s=CONVERGE_S):
        raise Violation(
            "convergence",
            "all",
            f"the hosts had not converged {CONVERGE_S:g} s after the faults ended",
        )
    equal_s = _run_noting_parked(world, FLUSH_S, world.now_s)
    ahead_s = _ahead_s(world)
    if ahead_s > AHEAD_S_MAX:
        raise Violation(
            "convergence",
            "all",
            f"log timestamps are {ahead_s:.0f} s in the future, too far to wait for",
        )
    equal_s = _run_noting_parked(world, min(ahead_s, AWAKE_S_MAX), equal_s)
    is_parked = _has_parked(world)
    skipped_s = max(0.0, ahead_s - AWAKE_S_MAX)
    world.sleep(skipped_s)
    if is_parked and world.beat_ms > BEAT_MS:
        # A claim that a woken entry beats is released one batch later, and here batches are rare.
        world.run(until_s=world.now_s + 2 * world.beat_ms / 1000)
    if not world.run_until(
        lambda: is_settled(world) and not _has_parked(world), within_s=CONVERGE_S
    ):
        raise Violation(
            "convergence", "all", "the hosts did not converge after flushing their buffered writes"
        )
    world.watch.quiesced()
    if is_parked:
        return Recovery(world.now_s + skipped_s - healed_s, skipped_s)
    return Recovery(equal_s - healed_s)


def _run_noting_parked(world: World, for_s: float, equal_s: float) -> float:
    """Simulate *for_s*; return when the last parked entry was applied, or else *equal_s*."""
    end_s = world.now_s + for_s
    while world.now_s < end_s - 1e-6:
        was_parked = _has_parked(world)
        world.run(until_s=min(end_s, world.now_s + 0.5))
        equal_s = world.now_s if was_parked else equal_s
    return equal_s


def _require_fault_effect(world: World, strikes: int) -> None:
    """Fail a run in which faults were scheduled but none took effect, since it tested nothing."""
    if strikes and not world.watch.faults:
        raise Violation("coverage", "all", f"no scheduled fault took effect ({strikes} scheduled)")


def is_settled(world: World) -> bool:
    """
    Whether the simulation has converged: all honest hosts are up and store the same entries.

    They must also report their honest peers as in sync, and accept writes again after any data
    loss.
    """
    honest = world.honest
    if not all(host.is_up for host in honest):
        return False
    if _is_pruning(world):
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
    return not _has_blocked_writer(world)


def _is_pruning(world: World) -> bool:
    """Whether an honest host has yet to finish a rewrite, follow an order or write its stubs."""
    if any(isinstance(it, Pruners) and not it.is_idle for it in world.watch.watchers):
        return True
    engines = (host.running for host in world.honest)
    return any(it.machines.prunings.attempt() or it.replica.stubs for it in engines)


def _has_blocked_writer(world: World) -> bool:
    """
    Whether some host still refuses writes after losing part of its own log.

    Such a host could reuse a sequence number, so it waits until every peer has reported how much of
    that log it stores; `Doctor` ends the wait for peers that it never connects to. Always returns
    False if some host is dishonest, or if there are more than `ALL_PAIRS_MAX` hosts.
    """
    hosts = world.hosts
    if len(hosts) > ALL_PAIRS_MAX or len(world.honest) < len(hosts):
        return False
    return any(host.running.replica.writer.blocked for host in hosts)


def _ahead_s(world: World) -> float:
    """Return the seconds until no honest host's entries are too far in the future to apply."""
    wall_ms = WALL_MS_START + world.now_us // 1000
    last = max(milliseconds(host.running.replica.entry_store.clock.last) for host in world.honest)
    return max(0, last - SKEW_MS_MAX - wall_ms) / 1000


def _has_parked(world: World) -> bool:
    """Whether some host has parked an honest host's entry."""
    keys = {host.signer.public for host in world.honest}
    tables = [host.running.replica.table for host in world.honest]
    return any(table.authors[n] in keys for table in tables for n in table.parked)
