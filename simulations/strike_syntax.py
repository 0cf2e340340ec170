"""
The parser for the fault specifications of `--strike`, whose syntax matches how faults print.

    flapping at eu,us-west for 60m
    4 drift (50000) for 60m
    loss (5%)
    slow_link (150ms) at eu,us-west
    2 power_loss
    kill at 0,3 from 5m for 90s

Omitted parts are drawn from the seed. A kind that affects one host at a time is scheduled once per
named host; any other kind affects all of them together.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from decimal import Decimal
from random import Random
from typing import Final

from attrs import frozen

from mesh.core.errors import UsageError
from mesh.worknode.syntax.text import parse_duration, parse_microseconds
from simulations.faults import FAULTS
from simulations.faults.sampling import AS_NAMED, REGIONAL
from simulations.strike import SECOND_US, STRIKES_MAX, Fault, Strike

_SYNTAX: Final = re.compile(
    r"(?:(?P<count>\d{1,4}) +)?(?P<kind>\w+)(?: +\((?P<amount>[^()]{1,24})\))?"
    r"(?: +at +(?P<hosts>[\w,-]+))?(?: +from +(?P<begin>\w+))?(?: +for +(?P<span>\w+))?"
)
#: Enough hosts to find out how many a kind affects.
_MANY: Final = 12
#: Below these amounts, simulated time or a host's clock would stop, or no byte would ever be sent.
_AMOUNT_MIN: Final = {"flapping": 1, "restart_loop": 0, "drift": -999_999, "bandwidth": 1}
_PLAIN: Final = re.compile(r"-?\d{1,12}")
_PERCENTAGE: Final = re.compile(r"(-?[0-9]{1,3}(?:\.[0-9]{1,6})?) *%")
#: For the kinds whose amount is a rate: the amount that means 1 %.
_PER_PERCENT: Final = {
    **dict.fromkeys(("loss", "drop", "duplicate", "reorder", "flip"), 100),
    "drift": 10_000,
}
#: For those whose amount is a time: its unit in µs.
_UNIT_US: Final = {
    **dict.fromkeys(("slow_link", "heavy_tail", "slow_disk"), 1),
    **dict.fromkeys(("flapping", "restart_loop", "step"), 1_000),
}
#: Only a clock can go backwards.
_SIGNED: Final = frozenset({"drift", "step"})


@frozen
class StrikeContext:
    """The seed, hosts, regions and duration of the simulation to inject faults into."""

    seed: int
    hosts: int
    regions: tuple[str, ...]
    minutes: float

    @property
    def duration_us(self) -> int:
        """The duration of the simulation's workload, during which faults can be injected, in µs."""
        return round(self.minutes * 60 * SECOND_US)

    def parse_hosts(self, text: str) -> tuple[int, ...]:
        """Return the hosts in *text*: comma-separated host numbers or locations, such as `0,eu`."""
        found: dict[int, None] = {}
        for word in text.split(","):
            if word.isdecimal() and int(word) < self.hosts:
                found[int(word)] = None
            elif word and word in self.regions:
                every = range(self.hosts)
                found |= {n: None for n in every if self.regions[n % len(self.regions)] == word}
            else:
                regions = ", ".join(filter(None, self.regions)) or "a region set with --regions"
                raise ValueError(
                    f"unknown fault target {word!r}; use hosts 0 to {self.hosts - 1}, or {regions}"
                )
        return tuple(found)


def parse_strikes(texts: Sequence[str], context: StrikeContext) -> tuple[Strike, ...]:
    """
    Parse fault specifications, such as `2 kill at eu for 90s`, into strikes, in order.

    Raises:
        ValueError: A specification is malformed, or does not fit the run's hosts or duration.
    """
    found: list[Strike] = []
    for index, text in enumerate(texts):
        # A generator for each text, so that changing one does not affect the others.
        found += _strikes(text, context, Random(f"{context.seed} {index}"))
    if len(found) > STRIKES_MAX:
        raise ValueError(
            f"{len(found)} faults are too many for one run; the limit is {STRIKES_MAX}"
        )
    return tuple(found)


