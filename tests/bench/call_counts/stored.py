"""The stored calls of each load, by function, and the comparison with them."""

from __future__ import annotations

import csv
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Final

#: The calls for each task or step, by function.
type Calls = Mapping[str, float]

PATH: Final = Path(__file__).with_name("counts.csv")
#: A load may make this much more calls than are stored.
GROWTH_MAX: Final = 0.05
#: Functions that no load calls this often are stored as one row, which keeps the file short.
_NAMED_CALLS_MIN: Final = 10
_OTHERS: Final = "all other functions"
_SHOWN: Final = 12


def read() -> dict[str, Calls]:
    with PATH.open(newline="") as file:
        (_, *loads), *rows = csv.reader(file)
    return {
        load: {row[0]: float(row[column] or 0) for row in rows}
        for column, load in enumerate(loads, start=1)
    }


def write(counts: Mapping[str, Calls]) -> None:
    named = {name for it in counts.values() for name in it if it[name] >= _NAMED_CALLS_MIN}
    named.discard(_OTHERS)
    columns = [{name: round(calls.get(name, 0)) for name in named} for calls in counts.values()]
    for column, calls in zip(columns, counts.values(), strict=True):
        column[_OTHERS] = round(sum(calls.values())) - sum(column.values())
    with PATH.open("w", newline="") as file:
        rows = csv.writer(file, lineterminator="\n")
        rows.writerow(["function", *counts])
        rows.writerows([name, *(it[name] or "" for it in columns)] for name in sorted(columns[0]))


def is_too_many(calls: Calls, stored: Calls) -> bool:
    return sum(calls.values()) > (1 + GROWTH_MAX) * sum(stored.values())


def grown(calls: Calls, stored: Calls) -> list[str]:
    """Return a line for each of the functions whose calls have grown most."""
    growth = Counter({name: count - stored.get(name, 0) for name, count in calls.items()})
    return [
        f"{more:+8.0f}  {name}, now {calls[name]:.0f}"
        for name, more in growth.most_common(_SHOWN)
        if more >= 1
    ]
