"""
Named scenarios: simulation presets that answer common questions about a mesh.

Most have a few faults at fixed times, which keeps their charts readable. `everything` draws all
kinds of faults from the seed, and `hunt`, which searches for bugs, also draws the load.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Final

from attrs import evolve, field, frozen

from simulations.byzantine import HOSTS_PER_ATTACKER
from simulations.faults import FAULTS
from simulations.overlay import DRAWN, HUB
from simulations.run import Plan
from simulations.strike import SECOND_US, Strike
from simulations.workload import Load

Strikes = tuple[Strike, ...]


@frozen
class Scenario:
    """
    A named preset for a simulation run: its size, faults and workload.

    Attributes:
        about: A one-line description for the help.
        strikes: Builds a fixed schedule of faults from the number of hosts and minutes; None for
            random faults.
        faults: The fault kinds to draw from, unless the schedule is fixed.
        paces: Write rate multipliers, of which the seed draws one uniformly.
        bursts: Likewise, the number of simultaneous write requests.
        grants_s: Likewise, the lifetime of the grants of members that attempt forbidden writes.
    """

    about: str
    nodes: int = 15
    minutes: float = 10.0
    strikes: Callable[[int, float], Strikes] | None = None
    faults: tuple[str, ...] = ()
    latency: str = "lan"
    regions: tuple[str, ...] = ("",)
    load: Load = field(factory=Load)
    overlay: str = "full"
    paces: tuple[float, ...] = (1.0,)
    bursts: tuple[int, ...] = (1,)
    grants_s: tuple[float | None, ...] = (None,)


def _span(minutes: float, begin: float, end: float) -> tuple[int, int]:
    """Return the start and duration, in µs, of the part of a run between two fractions of it."""
    duration_us = minutes * 60 * SECOND_US
    return round(duration_us * begin), round(duration_us * (end - begin))


def _first(hosts: int, share: float) -> tuple[int, ...]:
    return tuple(range(max(1, round(hosts * share))))


def _one_long_fault(kind: str, share: float, *, amount: int = 0) -> Callable[[int, float], Strikes]:
    """Return a schedule builder for one long, mid-run fault on the first *share* of the hosts."""

    def strikes(hosts: int, minutes: float) -> Strikes:
        at_us, for_us = _span(minutes, 0.2, 0.7)
        return (Strike(at_us, for_us, kind, _first(hosts, share), amount),)

    return strikes


def _storm(hosts: int, minutes: float) -> Strikes:
    """Schedule faults that repeatedly kill and restart a different third of the hosts."""
    strikes: list[Strike] = []
    for wave in range(6):
        at_us, for_us = _span(minutes, 0.1 + 0.1 * wave, 0.15 + 0.1 * wave)
        strikes += [Strike(at_us, for_us, "kill", (n,)) for n in range(wave % 3, hosts, 3)]
    return tuple(strikes)


def _flapping(hosts: int, minutes: float) -> Strikes:
    """Schedule a flapping link between two regions, four drifting clocks and two crashes."""
    at_us, for_us = _span(minutes, 0.1, 0.8)
    # Use all hosts: cutting one pair would go unnoticed, since both have other peers.
    strikes = [Strike(at_us, for_us, "flapping", tuple(range(hosts)), 5_000)]
    drifts = (50_000, -50_000, 1_000, -1_000)
    for number, ppm in zip(range(2, hosts), drifts, strict=False):
        strikes.append(Strike(at_us, for_us, "drift", (number,), ppm))
    for number, share in ((hosts - 1, 0.3), (hosts - 2, 0.5)):
        crash_us, down_us = _span(minutes, share, share + 0.1)
        strikes.append(Strike(crash_us, down_us, "power_loss", (number,)))
    return tuple(strikes)


def _slow(_hosts: int, minutes: float) -> Strikes:
    """Schedule a second of delay each way between two hosts, and 5% packet loss everywhere."""
    at_us, for_us = _span(minutes, 0.2, 0.7)
    return (
        Strike(at_us, for_us, "slow_link", (0, 1), SECOND_US),
        Strike(at_us, for_us, "loss", (), 500),
    )


def _clocks(_hosts: int, minutes: float) -> Strikes:
    """Schedule one host's clock to jump an hour ahead and another's an hour back, temporarily."""
    at_us, for_us = _span(minutes, 0.2, 0.6)
    hour_ms = 3_600_000
    return (
        Strike(at_us, for_us, "step", (0,), hour_ms),
        Strike(at_us, for_us, "step", (1,), -hour_ms),
    )


def _coming_and_going(hosts: int, minutes: float) -> Strikes:
    """Schedule three waves in which a different two thirds of the hosts shut down and return."""
    strikes = []
    for wave in range(3):
        at_us, for_us = _span(minutes, 0.1 + 0.25 * wave, 0.25 + 0.25 * wave)
        targets = tuple(n for n in range(hosts) if n % 3 != wave)
        strikes.append(Strike(at_us, for_us, "churn", targets))
    return tuple(strikes)


#: The attacks of four Byzantine hosts. Withholding gets a host of its own, because peers soon drop
#: its links and would never see its other attacks.
_ATTACK_GROUPS: Final = (
    ("withholds",),
    ("lies", "replays", "forges", "garbage"),
    ("forks_data", "forks_authority"),
    ("floods", "future"),
)


def _attacks(hosts: int, minutes: float) -> Strikes:
    """Schedule every kind of Byzantine attack, spread over up to four hosts (at most a third)."""
    at_us, for_us = _span(minutes, 0.15, 0.75)
    count = max(1, min(len(_ATTACK_GROUPS), hosts // HOSTS_PER_ATTACKER))
    return tuple(
        Strike(at_us, for_us, kind, (1 + n % count,))
        for n, kinds in enumerate(_ATTACK_GROUPS)
        for kind in kinds
        if hosts > 1
    )


def _double(hosts: int, minutes: float) -> Strikes:
    at_us, for_us = _span(minutes, 0.2, 0.7)
    return (Strike(at_us, for_us, "double", (hosts - 1,)),)


def _long_absence(hosts: int, minutes: float) -> Strikes:
    at_us, for_us = _span(minutes, 0.05, 0.95)
    return (Strike(at_us, for_us, "isolated", (hosts - 1,)),)


def _no_faults(_hosts: int, _minutes: float) -> Strikes:
    return ()


def _deaths(hosts: int, minutes: float) -> Strikes:
    """Schedule long power losses for a third of the hosts, while their agents hold tasks."""
    strikes = []
    for number in range(max(1, hosts // 3)):
        at_us, for_us = _span(minutes, 0.15 + 0.1 * number, 0.9)
        strikes.append(Strike(at_us, for_us, "power_loss", (number,)))
    return tuple(strikes)


def _zombies(hosts: int, minutes: float) -> Strikes:
    """Schedule pauses of node processes, long enough for others to take over their tasks."""
    strikes = []
    for number in range(max(1, hosts // 3)):
        begin = 0.1 + 0.2 * (number % 3)
        at_us, for_us = _span(minutes, begin, begin + 0.3)
        strikes.append(Strike(at_us, for_us, "pause", (number,)))
    return tuple(strikes)


def _final_split(hosts: int, minutes: float) -> Strikes:
    """Schedule a partition that lasts until the workload ends, so that healing is measured."""
    return (Strike(*_span(minutes, 0.4, 1.0), "halves", _first(hosts, 0.5)),)


def _repeated_splits(hosts: int, minutes: float) -> Strikes:
    """Schedule three partitions of the hosts into halves, each longer than the last."""
    side = _first(hosts, 0.5)
    spans = ((0.1, 0.15), (0.25, 0.35), (0.45, 0.9))
    return tuple(Strike(*_span(minutes, *span), "halves", side) for span in spans)


#: Two agents per host. Each host starts with one task and creates another every three minutes.
_AGENTS: Final = Load(
    1 / 180, 0.05, {"create": 1}, {"append": 1}, intruders=0, agents=2, work_s=60.0
)

#: Three regions with two machines and a hundred agents each, and tasks in two of them.
_HELPING: Final = Load(
    0.0,
    0.0,
    intruders=0,
    regional_agents=50,
    tasks=(("us-east", 150), ("us-west", 100)),
    work_s=120.0,
)
_three_regions: Final = partial(
    Scenario,
    nodes=6,
    minutes=6.0,
    strikes=_no_faults,
    latency="wan",
    regions=("us-east", "us-west", "eu"),
)

SCENARIOS: Final[dict[str, Scenario]] = {
    "everything": Scenario(
        "random faults, drawn from half of all fault kinds",
        faults=tuple(FAULTS),
        overlay=DRAWN,
    ),
    # A busy mesh hides the bugs of an idle one, which has buffered writes and short logs. A busy
    # run takes five times the CPU and has found no more bugs, so each pace gets about the same CPU
    # time instead of the same number of runs.
    "hunt": Scenario(
        "like `everything`, but the write load is random too",
        faults=tuple(FAULTS),
        overlay=DRAWN,
        paces=(1.0, *[0.3] * 4, *[0.1] * 5),
        bursts=(1, 1, 8),
        grants_s=(None, 60.0),
    ),
    "wide": Scenario(
        "random faults in a mesh too large to connect every pair",
        nodes=22,
        minutes=1.0,
        faults=tuple(FAULTS),
        overlay="sparse",
        # Agents bring heartbeats, from which hosts learn the size of the mesh.
        load=Load(0.05, 0.02, agents=1),
    ),
    "hub": Scenario(
        "random faults among 20 hosts that can dial only one hub",
        nodes=21,
        minutes=1.0,
        faults=tuple(FAULTS),
        overlay=HUB,
        load=Load(0.05, 0.02, agents=1),
    ),
    "pruning": Scenario(
        "the mesh is pruned repeatedly while members come and go",
        nodes=4,
        minutes=1.0,
        faults=(
            *("drift", "step", "freeze"),
            *("halves", "isolated", "bridge", "one_way", "slow_link", "reset"),
            *("disk_full", "slow_disk", "torn_commit", "snapshot", "snapshot_damage"),
            *("pause", "kill", "power_loss"),
        ),
        load=Load(0.0, 0.0, intruders=0, prune_every_s=11.0),
    ),
    "calm": Scenario("no faults; measures the cost of the workload alone", strikes=_no_faults),
    "partition": Scenario(
        "four hosts with agents are split in two; answers in seconds",
        nodes=4,
        minutes=6.0,
        strikes=_final_split,
        latency="wan",
        regions=("eu", "us-east"),
        load=_AGENTS,
    ),
    "split_brain": Scenario(
        "the mesh is partitioned into two halves", strikes=_one_long_fault("halves", 0.5)
    ),
    "flapping_link": Scenario(
        "two regions' link flaps, 4 clocks drift, 2 machines crash",
        strikes=_flapping,
        latency="wan",
        regions=("eu", "us-west"),
    ),
    "slow_link": Scenario(
        "one connection has 1 s of latency; 5% of packets are lost", strikes=_slow
    ),
    "clock_jump": Scenario("one host's clock jumps an hour ahead, another's back", strikes=_clocks),
    "coming_and_going": Scenario(
        "two thirds of the hosts repeatedly leave and return", strikes=_coming_and_going
    ),
    "region_loss": _three_regions(
        "the region that has all the tasks loses its network",
        minutes=10.0,
        strikes=_one_long_fault("region_loss", 1 / 3),
        load=Load(
            0.0, 0.0, intruders=0, regional_agents=10, tasks=(("us-east", 120),), work_s=60.0
        ),
    ),
    "steal_race": _three_regions(
        "agents in 3 regions compete for one region's tasks",
        minutes=4.0,
        load=Load(
            0.0,
            0.0,
            intruders=0,
            regional_agents=20,
            tasks=(("us-east", 240),),
            work_s=30.0,
            reports=True,
        ),
    ),
    "thousand": Scenario(
        "a thousand replicas, partitioned for half of the run",
        nodes=1_000,
        minutes=2.0,
        strikes=_one_long_fault("halves", 0.5),
        # On average, one task per host during the run.
        load=Load(1 / 120, 0.0, {"create": 1}, {}),
    ),
    "crash_storm": Scenario("a third of the hosts is killed repeatedly", strikes=_storm),
    "long_offline": Scenario("one host works offline for most of the run", strikes=_long_absence),
    "byzantine": Scenario(
        "four members are malicious, most in several ways at once",
        nodes=12,
        minutes=3.0,
        strikes=_attacks,
    ),
    "double_identity": Scenario(
        "one node's data and key are copied and run on two machines", strikes=_double
    ),
    "claim_race": Scenario(
        "agents of two regions claim the same few tasks",
        nodes=10,
        minutes=5.0,
        strikes=_no_faults,
        latency="wan",
        regions=("eu", "us-west"),
        load=_AGENTS,
    ),
    "eu_helps": _three_regions(
        "an idle region (EU) runs tasks for a busy one (US-East)",
        load=_HELPING,
    ),
    "eu_stays_home": _three_regions(
        "like `eu_helps`, but each region runs only its own tasks",
        load=evolve(_HELPING, stays_home=True),
    ),
    "borrowed_rights": _three_regions(
        "idle regions get temporary grants to run another's tasks",
        load=evolve(
            _HELPING,
            regional_agents=5,
            tasks=(("us-east", 60), ("us-west", 30)),
            work_s=60.0,
            is_confined=True,
        ),
    ),
    "dead_agent": Scenario(
        "machines die while their agents hold tasks",
        nodes=6,
        minutes=8.0,
        strikes=_deaths,
        load=_AGENTS,
    ),
    "zombie_returns": Scenario(
        "agents are paused, lose their claims, and resume",
        nodes=6,
        minutes=8.0,
        strikes=_zombies,
        load=_AGENTS,
    ),
    "partition_during_claim": Scenario(
        "both sides of a partition claim the same tasks",
        nodes=6,
        minutes=12.0,
        strikes=_repeated_splits,
        load=_AGENTS,
    ),
}


def plan_of(
    name: str, *, seed: int = 0, nodes: int | None = None, minutes: float | None = None
) -> Plan:
    """
    Return the run parameters of the scenario *name*, using its defaults for omitted arguments.

    Raises:
        KeyError: The scenario does not exist.
    """
    scenario = SCENARIOS[name]
    count = scenario.nodes if nodes is None else nodes
    duration_minutes = scenario.minutes if minutes is None else minutes
    # Separate generators, as for the schedule of faults.
    pace = Random(seed ^ 0x9ACE).choice(scenario.paces)
    burst = Random(seed ^ 0xB0057ED).choice(scenario.bursts)
    grant_s = Random(seed ^ 0x1EA5E).choice(scenario.grants_s)
    plan = Plan(
        scenario=name,
        seed=seed,
        nodes=count,
        minutes=duration_minutes,
        faults=scenario.faults,
        latency=scenario.latency,
        regions=scenario.regions,
        load=evolve(scenario.load.scaled(pace).in_bursts(burst), grant_s=grant_s),
        overlay=scenario.overlay,
    )
    return (
        plan
        if scenario.strikes is None
        else evolve(plan, strikes=scenario.strikes(count, duration_minutes))
    )
