"""With a majority, only one side works, it takes over, and only a step at a fault is repeated."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

from tests.judging.allowances import Allowance
from tests.judging.checkers.data import why_lost
from tests.judging.checkers.repeats import CLAIM_ENDS, INSTANT_S
from tests.judging.findings import Finding, Findings, checker
from tests.judging.history import ALL, History, Run, kinds
from tests.judging.ledger import Line
from tests.judging.majorities import Majorities
from tests.judging.programs import root_of

#: The manual's bound for the time from a cut until the runs of the minority are stopped.
STOPPING_S_MAX = 14
#: A node has closed a silent link after this long.
NOTICING_S = 9
#: A claim that a majority has stored may wait this long for the other peers' confirmations.
CONFIRMING_S = 2


def _runs(history: History) -> Iterator[Run]:
    for key in Majorities(history).tasks():
        yield from history.runs[key]


def _of_run(history: History, run: Run, event: str) -> list[Line]:
    return [line for line in history.of(run.key, event) if line["run"] == run.name]


def _is_ended_by_hand(history: History, run: Run, until: float) -> bool:
    """Whether a person may have ended the run's claim, perhaps on a host that was cut off."""
    keys = (run.key, root_of(run.key), ALL)
    return any(history.decisions(key, *CLAIM_ENDS, until=until) for key in keys)


@checker
def minority_starts(history: History) -> Findings:
    """A claim counts once a majority has stored it."""
    lacks = Majorities(history).lacks
    for run in _runs(history):
        claimed = run.start - history.spread_s - CONFIRMING_S
        if lacks(run.host, claimed, run.start):
            is_soon = not lacks(run.host, run.start - STOPPING_S_MAX, run.start)
            yield Finding(
                f"{run.key}: {run.name} starts at {history.at(run.start)}, in a minority",
                Allowance.AFTER_THE_CUT if is_soon and _may_have_waited(history, run) else None,
            )


def _may_have_waited(history: History, run: Run) -> bool:
    """Whether a run that has come back from a wait may have held the job that *run* was to get."""
    return any(
        line["t"] < run.start <= other.end + INSTANT_S
        for other in _runs(history)
        if other.host == run.host
        for event in ("received", "woke", "mapped")
        for line in _of_run(history, other, event)
    )


@checker
def minority_steps(history: History) -> Findings:
    """No step begins before a majority has stored the one before it."""
    for run in _runs(history):
        finished = {line["step"]: line["t"] for line in _of_run(history, run, "performed")}
        for before, effect in itertools.pairwise(_of_run(history, run, "effect")):
            since = finished.get(before["step"])
            if since is not None and Majorities(history).lacks(run.host, since, effect["t"]):
                yield Finding(
                    f"{run.key}: {run.name} begins {effect['step']!r} at "
                    f"{history.at(effect['t'])}, although no majority has {before['step']!r}"
                )


@checker
def minority_stops(history: History) -> Findings:
    """A thread cannot be stopped, and neither can a process that stands still."""
    majorities = Majorities(history)
    for run in _runs(history):
        for fault in history.faults:
            since = max(fault.start + majorities.onset_s, run.start)
            due = since + STOPPING_S_MAX
            is_late = due < run.end and majorities.lacks(run.host, since, due)
            if is_late and _can_be_stopped(history, run):
                yield Finding(f"{run.key}: {run.name} goes on at {history.at(due)}, in a minority")
                break


def _can_be_stopped(history: History, run: Run) -> bool:
    own = [it for it in history.faults_anywhere(run.start, run.end) if run.host in it.hosts]
    is_paying = bool(_of_run(history, run, "pays"))
    return not (run.is_threaded or is_paying or kinds(own) & {"freeze", "load"})


@checker
def takeovers(history: History) -> Findings:
    """A task is taken over only when its run has stopped."""
    for key in Majorities(history).tasks():
        for earlier, run in itertools.pairwise(history.runs[key]):
            is_beside = run.start < earlier.end and _can_be_stopped(history, earlier)
            if is_beside and not _is_ended_by_hand(history, earlier, run.start):
                at = history.at(run.start)
                yield Finding(f"{key}: {run.name} starts at {at}, beside {earlier.name}")


@checker
def majority_repeats(history: History) -> Findings:
    """A step is repeated only if it was running at a fault that cost its host the majority."""
    for key in Majorities(history).tasks():
        latest: dict[str, Line] = {}
        for effect in history.of(key, "effect"):
            first = latest.get(effect["step"])
            latest[effect["step"]] = effect
            if first is None or history.has_begun_afresh(key, effect["t"]):
                continue
            run = history.run_of(first)
            is_stopped = _is_ended_by_hand(history, run, effect["t"])
            if _is_undisturbed(history, run, first) and not is_stopped:
                yield Finding(
                    f"{key}: {effect['run']} repeats {effect['step']!r} at "
                    f"{history.at(effect['t'])}, which {run.name} ran with the majority",
                    _why_the_line_is_lost(history, first),
                )


def _why_the_line_is_lost(history: History, effect: Line) -> Allowance | None:
    """A revocation from beyond a split takes a step back, and so those that have built on it."""
    runs = {effect["run"], *effect.get("after", ())}
    line = (it for it in history.of(effect["key"], "stored") if it["run"] in runs)
    is_lost = any(why_lost(history, it) is Allowance.REVOCATION for it in line)
    return Allowance.REVOCATION if is_lost else None


def _is_undisturbed(history: History, run: Run, effect: Line) -> bool:
    ends = [it["t"] for it in _of_run(history, run, "performed") if it["step"] == effect["step"]]
    until = min([*ends, run.end]) + history.spread_s
    # A hard budget interrupts a run too.
    may_be_over_budget = not ends and bool(history.of(run.key, "spent"))
    return Majorities(history).has(run.host, effect["t"], until) and not may_be_over_budget


@checker
def stalls(history: History) -> Findings:
    """While one host stays away, the others finish all work."""
    for task in history["stalled"]:
        if Majorities(history).has(task["host"], task["since"], task["t"]):
            yield Finding(f"{task['key']} is {task['stage']}, beside a majority: {task['why']}")


@checker
def host_changes(history: History) -> Findings:
    """Only a side with the majority of the present list may change it."""
    changes = history.acks("hosts") if history["majority"] else []
    for number, change in enumerate(changes):
        # To name the hosts that a node already has changes nothing.
        is_new = all({*it["names"]} != {*change["names"]} for it in changes[:number])
        period = change["t"] - NOTICING_S, change["t"] - 0.001
        if is_new and Majorities(history).lacks(change["host"], *period):
            at = history.at(change["t"])
            yield Finding(f"{change['host']} has changed the hosts at {at}, in a minority")
