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
from cli.client.invoke import arguments_of, execute
from mesh.operations.spec import Argument, Operation
from mesh.operations.specs import GROUPS, OPERATIONS

#: Commands that have their own function but must start just as fast.
RUNNERS: Final = {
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


class _NeedsClick(Exception):
    """The fast parser cannot handle this command line, so the click library must parse it."""


def parse(app: App, argv: Sequence[str]) -> tuple[Operation, dict[str, Any]] | None:
    """
    Parse a simple command line without importing click; return the operation and arguments.

    Returns None if click is needed, as for help, errors and files.
    """
    if "_MESH_COMPLETE" in os.environ:
        return None
    try:
        operation, parsed = _read(argv)
    except _NeedsClick:
        return None
    if "home" in parsed:
        app.set_home(Path(parsed["home"]))
    app.session = parsed.get("session", app.session)
    return operation, arguments_of(operation, parsed)


def run_of(operation: Operation) -> Callable[[App, Operation, dict[str, Any]], int]:
    """Return the function that executes the command of *operation*."""
    if operation.name not in RUNNERS:
        return execute
    module, _, name = RUNNERS[operation.name].partition(":")
    found: Callable[[App, Operation, dict[str, Any]], int] = getattr(import_module(module), name)
    return found


def _read(argv: Sequence[str]) -> tuple[Operation, dict[str, Any]]:
    operation = None
    group = ""
    options = _by_option(_COMMON)
    parsed: dict[str, Any] = {}
    positionals: list[str] = []
    remaining = iter(argv)
    for word in remaining:
        if word.startswith("-"):
            name, sign, value = word.partition("=")
            argument = options.get(name)
            if argument is None or (sign and (argument.type == "flag" or name[1] != "-")):
                raise _NeedsClick
            _store_option(argument, value if sign else remaining, parsed)
        elif operation is None:
            name = f"{group}_{word}" if group else word
            if name in GROUPS:
                group = name
                continue
            operation = _operation(name)
            options |= _by_option(operation.arguments)
        else:
            positionals.append(word)
    if operation is None:
        raise _NeedsClick
    _assign_positionals(operation, positionals, parsed)
    return operation, parsed


def _operation(name: str) -> Operation:
    operation = OPERATIONS.get(name)
    if operation is None or not operation.is_command:
        raise _NeedsClick
    if operation.has_custom_command and name not in _PLAIN:
        raise _NeedsClick
    return operation


def _by_option(arguments: Sequence[Argument]) -> dict[str, Argument]:
    return {
        option: argument
        for argument in arguments
        if argument.is_cli_argument and not argument.place
        for option in argument.options
    }


def _store_option(argument: Argument, source: str | Iterator[str], parsed: dict[str, Any]) -> None:
    """Store an option's value in *parsed*: the text after its `=`, or the next argument."""
    if argument.type == "flag":
        parsed[argument.name] = True
        return
    text = source if isinstance(source, str) else next(source, "-")
    if text.startswith("-"):
        raise _NeedsClick
    if argument.is_repeatable:
        parsed.setdefault(argument.name, []).append(_converted(argument, text))
    else:
        parsed[argument.name] = _converted(argument, text)


def _assign_positionals(
    operation: Operation, positionals: list[str], parsed: dict[str, Any]
) -> None:
    """Store the command line's *positionals* in *parsed*, under the operation's argument names."""
    for argument in operation.arguments:
        if argument.place and positionals:
            if argument.takes_all:
                parsed[argument.name], positionals = positionals, []
            else:
                parsed[argument.name] = _converted(argument, positionals.pop(0))
        if argument.required and argument.is_cli_argument and argument.name not in parsed:
            raise _NeedsClick
    if positionals:
        raise _NeedsClick


def _converted(argument: Argument, text: str) -> Any:
    if argument.type == "number" or (argument.choices and text not in argument.choices):
        raise _NeedsClick
    if argument.type != "int":
        return text
    if not text.isascii() or not text.isdecimal():
        raise _NeedsClick
    number = int(text)
    (low, high) = (argument.least, argument.most)
    if (low is not None and number < low) or (high is not None and number > high):
        raise _NeedsClick
    return number
