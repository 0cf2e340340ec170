from __future__ import annotations

from typing import Any

import pytest

from capability.limits import REASON_BYTES_MAX
from mesh.core.errors import UsageError
from mesh.operations.arguments import ITEMS_MAX, VALUE_DEPTH_MAX, check
from mesh.operations.spec import Argument
from mesh.operations.specs import OPERATIONS

ARGUMENTS = (
    Argument("node", required=True),
    Argument("kind", choices=("task", "folder"), default="task"),
    Argument("limit", "int", least=1, most=10),
    Argument("timeout", "number", least=0, most=5),
    Argument("wait", "flag", default=False),
    Argument("after", "texts", default=()),
    Argument("set", "pairs", default=()),
)


def nested_list(levels: int) -> Any:
    value: Any = 1
    for _ in range(levels):
        value = [value]
    return value


def test_defaults_replace_absent_or_null_values() -> None:
    checked = check(ARGUMENTS, {"node": "x", "limit": None})
    assert checked == {
        "node": "x",
        "kind": "task",
        "limit": None,
        "timeout": None,
        "wait": False,
        "after": (),
        "set": (),
        "session": None,
        "answer": "full",
    }


def test_valid_values_are_accepted() -> None:
    args = {
        "node": "x",
        "kind": "folder",
        "limit": 10,
        "timeout": 1.5,
        "wait": True,
        "after": ["a", "b"],
        "set": [["f", nested_list(VALUE_DEPTH_MAX)], ["g", None]],
        "session": "agent",
    }
    checked = check(ARGUMENTS, args)
    assert checked["after"] == ("a", "b") and checked["set"][1] == ("g", None)
    assert checked["session"] == "agent"


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ([], "JSON object"),
        ({}, "node is missing"),
        ({"node": 1}, "invalid node: 1"),
        ({"node": "x" * 100_000}, "at most"),
        ({"node": "\ud800"}, "Unicode"),
        ({"node": "x", "nonsense": 1}, "nonsense"),
        ({"node": "x", "kind": "other"}, "task, folder"),
        ({"node": "x", "limit": 0}, "1 to 10"),
        ({"node": "x", "limit": 11}, "1 to 10"),
        ({"node": "x", "limit": 10**400}, "1 to 10"),
        ({"node": "x", "limit": 1.5}, "whole number"),
        ({"node": "x", "limit": True}, "number"),
        ({"node": "x", "timeout": float("nan")}, "number"),
        ({"node": "x", "timeout": 1e9}, "0 to 5"),
        ({"node": "x", "wait": 1}, "true or false"),
        ({"node": "x", "after": "a"}, "a list"),
        ({"node": "x", "after": [1]}, "a string"),
        ({"node": "x", "after": ["a"] * (ITEMS_MAX + 1)}, "at most"),
        ({"node": "x", "set": [["f"]]}, "[name, value]"),
        ({"node": "x", "set": [["f", nested_list(VALUE_DEPTH_MAX + 1)]]}, "deeper"),
    ],
)
def test_invalid_value_is_named(args: object, message: str) -> None:
    with pytest.raises(UsageError) as caught:
        check(ARGUMENTS, args)
    assert message in f"{caught.value.message} {caught.value.hint}"
    assert caught.value.hint


def test_pairs_may_be_written_as_an_object() -> None:
    adds = (Argument("add", "pairs"), Argument("set", "pairs"))
    checked = check(adds, {"add": {"labels": ["a", "b"], "n": 1}, "set": {"labels": ["a", "b"]}})
    assert checked["add"] == (("labels", "a"), ("labels", "b"), ("n", 1))
    assert checked["set"] == (("labels", ["a", "b"]),)


def test_reason_is_limited_to_what_an_entry_can_hold() -> None:
    (reason,) = (
        argument for argument in OPERATIONS["revoke"].arguments if argument.name == "reason"
    )
    assert reason.bytes_max == REASON_BYTES_MAX


@pytest.mark.parametrize("value", ["\ud800", ["\ud800"], {"\ud800": 1}])
def test_a_field_value_must_be_unicode(value: Any) -> None:
    with pytest.raises(UsageError, match="invalid set"):
        check(OPERATIONS["update"].arguments, {"node": "/", "set": [["title", value]]})
