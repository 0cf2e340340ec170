"""An order is charged once, does not ship after its refund, and has its lock to itself."""

from __future__ import annotations

import itertools
import math

from tests.judging.allowances import Allowance
from tests.judging.findings import Finding, Findings, checker, named
from tests.judging.history import History
from tests.judging.ledger import Line


@checker
def refunded_orders(history: History) -> Findings:
    effects = [*history["shop_charges"], *history["shop_ships"]]
    for refund, effect in itertools.product(history["shop_refunds"], effects):
        if effect["order"] == refund["order"] and effect["t"] > refund["t"]:
            text = f"{effect['event']} at {history.at(effect['t'])}, after its refund"
            yield _finding(history, effect, text)


@checker
def charged_keys(history: History) -> Findings:
    for first, second in itertools.combinations(history["shop_charges"], 2):
        if first["order"] == second["order"]:
            yield _finding(history, second, f"is charged again at {history.at(second['t'])}")


@checker
def order_locks(history: History) -> Findings:
    """An order has its lock from its first work until its last, with its child and its refund."""
    ends = {it["work"]: it["t"] for it in history["shop_rests"]}
    deaths = {it["life"]: it["t"] for it in history["died"]}
    redriven = {it["order"] for it in history["shop_redrives"]}
    begun = {it["order"] for it in history["shop_works"] if it["what"] != "refund"}
    works = [it for it in history["shop_works"] if it["lock"] and it["order"] in begun]
    for work, other in itertools.permutations(works, 2):
        if work["lock"] != other["lock"] or work["order"] == other["order"]:
            continue
        first = next(it for it in works if it["order"] == work["order"])
        # A task that is brought back waits in line again.
        since = work["t"] if work["order"] in redriven else first["t"]
        if since <= other["t"] < ends.get(work["work"], deaths.get(work["life"], math.inf)):
            text = (
                f"does its {other['what']} at {history.at(other['t'])} while order {work['order']}"
            )
            later = max(work, other, key=lambda it: it["t"])
            yield _finding(history, {**other, "t": later["t"]}, f"{text} has the lock")


@checker
def reasons_of_locks(history: History) -> Findings:
    for wait in history["shop_waits"]:
        if not wait["is_shown"]:
            yield Finding(f"the report does not say that {wait['task']} waits for a lock")


def _finding(history: History, line: Line, text: str) -> Finding:
    """These rules hold among connected machines, also during a deployment."""
    faults = [it for it in history.faults_anywhere(-math.inf, line["t"]) if it.kind != "terminate"]
    allowance = Allowance.APART if faults else None
    return Finding(f"order {line['order']} {text}; {named(faults)}", allowance)
