"""Budgets, rates and schedules without overlap hold, within their bounds."""

from __future__ import annotations

import itertools
from collections import Counter

from tests.judging.allowances import Allowance
from tests.judging.checkers.data import why_lost
from tests.judging.checkers.repeats import HARMLESS_FAULTS
from tests.judging.findings import Finding, Findings, checker, named
from tests.judging.history import ALL, History, kinds
from tests.judging.ledger import Line
from tests.judging.programs import CALL_USD

#: These faults can lose the record of what a host has spent.
FORGETFUL_FAULTS = {"kill", "kill_worker", "restore", "clone", "revoke"}


@checker
def budget(history: History) -> Findings:
    """A hard budget is exceeded only by calls that could not be counted in time."""
    calls = history["spent"]
    for count, call in enumerate(calls if history["limit"] else (), 1):
        limit_usd = max(limit["usd"] for limit in history["limit"] if limit["t"] <= call["t"])
        calls_max = round(limit_usd / CALL_USD)
        if count > calls_max:
            used_up = calls[calls_max - 1]
            excess = count - calls_max
            made = calls[:count]
            bound = sum(_may_be_uncounted(history, other, used_up, made) for other in made)
            if excess > bound:
                yield Finding(
                    f"{call['run']} at {history.at(call['t'])} is {excess} calls over the budget; "
                    f"the bound is {bound}"
                )


def _may_be_uncounted(history: History, call: Line, used_up: Line, calls: list[Line]) -> bool:
    """Whether *call* came within one request or two heartbeats of a limit, or before a loss."""
    stopping_s = max(call["seconds"], 2 * history.heartbeat_s)
    # In virtual time, several calls can come at the same instant.
    if call is not used_up and 0 <= call["t"] - used_up["t"] <= stopping_s:
        return True
    # The manual allows a Python job this call; `late_requests` judges how many it makes.
    if call.get("is_extra") and call["t"] > used_up["t"]:
        return True
    # A host that is cut off stops at the end of its own share, whenever the whole is used up.
    last = max(other["t"] for other in calls if other["host"] == call["host"])
    is_cut_off = any(fault.pairs for fault in history.faults_of([call["host"]], last, last))
    if is_cut_off and last - stopping_s <= call["t"]:
        return True
    return any(
        call["host"] in fault.hosts and fault.start - 60 <= call["t"] <= fault.end
        for fault in history.faults
        if fault.kind in FORGETFUL_FAULTS
    )


@checker
def spending(history: History) -> Findings:
    """A budget counts each call that it has acknowledged, and none that was not made."""
    for used in history["used"]:
        calls = round(used["usd"] / CALL_USD)
        if not len(history["counted"]) <= calls <= len(history["spent"]):
            lost = [why for call in history["counted"] if (why := why_lost(history, call))]
            is_explained = len(history["counted"]) - len(lost) <= calls <= len(history["spent"])
            yield Finding(
                f"the budget counts {calls} of {len(history['spent'])} calls",
                lost[0] if is_explained else None,
            )


@checker
def budget_per_task(history: History) -> Findings:
    for limit in history["limit_per_task"]:
        # One request can exceed the limit, and a person can allow the same again.
        calls_max = round(limit["usd"] / CALL_USD) + 1
        for key in history.tasks:
            allowances = 1 + len(
                history.decisions(key, "resume") + history.decisions(ALL, "resume")
            )
            calls = len(history.of(key, "counted"))
            if calls > allowances * calls_max and not history.is_forked(key):
                yield Finding(
                    f"{key} has made {calls} calls, with a limit of {limit['usd']}",
                    Allowance.EXCLUSIVE_RUN if history.is_exclusive(key) else None,
                )


@checker
def rate(history: History) -> Findings:
    """The rate applies on each side of a split, to the tasks of one `type` or else to all."""
    for limit in history["rate"]:
        window_s = limit["period_s"] - limit["lateness_s"]
        starts = [it for it in history["start"] if limit.get("type", it["type"]) == it["type"]]
        for start in starts:
            now = start["t"]
            hosts = Counter(other["host"] for other in starts if 0 <= now - other["t"] < window_s)
            if hosts.total() > limit["starts"]:
                faults = history.faults_anywhere(now - limit["period_s"], now)
                may_be_apart = bool(kinds(faults) - HARMLESS_FAULTS)
                is_per_side = (
                    may_be_apart and max(hosts.values()) <= limit["starts"] + limit["jobs"]
                )
                if not is_per_side:
                    at = history.at(now)
                    yield Finding(f"{dict(hosts)} starts in one period at {at}; {named(faults)}")


@checker
def overlaps(history: History) -> Findings:
    """The tasks of the type `alone` come from one schedule without overlap."""
    firsts = [runs[0] for runs in history.runs.values() if runs and runs[0].type == "alone"]
    is_shared_by_region = any(setting["by_region"] for setting in history["shares"])
    for earlier, run in itertools.pairwise(sorted(firsts, key=lambda run: run.start)):
        if not history.has_finished(earlier.key, run.start):
            faults = history.faults_anywhere(earlier.start, run.start)
            yield Finding(
                f"{run.key} overlaps {earlier.key} at {history.at(run.start)}; {named(faults)}",
                Allowance.APART if faults and not is_shared_by_region else None,
            )
