"""The three-way merge of texts."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdt.text import CONFLICT_END, CONFLICT_START, DIFF_LINES_MAX, has_conflict, merge

TEXTS = st.lists(st.sampled_from(["", "a", "b", "c", "d"]), max_size=8).map("\n".join)


@pytest.mark.parametrize(
    ("base", "first", "second", "merged"),
    [
        ("a b c", "A b c", "a b C", "A b C"),
        ("a b c", "A b c", "a B c", "A B c"),
        ("a b c", "a c", "a b c d", "a c d"),
        ("a", "a b", "a b", "a b"),
        ("a", "a b", "a c", "a b c"),
        ("a b", "a x b", "a B", "a x B"),
        ("", "x", "y", "x y"),
    ],
)
def test_independent_changes_both_apply(base, first, second, merged):
    assert merge(*(text.replace(" ", "\n") for text in (base, first, second))).split() == (
        merged.split()
    )


def test_two_changes_of_one_line_conflict_and_both_stay():
    merged = merge("a\ntimeout 30\nz", "a\ntimeout 60\nz", "a\ntimeout 90\nZ")
    assert has_conflict(merged)
    assert merged.split("\n") == [
        *("a", CONFLICT_START, "timeout 60", "z"),
        *("=======", "timeout 90", "Z", CONFLICT_END),
    ]
    assert not has_conflict(f"the marker is `{CONFLICT_START}`")


def test_deleting_a_line_that_the_other_changed_is_a_conflict():
    assert has_conflict(merge("a\nb\nc", "a\nc", "a\nB\nc"))


@given(TEXTS, TEXTS)
def test_a_single_or_repeated_edit_applies_exactly(base, edited):
    assert merge(base, edited, base) == merge(base, base, edited) == edited
    assert merge(base, edited, edited) == edited


def test_a_very_long_change_is_one_hunk_and_loses_nothing():
    base = [str(n) for n in range(DIFF_LINES_MAX * 3)]
    first, second = ["top", *base[1:-1], "bottom"], [*base[:5], "middle", *base[6:]]
    merged = merge(*map("\n".join, (base, first, second)))
    assert has_conflict(merged)
    assert {"top", "middle", "bottom"} <= set(merged.split("\n"))


@pytest.mark.parametrize("second", ["bcde", "bcade"])
def test_a_move_neither_restores_nor_doubles_a_line(second):
    assert merge(*map("\n".join, ("abcde", "bcdea", second))) == "\n".join(second)
