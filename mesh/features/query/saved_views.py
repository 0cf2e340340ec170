"""Questions that have a name, so that everybody can ask them again: Worknodes of kind view."""

from __future__ import annotations

from typing import Any, Final

from capability.ids import CLASS_SHARED, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.errors import NotFound
from mesh.core.writes import Write
from mesh.features.query.listing import Order, columns_of, door_of, list_
from mesh.operations.context import Context
from mesh.worknode.compose import create_writes, shared_key, update_writes
from mesh.worknode.folders import folder_named, folder_writes
from mesh.worknode.fuzzy_match import alternatives, searchable
from mesh.worknode.names import is_archived
from mesh.worknode.predicate import Predicate
from mesh.worknode.reading import Readable, look
from mesh.worknode.resolve import resolve
from mesh.worknode.text import id_text, to_json

KIND: Final = "view"
FOLDER: Final = "views"
#: What is kept of a question, in the order in which it is shown.
ASKED: Final = ("where", "sort", "fields", "below")


async def save(context: Context, given: dict[str, Any]) -> dict[str, Any]:
    """Keep a question under its name, or change the one that has it."""
    replica, door = context.node.replica, door_of(context)
    # What could not be asked is not kept.
    if given["where"] is not None:
        Predicate(given["where"], door)
    if given["sort"] is not None:
        Order.of(given["sort"], door)
    columns_of(given["fields"], door)
    below = id_text(resolve(replica, given["under"])) if given["under"] else None
    asked = {name: given.get(name) for name in ASKED} | {"below": below}
    place = folder_named(replica.store, FOLDER)
    made = create_writes(
        door,
        author=replica.author,
        parent=place,
        kind=KIND,
        title=given["name"],
        fields={name: value for name, value in asked.items() if value is not None},
        key=shared_key(searchable(given["name"])),
    )
    writes: list[Write] = list(made.writes)
    if replica.store.exists(made.node):
        writes = list(update_writes(door, KIND, made.node, set=asked))
    writes[:0] = folder_writes(replica.store, FOLDER)
    await context.node.submit(writes, session=given["session"] or "")
    return _told(context.node.replica, made.node)


async def views(context: Context, given: dict[str, Any]) -> list[dict[str, Any]]:
    """Those that there are, by name."""
    replica = context.node.replica
    found = [
        _told(replica, node)
        for node in replica.store.tree.family(folder_named(replica.store, FOLDER))
    ]
    return sorted(found, key=lambda one: searchable(one["name"]))[: given["limit"]]


async def show(context: Context, given: dict[str, Any]) -> Any:
    """Ask the question of that name."""
    replica = context.node.replica
    node = worknode_id(
        folder_named(replica.store, FOLDER), CLASS_SHARED, shared_key(searchable(given["name"]))
    )
    if not replica.store.exists(node) or is_archived(replica.store, node):
        known = [one["name"] for one in await views(context, {"limit": None})]
        hint = alternatives(given["name"], known) if known else "make one: mesh view save NAME"
        raise NotFound(f"no view {given['name']!r:.200}", hint=hint)
    asked = _told(replica, node)
    listed = dict.fromkeys(("text", "kind", "status", "priority", "assignee", "label"))
    places = {"under": asked["below"], "archived": False, "astray": False, "mine": False}
    return await list_(context, {**given, **listed, **asked, **places})


def _told(replica: Readable, node: bytes) -> dict[str, Any]:
    sight = look(replica, node)
    asked = {name: to_json(sight.register(NS_PLAIN, name)) for name in ASKED}
    return {"id": id_text(node), "name": to_json(sight.register(NS_PLAIN, "title")), **asked}
