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
_ITEM_METAVARS: Final = frozenset({"FIRST", "ITEM", "ON", "SECOND", "TASK"})


def with_ids(
    app: App, operation: Operation, args: Mapping[str, Any], error: MeshError
) -> dict[str, Any]:
    """
    Return *args* with an item's id in place of the title that *error* reports as not found.

    This happens only at a terminal, and if exactly one item has that title.

    Raises:
        MeshError: *error* in any other case, possibly with a suggestion.
    """
    from mesh.worknode.syntax.fuzzy_match import searchable  # noqa: PLC0415 - only after an error

    names = {
        argument.name
        for argument in operation.arguments
        if {argument.place, argument.value} & _ITEM_METAVARS
    }
    named = {name: value for name, value in args.items() if name in names}
    # Every version of the node quotes the reference that it could not resolve.
    text = next((text for text in _texts(named) if f"{text!r:.200}" in error.message), None)
    if error.code != NotFound.code or text is None:
        raise error
    matches = app.call("search", {"text": text, "limit": _NEAREST})
    exact = [match for match in matches if searchable(match["title"] or "") == searchable(text)]
    if not exact and any(map(str.isdigit, text)):
        # Plans number their tasks in the title: `T012 Create the model`.
        exact = [m for m in matches if (m["title"] or "").partition(" ")[0].strip("*:.") == text]
    if len(exact) == 1 and sys.stdin.isatty():
        return {
            **args,
            **{name: _replace_title(value, text, exact[0]) for name, value in named.items()},
        }
    if not matches:
        raise error
    found = (exact or matches)[0]
    folder = one_line(found["path"].rpartition("/")[0])
    hint = f"{short(found)} in {folder} has that title: use its id"
    if not exact:
        hint = f"did you mean {short(found)}  {one_line(found['title'])}?"
    raise NotFound(error.message, hint=hint) from None


def _texts(named: Mapping[str, Any]) -> Iterator[str]:
    for value in named.values():
        yield from (item.strip() for item in (value if isinstance(value, list) else [value]))


def _replace_title(value: Any, text: str, found: dict[str, Any]) -> Any:
    """Return the argument *value* with the title *text* replaced by the id of the item *found*."""
    if isinstance(value, list):
        return [_replace_title(item, text, found) for item in value]
    return found["id"] if value.strip() == text else value
