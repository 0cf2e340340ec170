"""A step with `once` is called again only after a person's yes. No fault excuses these."""

from __future__ import annotations

import math
from collections import defaultdict

from tests.judging.findings import Finding, Findings, checker
from tests.judging.history import History
from tests.judging.ledger import Line

#: By then, a result that has arrived has closed its question.
CLOSING_S = 3


def _payments(history: History) -> dict[str, list[Line]]:
    """Return the calls that the bank has not declined, by the name of their step."""
    payments = defaultdict(list)
    for payment in history["pays"]:
        payments[payment["name"]].append(payment)
    return payments


def _answers_about(history: History, name: str) -> list[Line]:
    return [answer for answer in history["answers"] if repr(name) in answer["text"]]


@checker
def second_payments(history: History) -> Findings:
    """Each further call needs a yes of its own."""
    for name, payments in _payments(history).items():
        answers = _answers_about(history, name)
        for number, payment in enumerate(payments):
            yeses = {it["id"] for it in answers if it["word"] == "yes" and it["t"] <= payment["t"]}
            if number > len(yeses):
                yield Finding(
                    f"{payment['run']} makes call {number + 1} of {name!r} at "
                    f"{history.at(payment['t'])}, after {len(yeses)} times yes"
                )


@checker
def receipts(history: History) -> Findings:
    """A handler goes on only with the result of a call, or with one that a person has given."""
    for receipt in history["receipt"]:
        name = receipt["name"]
        known = {it["run"] for it in history["paid"] if it["name"] == name}
        known |= {it["word"] for it in _answers_about(history, name)}
        if receipt["value"] not in known:
            yield Finding(f"{receipt['run']} has got {receipt['value']!r} from {name!r}")


@checker
def unknown_outcomes(history: History) -> Findings:
    """A handler never gets an error after which the bank may have paid."""
    for error in history["doubts"]:
        yield Finding(f"{error['run']} has got the error of {error['name']!r}")


@checker
def needless_questions(history: History) -> Findings:
    """No person is asked about a call that was declined, or whose result has arrived."""
    declined = {line["name"] for line in history["declined"]}
    for name in sorted({*_payments(history), *declined}):
        payments = _payments(history)[name]
        results = [it for it in history["paid"] if it["name"] == name]
        for answer in _answers_about(history, name):
            known = [it for it in results if _must_know_result(history, answer, it)]
            is_calm = not history.faults_anywhere(-math.inf, answer["t"])
            # In virtual time, the call after a yes can follow at the same instant.
            has_paid = any(it["t"] < answer["t"] for it in payments)
            is_unpaid = is_calm and name in declined and not has_paid
            # After a fresh start, a person decides whether an earlier result stands.
            if (known or is_unpaid) and not history.has_begun_afresh(answer["key"], answer["t"]):
                yield Finding(f"{answer['host']} is asked about {name!r}: {answer['text'][:200]}")


def _must_know_result(history: History, answer: Line, result: Line) -> bool:
    """Whether the result's host has lived to record it, and it has then reached every host."""
    faults = history.faults_anywhere(result["t"] - history.spread_s, answer["t"])
    return not faults and answer["t"] > result["t"] + history.spread_s + CLOSING_S
