"""The fault syntax: specified values are kept, and the seed determines the rest."""

from __future__ import annotations

import shlex
from contextlib import suppress
from random import Random

import click
import pytest

from simulations import command
from simulations.faults import FAULTS
from simulations.run import Plan, simulate, strikes_of
from simulations.shrink import command_of
from simulations.strike import SECOND_US, Strike
from simulations.strike_syntax import StrikeContext, max_targets, parse_strikes

HOUR = StrikeContext(seed=7, hosts=6, regions=("eu", "us-west"), minutes=60)


def planned(command_line: str) -> Plan:
    @click.command()
    @command.options
    def parse(**options: object) -> command.Request:
        return command.Request(**options)  # type: ignore[arg-type]

    return command.plans_of(parse.main(shlex.split(command_line), standalone_mode=False))[0]


def test_specified_parts_are_kept() -> None:
    (strike,) = parse_strikes(["flapping (5000) at eu,us-west from 5m for 50m"], HOUR)
    hosts = (0, 2, 4, 1, 3, 5)
    assert strike == Strike(300 * SECOND_US, 3_000 * SECOND_US, "flapping", hosts, 5_000)


@pytest.mark.parametrize("seed", range(3))
def test_an_amount_with_a_unit_equals_the_plain_number(seed: int) -> None:
    random = Random(seed)
    for _ in range(30):
        n, sign = random.randint(1, 9_999), random.choice(["", "-"])
        for kind, text, plain in [
            (random.choice(["loss", "drop", "duplicate", "reorder", "flip"]), f"{n / 100}%", n),
            ("drift", f"{sign}{n / 100} %", f"{sign}{n}00"),
            (random.choice(["slow_link", "heavy_tail", "slow_disk"]), f"{n}ms", f"{n}000"),
            ("slow_link", f"{n / 1000}ms", n),
            (random.choice(["flapping", "restart_loop"]), f"{n / 1000}s", n),
            ("step", f"{sign}{n}m", f"{sign}{n * 60_000}"),
        ]:
            expected = parse_strikes([f"{kind} ({plain})"], HOUR)
            assert parse_strikes([f"{kind} ({text})"], HOUR) == expected


@pytest.mark.parametrize("seed", range(3))
def test_any_amount_is_a_number_or_an_explained_error(seed: int) -> None:
    random, accepted = Random(seed), 0
    pieces = [*"0159.-% ()e²٣", "ms", "us", "µs", "s", "m", "h", "nan", "9" * 11]
    for _ in range(1_000):
        text = "".join(random.choices(pieces, k=random.randint(1, 4)))
        kind = random.choice(["loss", "drift", "slow_link", "step", "flapping", "kill"])
        with suppress(ValueError):
            (strike,) = parse_strikes([f"{kind} ({text})"], HOUR)
            assert type(strike.amount) is int
            accepted += 1
    assert 30 < accepted < 500


def test_omitted_parts_are_drawn_within_the_run() -> None:
    strikes = parse_strikes(["4 drift", "2 power_loss for 10m"], HOUR)
    assert [strike.kind for strike in strikes] == ["drift"] * 4 + ["power_loss"] * 2
    assert len({strike.hosts for strike in strikes[:4]}) == 4
    assert all(0 <= strike.at_us <= HOUR.duration_us - strike.for_us for strike in strikes)
    assert strikes == parse_strikes(["4 drift", "2 power_loss for 10m"], HOUR)
    assert strikes[4:] == parse_strikes(["drift", "2 power_loss for 10m"], HOUR)[1:]


def test_a_single_host_kind_gets_one_strike_per_named_host() -> None:
    assert [s.hosts for s in parse_strikes(["kill at us-west"], HOUR)] == [(1,), (3,), (5,)]
    assert {s.hosts for s in parse_strikes(["2 kill at us-west"], HOUR)} < {(1,), (3,), (5,)}
    assert [s.hosts for s in parse_strikes(["crash_storm at us-west"], HOUR)] == [(1, 3, 5)]


@pytest.mark.full
@pytest.mark.parametrize("kind", FAULTS)
def test_every_kind_can_be_requested(kind: str) -> None:
    width = max_targets(FAULTS[kind])
    specs = [kind, f"{kind} at eu"] if width else [f"{kind} (3000) for 25s"]
    plan = Plan(seed=1, nodes=4, minutes=0.5, strike_specs=tuple(specs), regions=("eu", "us-west"))
    assert simulate(plan).violations == ()


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        (
            "kill the founder",
            "cannot parse the fault 'kill the founder'; example: '2 kill at eu from 5m for 90s'",
        ),
        ("gremlin", "unknown fault kind 'gremlin'; choose from halves"),
        ("kill at 6", "unknown fault target '6'; use hosts 0 to 5, or eu, us-west"),
        ("loss at eu", "loss affects the whole network; remove 'at eu'"),
        ("3 kill at 1,2", "only 2 hosts are available"),
        ("flapping (0)", "is too small; flapping needs at least 1"),
        ("bandwidth (0)", "is too small; bandwidth needs at least 1"),
        ("drift (-1000000)", "is too small; drift needs at least -999999"),
        ("restart_loop (-1500)", "is too small; restart_loop needs at least 0"),
        ("loss (150ms)", "loss takes a percentage such as 5%, or a whole number"),
        ("slow_link (5%)", "slow_link takes a time such as 150ms, or a whole number"),
        ("bandwidth (5%)", "bandwidth takes a whole number"),
        ("loss (101%)", "loss takes at most 100%"),
        ("loss (0.001%)", "too small for loss to have an effect"),
        ("slow_link (-1ms)", "is negative"),
        ("drift (-100%)", "is too small; drift needs at least -999999"),
        ("kill for 3x", "'3x' is not a duration"),
        (
            "kill from 30m for 31m",
            "does not fit in a run of 60 minutes; shorten it or raise --minutes",
        ),
        ("2000 halves", "2000 faults are too many for one run; the limit is 1000"),
    ],
)
def test_invalid_strikes_are_explained(spec: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse_strikes([spec], HOUR)


def test_scenario_is_one_command_line_that_round_trips() -> None:
    plan = planned(
        "--regions eu,us-west --minutes 60 --pace 0.1 --strike 'flapping at eu,us-west for 60m'"
        " --strike '4 drift for 60m' --strike '2 power_loss'"
    )
    assert (plan.scenario, plan.latency, len(strikes_of(plan))) == ("calm", "wan", 7)
    assert planned(command_of(plan).removeprefix("python -m simulations ")) == plan


def test_faults_are_random_or_explicit() -> None:
    with pytest.raises(click.BadParameter, match="cannot be combined"):
        planned("--faults drift --strike kill")
    with pytest.raises(click.BadParameter, match="unknown region 'mars'; choose from us-east"):
        planned("--regions eu,mars")


@pytest.mark.full
def test_region_link_expands_to_all_links_between_the_regions() -> None:
    plan = Plan(seed=1, nodes=4, minutes=0.5, regions=("eu", "us-west"))
    partitioned = simulate(_cut(plan, (0, 1, 2, 3)))
    assert partitioned.violations == () and partitioned.faults == {"pair": 1}
    # If all hosts are in one region, the first host is one end of the link.
    assert simulate(_cut(plan, (0, 2))).trace_hash != partitioned.trace_hash


def _cut(plan: Plan, hosts: tuple[int, ...]) -> Plan:
    strike = Strike(5 * SECOND_US, 20 * SECOND_US, "pair", hosts)
    return Plan(
        seed=plan.seed,
        nodes=plan.nodes,
        minutes=plan.minutes,
        regions=plan.regions,
        strikes=(strike,),
    )
