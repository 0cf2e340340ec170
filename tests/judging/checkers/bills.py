"""By the provider's bill, a budget holds, drops no request, and keeps no task that would fit."""

from __future__ import annotations

import math
from collections import Counter

from tests.judging.findings import Finding, Findings, checker, named
from tests.judging.history import History
from tests.judging.ledger import Line

#: Besides the request that is under way, a Python job may make this many once a budget is used up.
FURTHER_REQUESTS_MAX = 1
#: An idle worker notices within this time that a budget has room.
NOTICING_S = 4
#: A stopped run is expected to need this multiple of its cost.
STOPPED_FACTOR = 2


def _end(request: Line) -> float:
    return request["t"] + request["seconds"]


def _while_short(history: History) -> list[Line]:
    """Return the requests before the limit was lifted."""
    return [it for it in history["bill_request"] if it["t"] < history["bill_limit"][-1]["t"]]


def _answered_within(history: History, since: float, until: float) -> list[Line]:
    return [it for it in history["bill_request"] if since < _end(it) <= until]


@checker
def bill_bound(history: History) -> Findings:
    """Once the answers of a period have reached the limit, only the running jobs pay a little."""
    late = Counter[int]()
    for request in _while_short(history):
        limit = history["bill_limit"][0]
        now = request["t"]
        since = now - limit["period_s"]
        faults = history.faults_anywhere(since, now)
        known_at = now - (2 * history.heartbeat_s if faults else history.spread_s)
        answered = _answered_within(history, since, known_at)
        # A kill loses the requests that were under way.
        kills = [it for it in faults if it.kind == "kill"]
        lost = [it for it in answered if any(it["t"] <= k.start <= _end(it) + 1 for k in kills)]
        cents = sum(it["cents"] for it in answered if it not in lost)
        if round(cents, 2) < limit["cents"]:
            continue
        late[request["number"]] += 1
        start = next(it for it in history["bill_start"] if it["number"] == request["number"])
        is_new = start["t"] >= known_at
        if is_new or late[request["number"]] > FURTHER_REQUESTS_MAX:
            yield Finding(
                f"{request['name']} pays at {history.at(now)}, after {cents:.0f} cents in the "
                f"period; {named(faults)}"
            )


@checker
def bill_drops(history: History) -> Findings:
    for drop in history["bill_drop"]:
        if not history.faults_anywhere(drop["t"] - history.aftermath_s, drop["t"]):
            yield Finding(f"a request of {drop['name']} is dropped at {history.at(drop['t'])}")


@checker
def bill_waits(history: History) -> Findings:
    """Jobs idle only while the most expensive task would not fit. In the end, all tasks finish."""
    for task in history["bill_open"]:
        yield Finding(f"a task is still {task['stage']}: {task['why']}")
    if not history["bill_order"]:
        return
    limit, lifted = history["bill_limit"][0], history["bill_limit"][-1]
    needed = STOPPED_FACTOR * max(it["cents"] for it in history["bill_order"])
    finishes = {it["name"]: it["t"] for it in reversed(history["bill_finish"])}
    all_done = max(finishes.get(it["name"], math.inf) for it in history["bill_order"])
    first = history["bill_order"][-1]["t"] + NOTICING_S
    for now in range(math.ceil(first), int(min(lifted["t"], all_done))):
        since = now - NOTICING_S
        if any(it["t"] <= now and since <= _end(it) for it in history["bill_request"]):
            continue
        # All of a run's cost dates from its last report, which a stopped run makes at its end.
        period_since = since - limit["period_s"]
        ends = (it for it in history["bill_end"] if period_since < it["t"] <= now)
        runs = {it["number"] for it in (*_answered_within(history, period_since, now), *ends)}
        cents = sum(it["cents"] for it in history["bill_request"] if it["number"] in runs)
        if cents + needed < limit["cents"] and not history.faults_anywhere(since, now):
            yield Finding(f"nothing runs at {history.at(now)}, after only {cents:.0f} cents")
            return


def cents_of(history: History) -> Counter[str]:
    """
    Return what was paid while the budget was short, and how much of that had to be paid again.

    The figures for `later` leave out the first period, in which the tasks' costs are unknown.
    """
    last = {(it["name"], it["position"]): it for it in history["bill_request"]}
    cents = Counter[str]()
    for request in _while_short(history):
        is_wasted = last[request["name"], request["position"]] is not request
        first_ends = history["bill_order"][0]["t"] + history["bill_limit"][0]["period_s"]
        for span in ("all", "later") if request["t"] > first_ends else ("all",):
            cents[f"{span}_cents_paid"] += round(request["cents"])
            cents[f"{span}_cents_wasted"] += round(request["cents"]) * is_wasted
    return cents
