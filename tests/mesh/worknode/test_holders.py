"""Who holds what, and since when each of a node's sessions has been at work."""

from __future__ import annotations

from capability.ops import OP_CLAIM
from crdt.cells import dot
from mesh.worknode.holders import Holders
from mesh.worknode.task_state import Step

ANNA, BEN = b"anna", b"ben"


def order(n: int) -> tuple[bytes, int, bytes]:
    """Even entries are Anna's, odd ones Ben's."""
    return (BEN if n % 2 else ANNA), n, b""


def claim(n: int, session: bytes) -> Step:
    return Step(n << 16, dot(n, 0), OP_CLAIM, session, 1, 0, ())


def test_a_session_works_since_its_last_claim_that_holds() -> None:
    holders = Holders(order)
    first, second = claim(2, b"one"), claim(4, b"one")
    holders.change(b"a", None, first)
    assert holders.sessions(ANNA) == {b"one": 2}
    holders.change(b"b", None, second)
    assert holders.sessions(ANNA) == {b"one": 4}
    holders.change(b"b", second, None)
    assert holders.sessions(ANNA) == {b"one": 2}
    holders.change(b"a", first, None)
    assert not holders.sessions(ANNA)
    assert not holders.authors()


def test_a_takeover_changes_who_holds_a_task() -> None:
    holders = Holders(order)
    mine, theirs = claim(2, b"one"), claim(3, b"two")
    holders.change(b"a", None, mine)
    holders.change(b"a", mine, theirs)
    assert holders.authors() == {BEN}
    assert list(holders.tasks((ANNA,))) == []
    assert list(holders.tasks(None)) == [b"a"]
    assert list(holders.lately) == [mine, theirs]
