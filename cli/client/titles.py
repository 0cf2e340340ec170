"""
Titles as item arguments.

People type the title that a listing has just shown, wherever that item is in the tree. Programs get
an error that names the id instead, because their next title might be ambiguous.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from cli.output.render import one_line, short
from mesh.core.errors import MeshError, NotFound

if TYPE_CHECKING:
    from cli.app import App
    from mesh.operations.spec import Operation

#: Search results that are examined for an exact title.
_NEAREST: Final = 20
#: The metavars of arguments that name an item.
_NAMES: Final = frozenset({"FIRST", "ITEM", "ON", "SECOND", "TASK"})


def with_ids(
    app: App, operation: Operation, args: Mapping[str, Any], error: MeshError
) -> dict[str, Any]:
    """
    Return *args* with an id in place of the title that *error* reports as not found.

    Raises:
        MeshError: *error*, possibly with a suggestion.
    """
    from mesh.worknode.fuzzy_match import searchable  # noqa: PLC0415 - only after an error

    names = {one.name for one in operation.arguments if {one.place, one.value} & _NAMES}
    named = {name: value for name, value in args.items() if name in names}
    text = next(
        (one for one in _texts(named) if error.message == f"no Worknode {one!r:.200}"), None
    )
    if text is None:
        raise error
    near = app.call("search", {"text": text, "limit": _NEAREST})
    same = [one for one in near if searchable(one["title"] or "") == searchable(text)]
    if len(same) == 1 and sys.stdin.isatty():
        return {**args, **{name: _put(value, text, same[0]) for name, value in named.items()}}
    if not near:
        raise error
    found = (same or near)[0]
    where = one_line(found["path"].rpartition("/")[0])
    there = f"there is {short(found)} in {where}: give its id"
    if not same:
        there = f"did you mean {short(found)}  {one_line(found['title'])}?"
    raise NotFound(error.message, hint=there) from None


def _texts(named: Mapping[str, Any]) -> Iterator[str]:
    for value in named.values():
        yield from (one.strip() for one in (value if isinstance(value, list) else [value]))


def _put(value: Any, text: str, found: dict[str, Any]) -> Any:
    """Return *value* with *text* replaced by the id of *found*."""
    if isinstance(value, list):
        return [_put(one, text, found) for one in value]
    return found["id"] if value.strip() == text else value
