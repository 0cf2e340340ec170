"""Draws a scenario from a seed."""

from __future__ import annotations

from collections.abc import Collection
from random import Random
from typing import Any, NamedTuple

from tests.judging.history import ALL
from tests.search.acts import ACTS
from tests.search.features import FEATURES
from tests.search.layout import FAULTS, FOUNDER
from tests.search.programs import draw_program

#: The `seed`, the `hosts` with their regions, `is_threaded`, the `tasks`, the `events`, and the
#: settings of its `features`.
Scenario = dict[str, Any]
#: The time `at`, the `act` or fault, its `host`, and for an act the `key` of its task. A fault is
#: a method of the world or of a feature, and may have further `arguments`.
Event = dict[str, Any]

#: The events fall into this many seconds.
SPAN_S = 32


class Size(NamedTuple):
    """The least and the most of each part of a scenario."""

    tasks: tuple[int, int]
    instructions: tuple[int, int]
    acts: tuple[int, int]
    faults_max: int


GENERAL = Size(tasks=(3, 5), instructions=(3, 7), acts=(12, 26), faults_max=9)
FOCUSED = Size(tasks=(1, 2), instructions=(0, 2), acts=(2, 5), faults_max=1)


def draw_scenario(seed: int, only: Collection[str] = ()) -> Scenario:
    """
    The tasks of two seeds in three restart.

    With *only*, the scenario is short, and has just those features and the ones that they need.
    """
    size = FOCUSED if only else GENERAL
    dice = Random(f"scenario {seed}")
    hosts = {FOUNDER: "eu", "b": "us"}
    if dice.random() < 1 / 3:
        hosts["c"] = "eu"
    tasks = [
        {
            "key": f"T{number}",
            "program": draw_program(dice, size.instructions, has_restarts=seed % 3 != 0),
        }
        for number in range(dice.randint(*size.tasks))
    ]
    keys = [task["key"] for task in tasks]
    scenario = {
        "seed": seed,
        "hosts": hosts,
        "is_threaded": dice.random() < 0.5,
        "tasks": tasks,
        "events": _draw_faults(dice, [*hosts], size) + _draw_acts(dice, [*hosts], keys, size),
        "features": {},
    }
    for name, own_dice in _draw_features(seed, only).items():
        scenario["features"][name] = FEATURES[name].draw(own_dice, scenario)
    scenario["events"].sort(key=lambda event: event["at"])
    return scenario


def _draw_features(seed: int, only: Collection[str]) -> dict[str, Random]:
    """With dice of its own, a new feature changes only the scenarios that have it."""
    dice = {name: Random(f"{name} {seed}") for name in FEATURES}
    if only:
        wanted = {*only, *(FEATURES[name].needs for name in only)}
        return {name: dice[name] for name in FEATURES if name in wanted}
    drawn = [name for name, feature in FEATURES.items() if dice[name].random() < feature.chance]
    drawn = [name for name in drawn if FEATURES[name].needs in {None, *drawn}]
    excluded = {other for name in drawn for other in FEATURES[name].excludes}
    return {name: dice[name] for name in drawn if name not in excluded}


def _draw_faults(dice: Random, hosts: list[str], size: Size) -> list[Event]:
    events = []
    at = dice.uniform(0.5, 8)
    while len(events) < 2 * size.faults_max and at < SPAN_S - 8 and dice.random() < 0.92:
        host = dice.choice(hosts)
        fault, remedy = dice.choice(FAULTS)
        events.append({"at": round(at, 2), "act": fault, "host": host})
        at += dice.choice([6, 14, 22, 28])
        events.append({"at": round(at, 2), "act": remedy, "host": host})
        at += dice.uniform(1, 10)
    return events


def _draw_acts(dice: Random, hosts: list[str], keys: list[str], size: Size) -> list[Event]:
    events = []
    weights = [act.weight for act in ACTS.values()]
    for name in dice.choices(list(ACTS), weights, k=dice.randint(*size.acts)):
        act = ACTS[name]
        key = ALL if dice.random() < act.chance_of_all else dice.choice(keys)
        at = dice.uniform(1, SPAN_S)
        host = FOUNDER if act.needs_founder else dice.choice(hosts)
        events.append({"at": round(at, 2), "act": name, "host": host, "key": key})
        if act.undone_by and dice.random() < 0.5:
            at += dice.uniform(1, 12)
            host = dice.choice(hosts)
            events.append({"at": round(at, 2), "act": act.undone_by, "host": host, "key": key})
    return events
