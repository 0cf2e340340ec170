"""By the bank's ledger, each order is paid once, whichever tasks the mesh has made for it."""

from __future__ import annotations

from collections import defaultdict

from tests.judging.allowances import Allowance
from tests.judging.findings import Finding, Findings, checker
from tests.judging.history import History
from tests.judging.ledger import Line


def _calls(history: History) -> dict[str, list[Line]]:
    """Return the calls that the bank has not declined, by their order."""
    calls = defaultdict(list)
    for call in history["calls"]:
        calls[call["order"]].append(call)
    return calls


def _answers(history: History, order: str, *words: str) -> list[Line]:
    """Return the answers to questions about *order*. The ledger has a `repeat` as `yes`."""
    return [it for it in history["answers"] if order in it["text"] and it["word"] in words]


@checker
def orders_paid_twice(history: History) -> Findings:
    """Each further call for an order needs a `repeat` of its own."""
    for order, calls in _calls(history).items():
        for number, call in enumerate(calls):
            repeats = {it["id"] for it in _answers(history, order, "yes") if it["t"] <= call["t"]}
            if number > len(repeats):
                yield Finding(
                    f"{call['run']} makes call {number + 1} for {order} at "
                    f"{history.at(call['t'])}, after {len(repeats)} times repeat",
                    _why_paid_twice(history, call),
                )


def _why_paid_twice(history: History, call: Line) -> Allowance | None:
    fallbacks = (it for it in history["falls_back"] if it["order"] == call["order"])
    return Allowance.FALLBACK if any(it["t"] <= call["t"] for it in fallbacks) else None


@checker
def orders_skipped(history: History) -> Findings:
    """Without a person's no, a handler goes on only with the receipt of its own payment."""
    receipts = {(it["order"], it["account"], it["receipt"]) for it in history["calls"]}
    for it in history["accepts"]:
        is_own = (it["order"], it["account"], it["value"]) in receipts
        if not is_own and not _answers(history, it["order"], "no"):
            yield Finding(f"{it['run']} takes {it['value']!r} for {it['order']} {it['account']}")
    called = _calls(history)
    for task in history["sold"]:
        for order in task["orders"]:
            if order not in called and not _answers(history, order, "no"):
                yield Finding(f"{task['key']} is done, and the bank has no call for {order}")


@checker
def orders_in_doubt(history: History) -> Findings:
    """A person is asked or alerted about each call that has not returned."""
    returned = {it["receipt"] for it in history["returns"]}
    for call in history["calls"]:
        order = call["order"]
        is_asked = any(it["t"] >= call["t"] for it in _answers(history, order, "yes", "no"))
        is_alerted = any(order in alert["text"] for alert in history["alerts"])
        if call["receipt"] not in returned and not (is_asked or is_alerted):
            at = history.at(call["t"])
            yield Finding(f"nobody was told of the call of {call['run']} for {order} at {at}")


@checker
def replaced_results(history: History) -> Findings:
    """Below a majority, a result that a caller has read stays, unless a person has it run again."""
    finals = {task["key"]: task for task in history["sold"]}
    for read in history["reads"] if history["majority"] else ():
        final = finals.get(read["key"])
        if final is None or final["result"] == read["result"]:
            continue
        if not history.decisions(read["title"], "repair", "redrive", "fresh"):
            yield Finding(
                f"{read['host']} has read {read['result']} for {read['key']}, whose result is "
                f"now {final['result']}",
                Allowance.RESULT_AT_A_CUT if "runs_diverged" in final["flags"] else None,
            )
