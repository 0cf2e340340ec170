"""Answers of two meshes: names in place of ids, masks in place of times, and what then differs."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

from attrs import define, field

from tests.twins.features import Feature

#: What differs between any two meshes, with the mask that replaces it.
_MASKS = (
    (re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)?"), "<time>"),
    (re.compile(r"\b\d+(\.\d+)? ?(ms|s|min|minutes?|seconds?)\b"), "<duration>"),
    (re.compile(r"\b([0-9a-f]{64}|[0-9a-f]{32}|[0-9a-z]{26}|[0-9a-f]{8})\b"), "<id>"),
    (re.compile(r"\b([0-9a-f]{15}|\d{13})\b"), "<timestamp>"),
    (re.compile(r"\b[0-9a-f]{12}\b"), "<run>"),
    (re.compile(r"python-\d+([ :][\d:]+)?|^\d+-\d+$"), "<worker>"),
    (re.compile(r"/[^ ]*/mesh-\w+"), "<folder>"),
    (re.compile(r"--question \w+"), "--question <id>"),
    # An alert names a task's tenant. Its title also stands for its id, which must not differ.
    (re.compile(r"(?<=>) of Work\b"), ""),
)
#: The places whose values depend on the machine, or on the moment at which a call is made.
_NOISE = [
    "*.hlc",
    "*.cursor",
    "*_ms",
    "*_s",
    "*.seconds",
    "*.age",
    "*.short",
    "*.token",
    "*questions.id",
    "verdict.real_causes.*",
    "metrics.mesh_operation_seconds*",
    "metrics.*_bytes",
    "metrics.*_seconds_sum*",
    "metrics.*_seconds_total",
    "metrics.mesh_uptime_seconds",
    "metrics.mesh_worker_oldest_step_seconds*",
    "metrics.mesh_entries",
    "metrics.mesh_agent_busy_ratio*",
    "*.per_minute",
]

#: The values of an answer, each with its keys. The order of lists and their indexes are left out.
Values = Counter[tuple[str, object]]
#: By operation, and then by a description of the call.
Answers = dict[str, dict[str, Values]]


@define
class Names:
    """The titles of a mesh's items, by their ids and short ids. A part has its task's title."""

    _titles: dict[str, str] = field(factory=dict)

    def add(self, item: Mapping[str, Any]) -> None:
        name = f"<{self.plain(item['title'])}>"
        self._titles |= {item["id"]: name, item["short"]: name}

    def plain(self, text: str) -> str:
        text = re.sub(r"\w+", lambda word: self._titles.get(word[0], word[0]), text)
        for pattern, mask in _MASKS:
            text = pattern.sub(mask, text)
        return text

    def values(self, answer: object) -> Values:
        return Counter(self._leaves("", answer))

    def _leaves(self, keys: str, value: object) -> Iterator[tuple[str, object]]:
        if isinstance(value, Mapping):
            for key, inner in value.items():
                yield from self._leaves(f"{keys}.{self.plain(str(key))}", inner)
        elif isinstance(value, list | tuple):
            for inner in value:
                yield from self._leaves(keys, inner)
        else:
            yield keys, self.plain(value) if isinstance(value, str) else value


def differences(operation: str, plain: Answers, other: Answers) -> dict[str, str]:
    """Return each place at which two twins' answers to an operation differ, with one example."""
    assert plain[operation].keys() == other[operation].keys()
    found: dict[str, str] = {}
    for call, expected in plain[operation].items():
        actual = other[operation][call]
        lacking, surplus = expected - actual, actual - expected
        for keys in sorted({keys for keys, _ in lacking + surplus}):
            if not matches(operation + keys, _NOISE):
                example = f"{call}: {_at(keys, lacking)} without, {_at(keys, surplus)} with it"
                found.setdefault(operation + keys, example)
    return found


def _at(keys: str, values: Values) -> str:
    return f"{[value for place, value in values.elements() if place == keys]!r:.300}"


def matches(place: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(place, pattern) for pattern in patterns)


def patterns_of(feature: Feature) -> list[str]:
    return [pattern for row in feature.may_differ for pattern in row.places.split()]


def unexplained(feature: Feature, operation: str, plain: Answers, other: Answers) -> list[str]:
    """Describe the differences that the feature's table does not list."""
    found = differences(operation, plain, other)
    allowed = patterns_of(feature)
    return [f"{place} in {it}" for place, it in found.items() if not matches(place, allowed)]
