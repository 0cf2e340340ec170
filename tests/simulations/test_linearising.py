"""The linearizability checker, on register histories with known results."""

from __future__ import annotations

from typing import cast

import pytest

from simulations.linearising import NEVER_US, Answered, Change, order_of


def change(began: int, ended: int, *said: str) -> Change:
    """What was seen and wanted; what was answered, if not `made`; and what was found."""
    seen, wanted, answer, found = (*said, "made", "")[:4]
    return Change(began, ended, seen, wanted, cast("Answered", answer), found)


@pytest.mark.parametrize(
    ("changes", "is_one"),
    [
        ([change(0, 1, "", "a"), change(2, 3, "a", "b")], True),
        # Both have seen the first value, and both were let through.
        ([change(0, 5, "", "a"), change(0, 5, "", "b")], False),
        ([change(0, 5, "", "a"), change(0, 5, "", "b", "late", "a")], True),
        # It was late before anybody had changed anything.
        ([change(3, 5, "", "a"), change(0, 1, "", "b", "late", "a")], False),
        # One that was never answered explains what the next one found, and need not have been made.
        ([change(0, NEVER_US, "", "a", "unknown", ""), change(5, 6, "", "b", "late", "a")], True),
        ([change(0, NEVER_US, "", "a", "unknown", ""), change(5, 6, "", "b")], True),
        ([change(9, NEVER_US, "", "a", "unknown", ""), change(5, 6, "", "b", "late", "a")], False),
        # Later ones may come first, where they overlap.
        ([change(0, 9, "b", "a"), change(1, 2, "", "b")], True),
        ([change(0, 1, "b", "a"), change(2, 3, "", "b")], False),
        ([], True),
    ],
)
def test_linearization_is_found_if_one_exists(changes: list[Change], is_one: bool) -> None:
    order = order_of(changes, "")
    assert (order is not None) == is_one


def test_long_history_is_checked_quickly() -> None:
    changes = [change(n, n + 3, str(n), str(n + 1)) for n in range(2_000)]
    assert order_of(changes, "0") == changes
