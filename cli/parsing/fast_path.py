"""
A fast parser for simple command lines, such as those that agents type.

Importing click takes longer than calling the node. This module therefore parses generated commands
with fully spelled options and valid values, and leaves help, errors, files and completion to click.
A test checks that the two parsers agree.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from cli.app import App
from cli.client.invoke import arguments_of, ask
from mesh.operations.spec import Argument, Operation
from mesh.operations.specs import GROUPS, OPERATIONS

#: Commands that have their own function but must start just as fast.
RUNS: Final = {
    "hook": "cli.coding_agents.hook:run",
    "edit": "cli.commands.edit:run",
    "continue": "cli.commands.resume_work:run",
    "mcp": "cli.coding_agents.mcp_stdio:run",
    "gate_check": "cli.commands.gate_check:run",
    "artifacts": "cli.commands.files:artifacts",
    "attach": "cli.commands.files:attach",
    "file_get": "cli.commands.files:get",
}
#: The global options.
_COMMON: Final = (
    Argument("json", "flag"),
    Argument("home"),
    Argument("session"),
)


#: Hand-written commands that behave like generated ones unless their extra options are used.
_PLAIN: Final = frozenset({"status"})


class _NotPlain(Exception):
    """The command line needs click."""


def parse(app: App, words: Sequence[str]) -> tuple[Operation, dict[str, Any]] | None:
    """Return the operation and arguments that *words* request, or None if click must parse them."""
    if "_MESH_COMPLETE" in os.environ:
        return None
    try:
        operation, typed = _read(words)
    except _NotPlain:
        return None
    if "home" in typed:
        app.set_home(Path(typed["home"]))
    app.session = typed.get("session", app.session)
    return operation, arguments_of(operation, typed)


def run_of(operation: Operation) -> Callable[[App, Operation, dict[str, Any]], int]:
    """Return the function that executes the command of *operation*."""
    if operation.name not in RUNS:
        return ask
    module, _, name = RUNS[operation.name].partition(":")
    found: Callable[[App, Operation, dict[str, Any]], int] = getattr(import_module(module), name)
    return found


def _read(words: Sequence[str]) -> tuple[Operation, dict[str, Any]]:
    operation, group = None, ""
    options = _by_option(_COMMON)
    typed: dict[str, Any] = {}
    places: list[str] = []
    left = iter(words)
    for word in left:
        if word.startswith("-"):
            name, sign, value = word.partition("=")
            argument = options.get(name)
            if argument is None or (sign and (argument.type == "flag" or name[1] != "-")):
                raise _NotPlain
            _take(argument, value if sign else left, typed)
        elif operation is None:
            name = f"{group}_{word}" if group else word
            if name in GROUPS:
                group = name
                continue
            operation = _operation(name)
            options |= _by_option(operation.arguments)
        else:
            places.append(word)
    if operation is None:
        raise _NotPlain
    _place(operation, places, typed)
    return operation, typed


def _operation(name: str) -> Operation:
    operation = OPERATIONS.get(name)
    if operation is None or not operation.is_command:
        raise _NotPlain
    if operation.is_by_hand and name not in _PLAIN:
        raise _NotPlain
    return operation


def _by_option(arguments: Sequence[Argument]) -> dict[str, Argument]:
    return {
        option: argument
        for argument in arguments
        if argument.is_typed and not argument.place
        for option in argument.options
    }


def _take(argument: Argument, source: str | Iterator[str], typed: dict[str, Any]) -> None:
    """Store an option's value: the text after its `=`, or the next word."""
    if argument.type == "flag":
        typed[argument.name] = True
        return
    text = source if isinstance(source, str) else next(source, "-")
    if text.startswith("-"):
        raise _NotPlain
    if argument.type in {"texts", "pairs"}:
        typed.setdefault(argument.name, []).append(_converted(argument, text))
    else:
        typed[argument.name] = _converted(argument, text)


def _place(operation: Operation, places: list[str], typed: dict[str, Any]) -> None:
    """Assign the positional words to the positional arguments."""
    for argument in operation.arguments:
        if argument.place and places:
            if argument.takes_all:
                typed[argument.name], places = places, []
            else:
                typed[argument.name] = _converted(argument, places.pop(0))
        if argument.required and argument.is_typed and argument.name not in typed:
            raise _NotPlain
    if places:
        raise _NotPlain


def _converted(argument: Argument, text: str) -> Any:
    if argument.type == "number" or (argument.choices and text not in argument.choices):
        raise _NotPlain
    if argument.type != "int":
        return text
    if not text.isascii() or not text.isdecimal():
        raise _NotPlain
    number, (low, high) = int(text), (argument.least, argument.most)
    if (low is not None and number < low) or (high is not None and number > high):
        raise _NotPlain
    return number
