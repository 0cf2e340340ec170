"""
What `mesh export` has printed as JSON lines, brought into another mesh.

What stands for agents, messages and programs of the mesh from which it comes stays behind, and so
do its triggers, which would call people twice.
"""

from __future__ import annotations

import json
from typing import Any, Final

from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.schema import Field
from mesh.worknode.text import parse_nanoseconds

#: What each line has, beside more.
_KEYS: Final = frozenset({"id", "short", "kind", "title", "parent", "fields"})
_LEFT: Final = frozenset({"agent", "alert", "message", "process", "trigger"})
#: Who holds a task does so in the other mesh.
_HELD: Final = frozenset({"claimed", "in_progress"})
#: Links between Worknodes, as an import calls them.
LINKS: Final = {
    "depends_on": "blocks",
    "related": "related",
    "discovered_from": "discovered-from",
}


def is_export(text: str) -> bool:
    """Whether this begins with a line of such an export."""
    try:
        first = json.loads(text.lstrip().partition("\n")[0])
    except ValueError:
        return False
    return isinstance(first, dict) and first.keys() >= _KEYS


def read_export(text: str) -> list[Item]:
    """
    All that belongs to the work, each with the id that it has in its own mesh.

    Raises:
        UsageError: A line was cut off or changed; it is named.
    """
    views: dict[str, dict[str, Any]] = {}
    items: list[Item] = []
    number = 0
    try:
        for number, line in enumerate(text.split("\n"), 1):
            if line.strip():
                view = json.loads(line)
                views[view["id"]] = {**view, "line": number}
        # The folders of what stays behind would be empty.
        filled = {one["parent"] for one in views.values() if one["kind"] not in _LEFT}
        emptied = {one["parent"] for one in views.values()} - filled
        for view in views.values():
            number = view["line"]
            if view["kind"] not in _LEFT and view["parent"] and view["id"] not in emptied:
                items.append(_item(view, views))
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise UsageError(
            f"line {number} is not as it was exported: {error}", hint="export it again: mesh export"
        ) from None
    return items


def _item(view: dict[str, Any], views: dict[str, dict[str, Any]]) -> Item:
    above = views.get(view["parent"])
    parent = view["parent"] if above is not None and above["parent"] else ""
    item = item_of(view["id"], view["title"] or view["short"], view["kind"], parent, view["fields"])
    item.line = view["line"]
    status = view["status"]
    item.fields |= {
        "status": "pending" if status in _HELD else status,
        "created_at": ms_of(view["created"]["at"]),
    }
    item.links += [(LINKS["depends_on"], other) for other in view["fields"].get("depends_on", ())]
    return item


def item_of(id_: str, title: str, kind: str, parent: str, said: dict[str, Any]) -> Item:
    """An item with the fields of a Worknode as JSON shows them; what it waits for is not in it."""
    types = {field.name: field for field in KindRegistry().get(kind).fields}
    item = Item(id_, title, kind, parent)
    for name in said.keys() - {"title", "status", "comments", "blocks", "waived", *LINKS}:
        field = types.get(name, Field(name, value="any"))
        if field.type == "set" and field.value != "node":
            item.sets[name] = said[name]
        else:
            is_instant = field.value == "instant"
            item.fields[name] = ms_of(said[name]) if is_instant else said[name]
    item.comments = [{**each, "at": ms_of(each["at"])} for each in said.get("comments", ())]
    for name, type_ in LINKS.items():
        if name != "depends_on":
            item.links += [(type_, other) for other in said.get(name, ())]
    return item


def ms_of(text: str) -> int:
    """Of an instant as JSON has it."""
    return parse_nanoseconds(text) // 1_000_000