def _strikes(text: str, context: StrikeContext, random: Random) -> list[Strike]:
    parts = _SYNTAX.fullmatch(text.strip())
    if parts is None:
        raise ValueError(
            f"cannot parse the fault {text!r}; example: '2 kill at eu from 5m for 90s'"
        )
    kind = parts["kind"]
    if kind not in FAULTS:
        raise ValueError(f"unknown fault kind {kind!r}; choose from {', '.join(FAULTS)}")
    given = None if parts["amount"] is None else _amount(kind, parts["amount"])
    least = _AMOUNT_MIN.get(kind)
    if least is not None and given is not None and given < least:
        raise ValueError(f"the amount in {text!r} is too small; {kind} needs at least {least}")
    span_us = _time_us(parts["span"])
    begin_us = _time_us(parts["begin"])
    if (begin_us or 0) + (span_us or 0) > context.duration_us:
        raise ValueError(
            f"the fault {text!r} does not fit in a run of {context.minutes:g} minutes; "
            "shorten it or raise --minutes"
        )
    strikes = []
    for targets in _targets(parts, context, random):
        drawn = FAULTS[kind].draw(random, context.hosts)
        for_us = drawn.for_us if span_us is None else span_us
        latest_us = max(0, context.duration_us - for_us)
        at_us = round(latest_us * random.random()) if begin_us is None else begin_us
        amount = drawn.amount if given is None else given
        if targets and kind in REGIONAL:
            amount = AS_NAMED
        strikes.append(Strike(at_us, for_us, kind, targets or drawn.hosts, amount))
    return strikes


def _amount(kind: str, text: str) -> int:
    """Return an amount in its kind's own unit, given in that, as a percentage, or as a time."""
    if _PLAIN.fullmatch(text):
        return int(text)
    exact = _percentage(kind, text) if kind in _PER_PERCENT else _time(kind, text)
    if exact is None:
        example = "a percentage such as 5%" if kind in _PER_PERCENT else "a time such as 150ms"
        takes = f"{example}, or " if kind in _PER_PERCENT or kind in _UNIT_US else ""
        raise ValueError(f"invalid amount {text!r}; {kind} takes {takes}a whole number")
    if exact < 0 and kind not in _SIGNED:
        raise ValueError(f"the amount {text!r} is negative; {kind} needs at least 0")
    if exact and not round(exact):
        raise ValueError(f"the amount {text!r} is too small for {kind} to have an effect")
    return round(exact)


def _percentage(kind: str, text: str) -> Decimal | None:
    if (found := _PERCENTAGE.fullmatch(text)) is None:
        return None
    if Decimal(found[1]) > 100 and kind not in _SIGNED:
        raise ValueError(f"the amount {text!r} is too large; {kind} takes at most 100%")
    return Decimal(found[1]) * _PER_PERCENT[kind]


def _time(kind: str, text: str) -> Decimal | None:
    try:
        return Decimal(parse_microseconds(text)) / _UNIT_US[kind] if kind in _UNIT_US else None
    except UsageError:
        return None


def _time_us(text: str | None) -> int | None:
    try:
        return None if text is None else parse_duration(text) * SECOND_US
    except UsageError as error:
        raise ValueError(f"invalid start or duration: {error}; write 90s, 5m or 2h") from None


def _targets(parts: re.Match[str], context: StrikeContext, random: Random) -> list[tuple[int, ...]]:
    """Return each scheduled fault's hosts; empty if the fault kind should draw them."""
    named = context.parse_hosts(parts["hosts"]) if parts["hosts"] else ()
    width = max_targets(FAULTS[parts["kind"]])
    if width != 1:
        if named and not width:
            raise ValueError(
                f"the fault {parts['kind']} affects the whole network; remove 'at {parts['hosts']}'"
            )
        return [named] * int(parts["count"] or 1)
    count = int(parts["count"] or len(named) or 1)
    among = named or tuple(range(context.hosts))
    if count > len(among):
        raise ValueError(
            f"cannot inject {parts['kind']} on {count} hosts: only {len(among)} hosts are available"
        )
    # Choose distinct hosts: `4 drift` means four different clocks.
    return [(number,) for number in (random.sample(among, count) if count < len(among) else among)]


def max_targets(fault: Fault) -> int:
    """Estimate the most hosts that one fault of this kind targets; 0 if it is network-wide."""
    return max(len(fault.draw(Random(seed), _MANY).hosts) for seed in range(8))
