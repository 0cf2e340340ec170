"""The fast argument parser agrees with click."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cli.app import App
from cli.parsing import fast_path
from cli.parsing.from_spec import command_of
from mesh.core.errors import UsageError
from mesh.operations.spec import Argument, Operation
from mesh.operations.specs import OPERATIONS

GENERATED = [
    operation
    for operation in OPERATIONS.values()
    if operation.is_command and not operation.has_custom_command
]
VALUES = ["a", "a=b", "=b", "1", "07", "-1", "--json", "", "x y", "node.created", "é", "99999"]


def parse_with_click(operation: Operation, argv: list[str]) -> tuple[dict[str, Any], str, bool]:
    found = []
    app = App()

    def run(_: App, __: Operation, args: dict[str, Any]) -> int:
        found.append(args)
        return 0

    command_of(operation, run).main(argv, standalone_mode=False, obj=app)
    return found[0], app.session, app.is_json


@st.composite
def lines(draw: st.DrawFn) -> tuple[Operation, list[str]]:
    operation = draw(st.sampled_from(GENERATED))
    options = [option for argument in operation.arguments for option in argument.options]
    argv: list[str] = []
    for _ in range(draw(st.integers(0, 5))):
        value = draw(st.sampled_from(VALUES))
        option = draw(st.sampled_from([*options, "--session", "--json", "--", "--nonsense"]))
        forms = [[value], [option], [option, value], [f"{option}={value}"], [f"{option}{value}"]]
        argv += draw(st.sampled_from(forms))
    return operation, argv


@given(lines())
def test_fast_path_matches_click(line: tuple[Operation, list[str]]) -> None:
    operation, argv = line
    app = App()
    try:
        found = fast_path.parse(app, [*operation.words, *argv])
    except UsageError:
        with pytest.raises(UsageError, match="is not"):
            parse_with_click(operation, argv)
        return
    if found is not None:
        assert found[0] is operation
        assert (found[1], app.session, "--json" in argv) == parse_with_click(operation, argv)


@pytest.mark.parametrize(
    "argv",
    [
        ["list", "--limit", "5"],
        ["--json", "--session", "ada", "create", "A title", "-p", "1", "--set", "a=b", "--set=c=d"],
        ["show", "a", "b", "--json"],
        ["search", "x", "--under=/acme"],
        ["status"],
    ],
)
def test_common_agent_commands_take_the_fast_path(argv: list[str]) -> None:
    assert fast_path.parse(App(), argv) is not None


@pytest.mark.parametrize(
    "argv",
    [
        [],
        ["--help"],
        ["list", "-h"],
        ["status", "--watch"],
        ["down"],
        ["nonsense"],
        ["show"],
        ["list", "x"],
    ],
)
def test_other_commands_fall_back_to_click(argv: list[str]) -> None:
    assert fast_path.parse(App(), argv) is None


def test_argument_lists_its_option_spellings() -> None:
    assert Argument("claim_next").options == ["--claim-next"]
    assert Argument("priority", option="-p/--priority").options == ["-p", "--priority"]


def test_field_after_a_task_accepts_natural_syntax() -> None:
    found = fast_path.parse(App(), ["update", "a1b2", "status=done", "/x=y", "--set", "priority=1"])
    assert found is not None
    assert found[1] == {"node": ["a1b2", "/x=y"], "set": [["priority", "1"], ["status", "done"]]}


def test_search_terms_need_no_quotes() -> None:
    found = fast_path.parse(App(), ["search", "call", "the bank", "--limit", "3"])
    assert found is not None and found[1] == {"text": "call the bank", "limit": 3}
