"""A person's decision stands, and a task starts only when its options allow it."""

from __future__ import annotations

from attrs import evolve

from tests.judging.allowances import Allowance
from tests.judging.checkers.data import why_a_decision_is_lost
from tests.judging.checkers.repeats import STOPPING_S
from tests.judging.findings import Finding, Findings, checker
from tests.judging.history import ALL, SKEW_S_MAX, History
from tests.judging.ledger import Line
from tests.judging.programs import is_in_map, root_of

#: The decisions that keep a task from starting, each with those that lift it.
LIFTS = {
    "cancel": ("reopen", "rewind", "fresh", "reject", "unarchive"),
    "archive": ("reopen", "reject", "unarchive"),
    "pause": ("resume", "reopen", "rewind", "cancel"),
    "brake": ("resume", "reopen", "rewind", "cancel"),
}
RENEWALS = ("redrive", "fresh", "reopen", "rewind")
EXPIRING_S = 2


def holding_stops(history: History, line: Line, *whats: str) -> list[Line]:
    """Return the decisions of these kinds that hold for the task of *line* at its time."""
    root = root_of(line["key"])
    holding = []
    for stop in history.acks(*whats):
        # Of the decisions about a task, only a cancellation reaches the tasks of its maps.
        reaches = stop["what"] == "cancel" or not is_in_map(line["key"])
        if stop["key"] != ALL and not (stop["key"] == root and reaches):
            continue
        # A task that was finished meanwhile stays done, and its subtasks go on.
        is_too_late = stop["what"] in {"cancel", "archive"} and history.has_finished(root)
        lifts = history.decisions(
            stop["key"], *LIFTS[stop["what"]], since=stop["t"], until=line["t"]
        )
        if not is_too_late and not lifts:
            holding.append(stop)
    return holding


@checker
def stops(history: History) -> Findings:
    for start in history["start"]:
        for stop in holding_stops(history, start, *LIFTS):
            if history.must_know(start, stop):
                finding = _despite(history, start, "starts", stop)
                is_allowed = _is_unknown_child(history, start, stop)
                yield (
                    evolve(finding, allowance=Allowance.UNSEEN_CHILDREN) if is_allowed else finding
                )
    for effect in history["effect"]:
        # The brake stops no exclusive task, and a subtask's run goes on at a cancellation.
        whats = ["cancel"] if effect["key"] == root_of(effect["key"]) else []
        if not history.is_exclusive(effect["key"]):
            whats.append("brake")
        for stop in holding_stops(history, effect, *whats):
            if history.must_know(effect, stop, STOPPING_S):
                yield _despite(history, effect, f"begins {effect['step']!r}", stop)


def _is_unknown_child(history: History, start: Line, stop: Line) -> bool:
    """Whether a map's child starts just after a fault that hid its parent's run from a cancel."""
    if stop["what"] != "cancel" or not is_in_map(start["key"]):
        return False
    return any(
        fault.start <= stop["t"] <= fault.end
        for run in history.runs[root_of(start["key"])]
        if run.host != stop["host"]
        for fault in history.faults_of({run.host, stop["host"]}, start["t"], start["t"])
    )


def _despite(history: History, line: Line, act: str, stop: Line) -> Finding:
    return Finding(
        f"{line['key']}: {line['run']} {act} at {history.at(line['t'])}, despite the "
        f"{stop['what']} of {history.at(stop['t'])}"
    )


@checker
def expiries(history: History) -> Findings:
    for key, task in history.tasks.items():
        for run in history.runs[key] if "expires_after_s" in task else ():
            is_expired = run.start > task["t"] + task["expires_after_s"] + EXPIRING_S
            is_renewed = history.decisions(key, *RENEWALS, until=run.start)
            if is_expired and not is_renewed:
                yield Finding(f"{key}: {run.name} starts at {history.at(run.start)}, when expired")


def _awaits_review(history: History, key: str, until: float = float("inf")) -> bool:
    is_gated = history.tasks[key].get("is_gated", False)
    return is_gated and not history.decisions(key, "approve", "move", until=until)


@checker
def prerequisites(history: History) -> Findings:
    for key, task in history.tasks.items():
        needed = task.get("after")
        for run in history.runs[key] if needed else ():
            if history.decisions(needed, "cancel", "archive", until=run.start):
                continue
            is_finished = history.has_finished(needed, run.start)
            if not is_finished or _awaits_review(history, needed, run.start):
                yield Finding(f"{key} starts at {history.at(run.start)}, before {needed} is done")


@checker
def outcomes(history: History) -> Findings:
    """A task's last stage agrees with the decisions about it, or a flag says that it does not."""
    for final in history["final"]:
        key = final["key"]
        lost = why_a_decision_is_lost(history, key, "cancel", *LIFTS["cancel"])
        if final["stage"] == "cancelled" and _is_brought_back(history, key):
            yield Finding(
                f"{key} is cancelled, although a person has brought it back",
                Allowance.PARKED_DECISION if _has_parked_rival(history, key) else lost,
            )
        elif final["stage"] == "done" and "flags" in final:
            for finding in _judge_done_task(history, key, final["flags"]):
                yield evolve(finding, allowance=lost)


def _is_brought_back(history: History, key: str) -> bool:
    """Whether each cancellation or archival was lifted by a person who had seen it."""
    lift_of = {"cancel": ("reopen", "rewind", "fresh"), "archive": ("unarchive",)}
    ends = history.decisions(key, *lift_of)
    return bool(ends) and all(
        any(history.must_know(lift, end) for lift in history.decisions(key, *lift_of[end["what"]]))
        for end in ends
    )


def _has_parked_rival(history: History, key: str) -> bool:
    """Whether a restarted task was brought back on two hosts whose clocks were far apart."""
    lifts = history.decisions(key, "reopen", "rewind")
    hosts = {lift["host"] for lift in lifts}
    has_restarted = any(run.outcome == "restarted" for run in history.runs[key])
    faults = history.faults_of(hosts, lifts[0]["t"], lifts[-1]["t"]) if len(hosts) > 1 else []
    return has_restarted and any(abs(fault.clock_offset_s) > SKEW_S_MAX for fault in faults)


def _judge_done_task(history: History, key: str, flags: list[str]) -> Findings:
    if _awaits_review(history, key):
        yield Finding(f"{key} is done without an approval")
    is_lifted = history.decisions(key, *LIFTS["cancel"])
    if history.decisions(key, "cancel") and not is_lifted and "despite_cancellation" not in flags:
        yield Finding(f"{key} is done despite its cancellation, and has the flags {flags}")
    for order in history.decisions(key, "reopen", "reject", "rewind"):
        # Reopening a failed task asks only for a result, which any machine may have.
        if order.get("has_failed"):
            continue
        is_redone = any(
            run.outcome == "done" and run.end >= order["t"] for run in history.runs[key]
        )
        is_flagged = any(flag.startswith("despite") for flag in flags)
        is_overruled = any(history.must_know(it, order) for it in history.decisions(key, "approve"))
        if not (is_redone or is_flagged or is_overruled):
            yield Finding(f"{key} is done despite the {order['what']} of {history.at(order['t'])}")
