"""
Generate the table of docs/reference/log-events.md from the calls of `Log` in the source.

The source gives each event's name and level. Its meaning is written on the page, where a new event
gets a row without one. Run `python -m tools.log_reference`. A test fails if the page is out of
date, or lacks a meaning.
"""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parent.parent
PAGE: Final = ROOT / "docs/reference/log-events.md"
_LEVELS: Final = ("error", "warning", "info")
_EVENT: Final = re.compile(r"[a-z]+\.[a-z_]+")
#: The table's comment and head, and its rows.
_TABLE: Final = re.compile(r"(?P<head><!-- generated.*\n\n(?:\|.*\n){2})(?P<rows>(?:\|.*\n)*)")


def _calls(tree: ast.AST, name: str) -> Iterator[list[ast.expr]]:
    """Yield the positional arguments of each call of a function or method with this name."""
    for node in ast.walk(tree):
        match node:
            case ast.Call(func=ast.Name(id=called) | ast.Attribute(attr=called)) if called == name:
                yield node.args


def events_in(source: str) -> Iterator[tuple[str, str]]:
    """
    Yield the name and the level of each event that a module logs.

    The name is a literal in the call of `Log`, or in the call of a function of the module that
    passes its parameter `event` on to `Log`.

    Raises:
        ValueError: A call of `Log` has another form, so its event would be missing from the page.
    """
    module = ast.parse(source)
    for function in ast.walk(module):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        has_parameter = any(parameter.arg == "event" for parameter in function.args.args)
        for arguments in _calls(function, "Log"):
            match arguments:
                case [ast.Constant(str(level)), ast.Constant(str(event)), *_]:
                    yield event, level
                case [ast.Constant(str(level)), ast.Name("event"), *_] if has_parameter:
                    for call in _calls(module, function.name):
                        yield _event_among(call), level
                case _:
                    raise ValueError(f"give `Log` a literal level and event in {function.name}()")


def _event_among(arguments: list[ast.expr]) -> str:
    for argument in arguments:
        match argument:
            case ast.Constant(str(text)) if _EVENT.fullmatch(text):
                return text
    raise ValueError(f"name the event with a literal in line {arguments[0].lineno}")


def _events() -> set[tuple[str, str]]:
    sources = (path.read_text() for name in ("cli", "mesh") for path in (ROOT / name).rglob("*.py"))
    # Other modules have classes of their own with the name `Log`.
    imports_log = re.compile(r"from mesh\.core\.effects import (\([^)]*|.*)\bLog\b")
    return {event for source in filter(imports_log.search, sources) for event in events_in(source)}


def _filled(table: re.Match[str]) -> str:
    meanings = {
        event: meaning.strip()
        for names, meaning in re.findall(r"(?m)^\|([^|]+)\|[^|]+\|(.*)\|$", table["rows"])
        for event in _EVENT.findall(names)
    }
    alike: dict[str, list[str]] = defaultdict(list)
    for event, level in sorted(_events(), key=lambda it: (_LEVELS.index(it[1]), it[0])):
        alike[f"{level} | {meanings.get(event, '')}"].append(f"`{event}`")
    rows = (f"| {', '.join(events)} | {cells} |\n" for cells, events in alike.items())
    return table["head"] + "".join(rows)


def render() -> str:
    """Return the page with today's events. Those with the same level and meaning share a row."""
    return _TABLE.sub(_filled, PAGE.read_text())


if __name__ == "__main__":
    PAGE.write_text(render())
