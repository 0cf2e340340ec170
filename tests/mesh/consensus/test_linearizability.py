"""The linearizability checker rejects exactly the non-linearizable histories."""

from __future__ import annotations

from itertools import permutations
from random import Random

import pytest

from tests.mesh.consensus.claims import Call, Command, step
from tests.mesh.consensus.linearizability import describe, is_linearizable, violations

POSSIBLE = {
    "one after the other": ("claim 1 from 0 to 1: 1", "claim 2 from 2 to 3: 1"),
    "at the same time either may be first": ("claim 1 from 0 to 9: 2", "claim 2 from 0 to 9: 2"),
    "a lost answer may have been a yes": ("claim 1 from 0", "claim 2 from 5 to 6: 1"),
    "or a no": ("claim 1 from 0", "claim 2 from 5 to 6: 2"),
    "or a yes much later": (
        "claim 1 from 0",
        "read 9 from 1 to 2: 0",
        "claim 2 from 3 to 4: 2",
        "release 2 from 5 to 6: yes",
        "claim 3 from 7 to 8: 1",
    ),
    "given back and taken": (
        "claim 1 from 0 to 1: 1",
        "release 1 from 2 to 3: yes",
        "claim 2 from 4 to 5: 2",
    ),
}
IMPOSSIBLE = {
    "two holders": ("claim 1 from 0 to 1: 1", "claim 2 from 2 to 3: 2"),
    "two holders at the same time": ("claim 1 from 0 to 9: 1", "claim 2 from 0 to 9: 2"),
    "an old state is read": ("claim 1 from 0 to 1: 1", "read 9 from 2 to 3: 0"),
    "read, and then unread": (
        "claim 1 from 0 to 9: 1",
        "read 8 from 1 to 2: 1",
        "read 9 from 3 to 4: 0",
    ),
    "a holder before it asked": ("claim 2 from 0 to 1: 1", "claim 1 from 2 to 3: 1"),
    "given back by who never had it": ("release 1 from 0 to 1: yes",),
}


@pytest.mark.parametrize("name", POSSIBLE)
def test_linearizable_history_passes(name: str) -> None:
    assert is_linearizable(describe(*POSSIBLE[name]))


@pytest.mark.parametrize("name", IMPOSSIBLE)
def test_non_linearizable_history_is_detected(name: str) -> None:
    calls = describe(*IMPOSSIBLE[name])
    assert violations(calls) == [calls]


def naive(calls: list[Call]) -> bool:
    """Check linearizability by brute force: all subsets of unanswered calls, all orders."""
    known = [call for call in calls if call.answered is not None]
    lost = [call for call in calls if call.answered is None]
    for chosen in range(1 << len(lost)):
        some = known + [call for n, call in enumerate(lost) if chosen >> n & 1]
        if any(explains(order) for order in permutations(some)):
            return True
    return False


def explains(order: tuple[Call, ...]) -> bool:
    holder = 0
    for place, call in enumerate(order):
        ends = [later.answered for later in order[place:] if later.answered is not None]
        if any(call.requested > end for end in ends):
            return False
        holder, answer = step(holder, call.command)
        if call.answered is not None and answer != call.answer:
            return False
    return True


def test_the_search_agrees_with_the_definition() -> None:
    random = Random(23)
    found = {True: 0, False: 0}
    for _ in range(1500):
        calls = []
        for number in range(1, random.randrange(2, 7)):
            kind = random.choice(("claim", "claim", "release", "read"))
            whose = random.randrange(1, 4) if kind == "release" else number
            call = Call(Command(kind, 0, whose), random.randrange(10))
            if random.random() < 0.8:
                call.answered = call.requested + random.randrange(1, 8)
                yes_or_no = kind == "release"
                call.answer = random.choice((True, False)) if yes_or_no else random.randrange(4)
            calls.append(call)
        is_possible = naive(calls)
        found[is_possible] += 1
        assert is_linearizable(calls) == is_possible, calls
    assert min(found.values()) > 100
