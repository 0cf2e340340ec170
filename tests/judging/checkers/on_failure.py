"""`on_failure` runs once after a task's end, and the task then runs only after a fresh start."""

from __future__ import annotations

import itertools

from tests.judging.allowances import Allowance
from tests.judging.findings import Finding, Findings, checker, named
from tests.judging.history import ALL, FRESH_STARTS, History


@checker
def undone_tasks(history: History) -> Findings:
    for undone in history["undone"]:
        key = undone["key"]
        for run in history.runs.get(key, ()):
            if run.start > undone["t"] and not _is_afresh(history, key, undone["t"], run.start):
                yield _finding(history, undone, run.start, f"{run.name} runs {key}")


@checker
def one_hook(history: History) -> Findings:
    for first, second in itertools.combinations(history["undone"], 2):
        key = first["key"]
        is_another = second["key"] == key and second["hook"] != first["hook"]
        if is_another and not _is_afresh(history, key, first["t"], second["t"]):
            yield _finding(history, first, second["t"], f"a second on_failure undoes {key}")


@checker
def missed_hooks(history: History) -> Findings:
    """A task that stays cancelled has been undone."""
    for final in history["final"]:
        key = final["key"]
        if final["stage"] != "cancelled" or not history.tasks[key].get("has_on_failure"):
            continue
        if not history.decisions(key, "archive") and not history.of(key, "undone"):
            yield Finding(f"{key} is cancelled, and its on_failure has not run")


def _is_afresh(history: History, key: str, since: float, until: float) -> bool:
    """A fresh start may fall between a hook's beginning and its first step."""
    period = {"since": since - history.spread_s, "until": until}
    return any(history.decisions(it, *FRESH_STARTS, **period) for it in (key, ALL))


def _finding(history: History, undone: dict, later: float, what: str) -> Finding:
    faults = history.faults_anywhere(undone["t"] - history.spread_s, later)
    return Finding(
        f"{what} at {history.at(later)}, after its on_failure at {history.at(undone['t'])}; "
        f"{named(faults)}",
        Allowance.APART if faults else None,
    )
