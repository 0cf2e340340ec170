"""A child is under its parent's limits and in its region, is made once, and ends with it."""

from __future__ import annotations

import itertools
import math

from tests.judging.allowances import Allowance
from tests.judging.findings import Finding, Findings, checker, named
from tests.judging.history import History
from tests.judging.ledger import Line

#: A run that another machine has claimed before a stop arrived there begins within this time.
STOP_S = 2


@checker
def family_limits(history: History) -> Findings:
    """No child starts while a stop covers its article, or once a budget over it is used up."""
    for limit in history["wiki_limits"]:
        lifts = (it for it in history["wiki_lifts"] if it["name"] == limit["name"])
        until = min((it["t"] for it in lifts if it["t"] >= limit["t"]), default=math.inf)
        since = _in_force_since(history, limit)
        for start in history["wiki_starts"]:
            if start["article"] in limit["articles"] and since + STOP_S < start["t"] < until:
                text = f"starts at {history.at(start['t'])}, despite the {limit['kind']}"
                yield _finding(history, start, f"{text} {limit['name']}", since=limit["t"])


def _in_force_since(history: History, limit: Line) -> float:
    if limit["kind"] == "stop":
        return limit["t"]
    payments = [it["t"] for it in history["wiki_pays"] if it["article"] in limit["articles"]]
    return max(limit["t"], [*payments[limit["dollars"] - 1 :], math.inf][0])


@checker
def family_endings(history: History) -> Findings:
    for ships in history["wiki_ships"]:
        at = history.at(ships["t"])
        for refund in history["wiki_refunds"]:
            if refund["article"] == ships["article"] and refund["t"] < ships["t"]:
                yield _finding(history, ships, f"ships at {at}, after its article's refund")
        for given_up in history["wiki_gives_up"]:
            if given_up["piece"] == ships["piece"] and given_up["t"] + STOP_S < ships["t"]:
                yield _finding(history, ships, f"ships at {at}, although it was given up")


@checker
def family_children(history: History) -> Findings:
    for start in history["wiki_starts"]:
        if start["regions"] and start["region"] not in start["regions"]:
            yield Finding(f"piece {start['piece']} has the region {start['region']!r}")
    for first, second in itertools.combinations(history["wiki_starts"], 2):
        if first["piece"] == second["piece"] and first["task"] != second["task"]:
            yield _finding(history, second, "has a second task")


@checker
def family_failures(history: History) -> Findings:
    """Neither a limit nor a worker with other code makes an article fail."""
    for refund in history["wiki_refunds"]:
        if refund["cause"] != "cancelled" and not refund["may_fail"]:
            yield Finding(f"article {refund['article']} has {refund['cause']}: {refund}")


def _finding(history: History, line: Line, text: str, since: float = -math.inf) -> Finding:
    """These rules hold among connected machines, also during a deployment."""
    faults = [it for it in history.faults_anywhere(since, line["t"]) if it.kind != "terminate"]
    allowance = Allowance.APART if faults else None
    return Finding(f"piece {line['piece']} {text}; {named(faults)}", allowance)
