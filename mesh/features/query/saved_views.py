"""Saved queries, stored as items of the kind `view` so that every member can run them."""

from __future__ import annotations

from typing import Final, TypedDict

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.errors import NotFound
from mesh.core.writes import Write
from mesh.features.query.listing import Listed, Order, Query, columns_of, parse_context, run_query
from mesh.operations.args import ViewListArgs, ViewSaveArgs, ViewShowArgs
from mesh.operations.context import Context
from mesh.worknode.items.compose import create_writes, shared_key, update_writes
from mesh.worknode.items.predicate import Predicate
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.syntax.fuzzy_match import alternatives, searchable
from mesh.worknode.syntax.text import Json, id_text, to_json
from mesh.worknode.system.folders import folder_named, folder_writes

KIND: Final = "view"
FOLDER: Final = "views"


class SavedView(TypedDict):
    """A named query; `below` is the id of the subtree that it searches."""

    id: str
    name: str
    where: str | None
    sort: str | None
    fields: str | None
    below: str | None


async def save(context: Context, args: ViewSaveArgs) -> SavedView:
    """Save a query under a name, replacing any query of that name."""
    replica = context.node.replica
    parsing = parse_context(context)
    # Validate the query before saving it.
    if args["where"] is not None:
        Predicate(args["where"], parsing).check_words()
    if args["sort"] is not None:
        Order.of(args["sort"], parsing)
    columns_of(args["fields"], parsing)
    below = id_text(resolve(replica, args["under"])) if args["under"] else None
    query = {"where": args["where"], "sort": args["sort"], "fields": args["fields"], "below": below}
    folder = folder_named(replica.store, FOLDER)
    composed = create_writes(
        parsing,
        author=replica.author,
        parent=folder,
        kind=KIND,
        title=args["name"],
        fields={name: value for name, value in query.items() if value is not None},
        key=shared_key(searchable(args["name"])),
    )
    writes: list[Write] = list(composed.writes)
    if replica.store.exists(composed.node):
        writes = list(update_writes(parsing, KIND, composed.node, set=query))
    writes[:0] = folder_writes(replica.store, FOLDER)
    await context.submit(writes)
    return _read(context.node.replica, composed.node)


async def views(context: Context, args: ViewListArgs) -> list[SavedView]:
    """List the saved queries by name."""
    return _all_views(context.node.replica)[: args["limit"]]


def _all_views(replica: Readable) -> list[SavedView]:
    saved_views = [
        _read(replica, view_id)
        for view_id in replica.store.tree.family(folder_named(replica.store, FOLDER))
    ]
    return sorted(saved_views, key=lambda view: searchable(view["name"]))


async def show(context: Context, args: ViewShowArgs) -> list[Listed]:
    """Run a saved query."""
    replica = context.node.replica
    view_id = worknode_id(
        folder_named(replica.store, FOLDER), CLASS_SHARED, shared_key(searchable(args["name"]))
    )
    if not replica.store.exists(view_id) or is_archived(replica.store, view_id):
        known = [view["name"] for view in _all_views(replica)]
        hint = alternatives(args["name"], known) if known else "create one: mesh view save NAME"
        raise NotFound(f"no saved query is named {args['name']!r:.200}", hint=hint)
    saved = _read(replica, view_id)
    query = Query(
        limit=args["limit"],
        past=args["past"],
        under=saved["below"],
        where=saved["where"],
        sort=saved["sort"],
        fields=saved["fields"],
    )
    return await run_query(context, query)


def _read(replica: Readable, view_id: WorknodeId) -> SavedView:
    reader = read_fields(replica, view_id)

    def value(name: str) -> Json:
        return to_json(reader.register(NS_PLAIN, name))

    return {
        "id": id_text(view_id),
        "name": value("title"),
        "where": value("where"),
        "sort": value("sort"),
        "fields": value("fields"),
        "below": value("below"),
    }
