"""An arbiter gives each attempt to one node, and the starts of a rate to the nodes in turn."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from mesh.core.inputs import Now, RateCount
from mesh.swarm.clearances import CLEARANCE_MS, RETRY_MS_MAX, TURN_MS, Clearances, Ruling, Verdict

YES = Ruling(Verdict.YES)
TAKEN = Ruling(Verdict.TAKEN)


class Arbiter:
    """Clearances, with a log that has the claims in `claimed`."""

    def __init__(self):
        self.claimed = Counter()
        self.clearances = Clearances(self.claimed.__getitem__)

    def ask(self, node, task, at_ms, *counts, attempt=1):
        return self.clearances.decide(node, task, attempt, counts, Now(at_ms, at_ms))

    def start(self, node, task, at_ms, *counts):
        """Ask, and claim the task after a yes."""
        ruling = self.ask(node, task, at_ms, *counts)
        self.claimed[task] += ruling == YES
        return ruling


def rate(starts, period_ms=3_000, *, started=0, subtree=b"swarm"):
    return RateCount(subtree, starts, period_ms, started)


def test_an_attempt_is_clearanceted_to_one_node_until_the_clearance_lapses():
    arbiter = Arbiter()
    assert arbiter.ask(b"a", b"t", 0) == YES
    assert arbiter.ask(b"a", b"t", 0) == YES
    assert arbiter.ask(b"b", b"t", CLEARANCE_MS - 1) == TAKEN
    assert arbiter.ask(b"b", b"t", CLEARANCE_MS) == YES


def test_a_claimed_attempt_is_taken_and_the_next_is_free():
    arbiter = Arbiter()
    arbiter.start(b"a", b"t", 0)
    assert arbiter.ask(b"b", b"t", 1) == TAKEN
    assert arbiter.ask(b"b", b"t", 1, attempt=2) == YES


def test_only_its_holder_withdraws_a_clearance():
    arbiter = Arbiter()
    arbiter.ask(b"a", b"t", 0, rate(1))
    arbiter.clearances.withdraw(b"b", b"t")
    assert arbiter.ask(b"b", b"u", 0, rate(1)).verdict is Verdict.FULL
    arbiter.clearances.withdraw(b"a", b"t")
    assert arbiter.ask(b"b", b"t", 0, rate(1)) == YES


def test_starts_that_the_arbiter_did_not_clearance_count_too():
    arbiter = Arbiter()
    assert arbiter.ask(b"a", b"t", 0, rate(3, started=2)) == YES
    assert arbiter.ask(b"b", b"u", 0, rate(3, started=2)).verdict is Verdict.FULL


def test_a_refusal_names_the_rate_and_the_time_of_the_turn():
    arbiter = Arbiter()
    counts = rate(9, subtree=b"inner"), rate(1)
    arbiter.start(b"a", b"t", 0, *counts)
    waits = [arbiter.ask(b"%d" % node, b"u", 1_000, *counts) for node in range(4)]
    assert waits == [Ruling(Verdict.FULL, 1, ms) for ms in (2_000, 5_000, 8_000, RETRY_MS_MAX)]


def test_a_place_in_line_outlasts_a_long_period_but_not_an_unused_turn():
    arbiter = Arbiter()
    hourly = rate(1, 3_600_000)
    arbiter.start(b"a", b"t", 0, hourly)
    arbiter.ask(b"b", b"u", 1, hourly)
    assert arbiter.ask(b"a", b"u", 3_600_000, hourly).verdict is Verdict.FULL
    assert arbiter.ask(b"a", b"u", 3_600_001 + TURN_MS, hourly) == YES


@pytest.mark.parametrize("seed", range(5))
def test_a_rate_is_kept_used_and_shared_with_few_questions(seed):
    random = Random(seed)
    starts, nodes, period_ms, periods = random.randint(1, 8), random.randint(2, 20), 3_000, 40
    arbiter = Arbiter()
    # The first node is the arbiter itself, and always the quickest.
    delay_ms = {node: node and random.randint(20, 200) for node in range(nodes)}
    due_ms = dict(delay_ms)
    started = []
    questions = 0
    while (now_ms := min(due_ms.values())) < periods * period_ms:
        node = min(due_ms, key=due_ms.get)
        ruling = arbiter.start(b"%d" % node, b"%d" % len(started), now_ms, rate(starts))
        questions += 1
        if ruling == YES:
            started.append((now_ms, node))
        due_ms[node] = now_ms + ruling.retry_ms + delay_ms[node] + 1
    times_ms = [at_ms for at_ms, _ in started]
    assert all(b - a >= period_ms for a, b in zip(times_ms, times_ms[starts:], strict=False))
    assert len(started) >= 0.9 * starts * periods
    shares = Counter(node for _, node in started)
    assert min(shares[node] for node in range(nodes)) >= len(started) / nodes / 2 - 1
    assert questions <= 4 * len(started) + 2 * nodes * periods * period_ms / RETRY_MS_MAX
