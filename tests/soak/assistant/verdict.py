"""What the customers' pages, the provider, the bank and the operating system have seen."""

from __future__ import annotations

import statistics
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any

from tests.judging.history import History
from tests.judging.ledger import Line
from tests.soak.assistant.customers import APOLOGY
from tests.soak.assistant.lab import HOSTS
from tests.soak.checkers import LATE_GROWTH_MAX


def payments(history: History) -> Iterator[str]:
    paid = Counter((line["customer"], line["order"]) for line in history["paid"])
    returned = {(line["customer"], line["order"]) for line in history["returns"]}
    for customer, order in sorted(returned | set(paid)):
        count = paid[customer, order]
        if count != int((customer, order) in returned):
            yield f"order {order} of {customer} was paid {count} times"


def replies(history: History) -> Iterator[str]:
    """Each page has each of its questions once, with one whole reply of the provider."""
    generated = {(line["question"], line["text"]) for line in history["model"]}
    asked = defaultdict(list)
    for line in history["asks"]:
        asked[line["chat"]].append(line["question"])
    pages = {line["chat"]: line["turns"] for line in history["page"]}
    for chat, questions in asked.items():
        if chat not in pages:
            yield f"{chat} has not ended; its last question is {questions[-1]}"
            continue
        shown = [question for question, _ in pages[chat]]
        if sorted(shown) != sorted(questions):
            lost, doubled = Counter(questions) - Counter(shown), Counter(shown) - Counter(questions)
            yield f"{chat} has lost {list(lost)}, and doubled {list(doubled)}"
        for question, text in pages[chat]:
            if (question, text) not in generated and text != APOLOGY:
                yield f"{chat} shows {text!r} for {question}, which the provider has not said"
    for line in history["model"]:
        questions = [*line["earlier"], line["question"]]
        if len(set(questions)) < len(questions):
            yield f"the provider was given a question twice: {questions}"


def apologies(history: History) -> Iterator[str]:
    """The provider never fails, so a turn may fail only during a fault."""
    began = {line["question"]: line["t"] for line in history["asks"]}
    ended = {line["question"]: line["t"] for line in history["reads"]}
    for question in _failed_turns(history):
        if not history.faults_of(set(HOSTS), began[question], ended[question]):
            yield f"the reply to {question} has failed without a fault"


def _failed_turns(history: History) -> list[str]:
    return [asked for page in history["page"] for asked, text in page["turns"] if text == APOLOGY]


def memory(history: History) -> Iterator[str]:
    found = memory_mib(history)
    for host in sorted({*HOSTS} - {*found}):
        yield f"{host} has no samples of one process for the whole second half; run for longer"
    for host, (middle, last) in found.items():
        if last > middle * (1 + LATE_GROWTH_MAX):
            yield f"the memory of {host} grew from {middle} to {last} MiB in the second half"


def memory_mib(history: History) -> dict[str, tuple[float, float]]:
    """Return the median memory in the last tenth of each half, for the hosts that lived through."""
    begin_s, end_s = history["begin"][0]["t"], history["measured"][0]["t"]

    def between(samples: list[Line], first: float, last: float) -> list[Line]:
        return [it for it in samples if first <= (it["t"] - begin_s) / (end_s - begin_s) <= last]

    found = {}
    for host in HOSTS:
        samples = [sample for sample in history["sample"] if sample["host"] == host]
        lives = {sample["life"] for sample in between(samples, 0.45, 1)}
        ends = (between(samples, 0.45, 0.5), between(samples, 0.95, 1))
        if len(lives) == 1 and all(ends):
            found[host] = tuple(statistics.median(it["mib"] for it in end) for end in ends)
    return found


def prunings(history: History) -> Iterator[str]:
    for line in history["status"]:
        if not (line["pruning"] and line["pruning"]["generation"]):
            yield f"{line['host']} has never pruned"


def programs(history: History) -> Iterator[str]:
    for death in history["died"]:
        if not death["was_ordered"]:
            yield f"{death['life']} has ended by itself: {death['last_words']}"
    for line in history["hung"]:
        yield f"{line['life']} has not ended at SIGTERM"
    for line in history["internal_error"]:
        yield f"{line['log']} has {line['count']} times {line['error']}"
    for line in history["refusal"]:
        if line["status"] == 500:
            yield f"{line['method']} {line['path']} has crashed on {line['host']}"


CHECKS = (payments, replies, apologies, memory, prunings, programs)


def totals(history: History) -> dict[str, Any]:
    began = {line["question"]: line["t"] for line in history["asks"]}
    waits = sorted(line["t"] - began[line["question"]] for line in history["reads"]) or [0]
    return {
        "faults": Counter(fault.kind for fault in history.faults),
        "tenants": len({line["customer"] for line in history["asks"]}),
        "questions": len(began),
        "model_calls": len(history["model"]),
        "failed_turns": len(_failed_turns(history)),
        "reply_s": {"median": round(statistics.median(waits), 1), "max": round(waits[-1])},
        "payments": len(history["paid"]),
        "unknown_outcomes": len({line["order"] for line in history["looks_up"]}),
        "prunings": {line["host"]: line["pruning"] for line in history["status"]},
        "memory_mib": memory_mib(history),
        "stalls": len(history.stalls),
    }
