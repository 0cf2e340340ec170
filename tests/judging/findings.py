"""What a checker is: it reads a history, and yields what a user would not expect to find in it."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from attrs import frozen

from tests.judging.allowances import Allowance
from tests.judging.history import Fault, History, kinds


@frozen
class Finding:
    """It is a violation, unless it is a named exception to a guarantee."""

    text: str
    allowance: Allowance | None = None


Findings = Iterator[Finding]
Checker = Callable[[History], Findings]
CHECKERS: dict[str, Checker] = {}


def checker(function: Checker) -> Checker:
    assert function.__name__ not in CHECKERS
    CHECKERS[function.__name__] = function
    return function


def named(faults: list[Fault]) -> str:
    return f"faults: {', '.join(sorted(kinds(faults))) or 'none'}"
