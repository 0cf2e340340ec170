"""Each check of the example's soak passes a sound ledger, and fails one with its fault."""

import pytest

from tests.judging.history import History
from tests.soak.assistant.customers import APOLOGY
from tests.soak.assistant.lab import HOSTS
from tests.soak.assistant.verdict import CHECKS

TURN = ["Question 1", "Question 1 a1 Bye."]


def ledger(*, turns=(TURN,), payments=1, earlier=(), growth=1.05, life_s=1000, generation=1):
    lines = [
        {"t": 0, "event": "begin", "middle": None},
        {"t": 1, "event": "asks", "customer": "acme", "chat": "chat1", "question": TURN[0]},
        {"t": 2, "event": "model", "question": TURN[0], "text": TURN[1], "earlier": earlier},
        {"t": 3, "event": "reads", "question": TURN[0]},
        {"t": 4, "event": "returns", "customer": "acme", "order": 1},
        *[{"t": 5, "event": "paid", "customer": "acme", "order": 1}] * payments,
    ]
    for host in HOSTS:
        for t in range(0, 1000, 10):
            facts = {"t": t, "host": host, "life": f"{host}.{t // life_s}"}
            lines.append({"event": "sample", **facts, "mib": 100 * (growth if t > 700 else 1)})
    return [
        *sorted(lines, key=lambda line: line["t"]),
        {"t": 1000, "event": "measured"},
        {"t": 1000, "event": "calm"},
        {"t": 1001, "event": "page", "chat": "chat1", "turns": turns},
        {"t": 1002, "event": "status", "host": "h1", "pruning": {"generation": generation}},
    ]


@pytest.mark.parametrize(
    ("facts", "failing"),
    [
        ({}, []),
        ({"payments": 0}, ["payments"]),
        ({"payments": 2}, ["payments"]),
        ({"turns": []}, ["replies"]),
        ({"turns": [TURN, TURN]}, ["replies"]),
        ({"turns": [[TURN[0], "Question 1 a1 Question 1 a2 Bye."]]}, ["replies"]),
        ({"earlier": [TURN[0]]}, ["replies"]),
        ({"turns": [[TURN[0], APOLOGY]]}, ["apologies"]),
        ({"growth": 1.11}, ["memory"]),
        ({"life_s": 600}, ["memory"]),
        ({"generation": 0}, ["prunings"]),
    ],
)
def test_a_check_fails_only_for_its_fault(facts, failing):
    history = History(ledger(**facts))

    assert [check.__name__ for check in CHECKS if list(check(history))] == failing
