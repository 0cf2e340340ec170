"""The linearizability checker, on register histories with known results."""

from __future__ import annotations

from typing import cast

import pytest

from tests.simulations.linearizability import NEVER_US, Change, Outcome, linearize


def change(began: int, ended: int, *values: str) -> Change:
    """Build a compare-and-set from its old and new value, and any outcome and value found."""
    seen, wanted, outcome, found = (*values, "succeeded", "")[:4]
    return Change(began, ended, seen, wanted, cast("Outcome", outcome), found)


@pytest.mark.parametrize(
    ("changes", "is_linearizable"),
    [
        ([change(0, 1, "", "a"), change(2, 3, "a", "b")], True),
        # Both saw the initial value, and both succeeded.
        ([change(0, 5, "", "a"), change(0, 5, "", "b")], False),
        ([change(0, 5, "", "a"), change(0, 5, "", "b", "conflict", "a")], True),
        # A change lost a race before any other change began.
        ([change(3, 5, "", "a"), change(0, 1, "", "b", "conflict", "a")], False),
        # An unanswered change can explain what the next one found, but need not have succeeded.
        (
            [change(0, NEVER_US, "", "a", "unknown", ""), change(5, 6, "", "b", "conflict", "a")],
            True,
        ),
        ([change(0, NEVER_US, "", "a", "unknown", ""), change(5, 6, "", "b")], True),
        (
            [change(9, NEVER_US, "", "a", "unknown", ""), change(5, 6, "", "b", "conflict", "a")],
            False,
        ),
        # Overlapping changes may take effect in either order.
        ([change(0, 9, "b", "a"), change(1, 2, "", "b")], True),
        ([change(0, 1, "b", "a"), change(2, 3, "", "b")], False),
        ([], True),
    ],
)
def test_linearization_is_found_if_one_exists(changes: list[Change], is_linearizable: bool) -> None:
    order = linearize(changes, "")
    assert (order is not None) == is_linearizable


def test_long_history_is_checked_quickly() -> None:
    changes = [change(n, n + 3, str(n), str(n + 1)) for n in range(2_000)]
    assert linearize(changes, "0") == changes
