"""The exclusive claim state machine: one holder despite duplicate or late requests."""

from __future__ import annotations

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from crdt.codec import decode
from mesh.consensus.holdings import Claim, Ended, Holdings, claim_of, command_of
from mesh.consensus.state import State

LOT, TASK = b"l" * 16, b"t" * 16


def claim(who: str, number: int, **more: Any) -> Claim:
    """Return a claim by *who*, given as "NODE" or "NODE:SESSION"."""
    node, _, session = who.partition(":")
    return Claim(LOT, TASK, node.encode() * 32, session.encode(), number, **more)


def test_first_claimant_holds_until_the_claim_ends() -> None:
    group = Holdings()
    first = group.apply(1, claim("a", 10))
    assert first is not None and first.index == 1
    assert group.apply(2, claim("b", 5)) == first
    second = group.apply(3, claim("b", 6, over=1))
    assert second is not None and (second.index, second.holder) == (3, b"b" * 32)


def test_repeated_claim_is_idempotent_and_stale_release_is_ignored() -> None:
    group = Holdings()
    group.apply(1, claim("a", 10))
    again = group.apply(2, claim("a", 11))
    assert again is not None and again.index == 1
    # Delayed messages that were sent earlier.
    assert group.apply(3, claim("a", 10)) is None
    assert group.apply(4, claim("a", 10, wants=False)) is None
    held = group.apply(5, claim("b", 1))
    assert held is not None and held.holder == b"a" * 32
    group.apply(6, claim("a", 11, wants=False))
    free = group.apply(7, claim("b", 2))
    assert free is not None and free.index == 7


def test_duplicate_request_does_not_reacquire_a_released_claim() -> None:
    group = Holdings()
    group.apply(1, claim("a", 10))
    found = group.apply(2, claim("a", 10, over=1))
    assert found is not None and found.index == 1, "no new permit"


def test_sessions_of_a_node_take_turns() -> None:
    group = Holdings()
    group.apply(1, claim("a:x", 10))
    held = group.apply(2, claim("a:y", 11))
    assert held is not None and held.session == b"x"
    # The node has restarted, and none of its sessions holds the task.
    taken = group.apply(3, claim("a:y", 12, is_alone=True))
    assert taken is not None and (taken.index, taken.session) == (3, b"y")
    late = group.apply(4, claim("a:x", 11, is_alone=True))
    assert late is not None and late.session == b"y", "it was sent before the other got it"


def test_ended_claims_are_forgotten() -> None:
    group = Holdings()
    group.apply(1, claim("a", 10))
    other = Claim(b"m" * 16, TASK, b"b" * 32, b"", 1, ended=(Ended(LOT, 1), Ended(LOT, 7)))
    group.apply(2, other)
    assert set(group.held) == {b"m" * 16}


@given(
    st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 4), st.booleans(), st.integers(0, 6)))
)
def test_all_voters_reach_the_same_state(asked: list[tuple[str, int, bool, int]]) -> None:
    one, other = Holdings(), Holdings()
    for index, (who, number, wants, over) in enumerate(asked, 1):
        command = claim(who, number, wants=wants, over=over)
        assert claim_of(decode(command_of(command), size_max=1_000)) == command
        assert one.apply(index, command) == other.apply(index, command)
        other = State.decode(State(other).encode()).holdings
    assert one == other
