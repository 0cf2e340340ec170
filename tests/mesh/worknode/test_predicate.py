"""`list --where` conditions: their meaning, and safety on arbitrary input."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from mesh.core.errors import UsageError
from mesh.worknode.items.parsing import ParseContext
from mesh.worknode.items.predicate import CONDITION_CHARACTERS_MAX, Predicate, quoted

NOW_MS = 1_800_000_000_000  # 2027-01-15T08:00:00Z
PARSING = ParseContext(now_ms=NOW_MS)
TASK = {
    "id": "k7f2aaaa",
    "short": "k7f2",
    "title": "Fix the login",
    "kind": "task",
    "path": "/m/web/Fix the login",
    "status": "in_progress",
    "children": 0,
    "created": {"at": "2027-01-14T08:00:00.000Z", "by": "anna (1234abcd)"},
    "updated": {"at": "2027-01-15T07:00:00.000Z", "by": "ben (1234abcd)"},
    "fields": {
        "priority": 1,
        "due": "2027-01-16T08:00:00.000Z",
        "labels": ["bug", "Café"],
        "estimate": 7200,
        "size": "7",
        "comments": [{"text": "see the log", "author": "anna"}],
    },
}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('status != "completed" && due < now + 2d', True),
        ("due < now + 2h", False),
        ("due > now - 2h and due < 2027-02-01", True),
        ("status = in progress", True),
        ("status = doing", True),
        ("not status = done", True),
        ("priority = high", True),
        ("priority <= P1 and priority > 0", True),
        ("labels = BUG", True),
        ("labels in (web, bug)", True),
        ("labels in (web, api)", False),
        ("labels = cafe\u0301", True),
        ("title ~ LOGIN", True),
        ("title !~ login", False),
        ("comments ~ 'the log'", True),
        ("estimate >= 2h", True),
        ("estimate > 2h 1m", False),
        ("size > 5 or nothing_known = 1", True),
        ("size > 5 and nothing_known = 1", False),
        ("assignees", False),
        ("! assignees && labels", True),
        ("assignees = none and due != none", True),
        ("(kind = project or kind = task) and created_by ~ anna", True),
        ("kind = project or kind = task and created_by ~ ben", False),
        ("updated > now - 90m", True),
        ("tag = bug", True),
    ],
)
def test_conditions_evaluate_as_written(text: str, expected: bool) -> None:
    assert Predicate(text, PARSING)(TASK) is expected


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "is incomplete"),
        ("status =", "a value is missing"),
        ("status done", "operator between status and done"),
        ("(status = done", "a bracket is not closed"),
        ("status = done)", "unexpected"),
        ("labels in bug", "needs brackets"),
        ("prioritty < 2", "no field 'prioritty'"),
        ("due < 3 apples", "not a date"),
        ("priority = urgentish", "not a whole number"),
        ('title = "x', "cannot be read starting at"),
        ("(" * 100 + "due", "brackets are nested"),
        ("a" * (CONDITION_CHARACTERS_MAX + 1), "characters"),
    ],
)
def test_syntax_error_is_reported(text: str, reason: str) -> None:
    with pytest.raises(UsageError, match=reason):
        Predicate(text, PARSING)


PIECES = st.sampled_from(
    [*"()!=<>~,\"'\\&|", "and", "or", "not", "in", "now", "status", "due", "labels", "x", "1", " "]
)


@given(st.one_of(st.text(max_size=60), st.lists(PIECES, max_size=20).map(" ".join)))
def test_any_input_is_evaluated_or_refused(text: str) -> None:
    try:
        predicate = Predicate(text, PARSING)
    except UsageError:
        return
    assert predicate(TASK) in {True, False}


@given(st.text())
@example("NONE")
def test_quoted_value_is_literal(text: str) -> None:
    view = {**TASK, "title": text}
    assert Predicate(f"title = {quoted(text[:900])}", PARSING)(view) is (len(text) <= 900)
