"""On each side of a split, a tenant runs one task at a time, and a lock has one holder."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from operator import le, lt

from tests.judging.findings import Finding, Findings, checker, named
from tests.judging.history import ALL, History, Run
from tests.judging.majorities import Majorities

#: The runs with these outcomes have kept their claims until they ended.
_UNINTERRUPTED = ("done", "restarted", "Halted")
#: The lines with which a wait begins and ends.
_WAITS = {"listens": "received", "sleeps": "woke", "maps": "mapped"}


@checker
def tenant_limits(history: History) -> Findings:
    for keys in _rivals(history, "tenant"):
        for pair in itertools.product(*(history.runs[key] for key in keys)):
            earlier, run = sorted(pair, key=lambda run: run.start)
            is_beside = run.start < earlier.end and earlier.start < run.end
            is_counted = earlier.outcome in _UNINTERRUPTED and not _waits(history, earlier, run)
            if is_beside and is_counted:
                yield from _judge(history, "in its tenant", earlier, run)


def _waits(history: History, run: Run, other: Run) -> bool:
    """Whether *run* lingers or waits for its map when *other* starts. It then has no slot."""

    def count(event: str, compare: Callable[[float, float], bool]) -> int:
        own = (it for it in history[event] if it.get("run") == run.name)
        return sum(compare(it["t"], other.start) for it in own)

    return any(count(begins, le) > count(ends, lt) for begins, ends in _WAITS.items())


@checker
def locks(history: History) -> Findings:
    """No task runs between the first run of another and its last."""
    for keys in _rivals(history, "lock"):
        holder, rival = sorted((history.runs[key] for key in keys), key=lambda runs: runs[0].start)
        last = holder[-1]
        if rival[0].start < (last.end if last.outcome in _UNINTERRUPTED else last.start):
            yield from _judge(history, "with its lock", holder[0], rival[0])


def _rivals(history: History, fact: str) -> Iterator[tuple[str, str]]:
    """Yield the pairs of tasks that share *fact*, have run, and that no person has taken away."""
    acts = ("move", "cancel", "archive", "release", "reopen", "reject", "fresh", "redrive", "retry")
    keys = [
        key
        for key, task in history.tasks.items()
        if fact in task and history.runs.get(key)
        if not any(history.decisions(it, *acts) for it in (key, ALL))
    ]
    for first, second in itertools.combinations(keys, 2):
        if history.tasks[first][fact] == history.tasks[second][fact]:
            yield first, second


def _judge(history: History, where: str, earlier: Run, run: Run) -> Findings:
    """Yield a finding, unless the two runs may have been on different sides."""
    faults = history.faults_anywhere(earlier.start - history.spread_s, run.start)
    majorities = Majorities(history)
    needs_majority = run.key in majorities.tasks()
    is_one_side = needs_majority and majorities.has(earlier.host, earlier.start, run.start)
    if is_one_side or not faults:
        yield Finding(
            f"{run.name} of {run.key} at {history.at(run.start)} runs beside {earlier.key} "
            f"{where}; {named(faults)}"
        )
