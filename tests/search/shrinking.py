"""Makes a failing scenario as small as it can be."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any

from tests.search.scenarios import Scenario


def shrink(scenario: Scenario, fails: Callable[[Scenario], bool]) -> Iterator[Scenario]:
    """Yield ever smaller scenarios that still fail."""
    tried = set()
    position = 0
    # After a success, the same position of the new list has the next thing to leave out.
    while position < len(candidates := list(_smaller(scenario))):
        candidate = candidates[position]
        text = json.dumps(candidate)
        if text not in tried and fails(candidate):
            scenario = candidate
            yield scenario
        else:
            position += 1
        tried.add(text)


def _smaller(scenario: Scenario) -> Iterator[Scenario]:
    """Yield the scenarios that lack one thing, the largest things first."""
    tasks = scenario["tasks"]
    events = scenario["events"]
    features = scenario["features"]
    if len(tasks) > 1:
        for others in _each_without_one(tasks):
            yield scenario | {"tasks": others}
    for name in features:
        yield scenario | {"features": {it: features[it] for it in features if it != name}}
    if len(scenario["hosts"]) > 2:
        yield scenario | {"hosts": dict(list(scenario["hosts"].items())[:-1])}
    for act in sorted({event["act"] for event in events}):
        yield scenario | {"events": [event for event in events if event["act"] != act]}
    for others in _each_without_one(events):
        yield scenario | {"events": others}
    for task in tasks:
        for program in _each_without_one(task["program"]):
            shorter = task | {"program": program}
            yield scenario | {"tasks": [shorter if it is task else it for it in tasks]}


def _each_without_one(items: list[Any]) -> Iterator[list[Any]]:
    for number in range(len(items)):
        yield items[:number] + items[number + 1 :]
