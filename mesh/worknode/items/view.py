"""
Views: an item as the JSON document that people and programs see.

A view omits nothing that users wrote. Fields without a schema appear under their own names, and two
cells of one name but different namespace or type appear side by side. Names that start with `_` are
internal and hidden. Every view is a fresh document.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final, NotRequired, TypedDict, cast

from attrs import evolve

from capability.ids import TRASH, NodeKey, WorknodeId
from capability.ops import NS_CONFIG, NS_PLAIN
from capability.values import TAG_PAIRS, Value
from crdt.cells import COUNTER, LOG, REGISTER, CellKey, dot_entry
from crdt.classes import define, field
from crdt.codec import encode
from crdt.hlc import milliseconds
from mesh.core.handler_names import HANDLER
from mesh.worknode.items.kinds import ROOT_KIND, KindRegistry
from mesh.worknode.items.schema import NAMESPACE_NAMES, TYPE_NAMES, Kind
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import PathInfo, name_of, path_info, short_id, title_of
from mesh.worknode.lookup.reading import FieldReader, Gossiped, Readable, log, read_fields
from mesh.worknode.resumption.suspension import is_endless
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.redaction import replace_secrets, secrets_of
from mesh.worknode.syntax.text import Json, id_text, iso, to_json
from mesh.worknode.system.folders import base_of

#: Returns a member's name; empty if it is unknown.
Label = Callable[[NodeKey], str]

#: The prefix of internal fields.
HIDDEN: Final = "_"


class Authorship(TypedDict):
    """When a change was made, and by which member."""

    at: str | None
    by: str | None


class WorknodeSummary(TypedDict):
    """The keys that identify an item in a response: ids, kind, title and status."""

    id: str
    short: str
    kind: str
    title: str
    status: str | None
    #: Of a declared task.
    handler: NotRequired[str]


class WorknodeView(WorknodeSummary):
    """The full JSON document of an item, as the API returns it."""

    parent: str | None
    path: str
    archived: bool
    priority: Json
    fields: dict[str, Json]
    created: Authorship
    updated: Authorship
    children: int
    stage: NotRequired[Stage | None]


class OfHandler(TypedDict, total=False):
    """The key `handler`, if the item has it."""

    handler: str


def handler_key(reader: FieldReader) -> OfHandler:
    """Return the key that a declared task has in every response."""
    name = reader.register(NS_PLAIN, HANDLER)
    return {"handler": name} if isinstance(name, str) else {}


def kind_of(store: Store, node: WorknodeId) -> str:
    """Return an item's kind; empty if it was not validly created."""
    creation = store.creation(node)
    if creation is not None:
        return creation[1].kind
    return ROOT_KIND if node == store.root else ""


def status_of(reader: FieldReader, kind: Kind) -> Json:
    """Return an item's status, or the default status of its kind if none is set."""
    known = kind.field("status")
    if known is None:
        return None
    ns, name, _ = known.cell
    value = reader.register(ns, name)
    return to_json(known.default if value is None else value)


def _is_hidden(key: CellKey) -> bool:
    # Kind definitions are long, and `mesh kind list` shows them.
    return key[1].startswith(HIDDEN) or (key[0] == NS_CONFIG and key[1].startswith("kind:"))


@define
class Views:
    """
    Builds the views of many items, and caches what they share.

    It caches paths, so it is valid only until the replica applies its next operation.
    """

    replica: Readable
    registry: KindRegistry | None = None
    label: Label | None = None
    #: Supplies the `stage` key, which needs the backlog and a clock. Without it, views have none.
    stage_of: Callable[[WorknodeId], Stage | None] | None = None
    kinds: KindRegistry = field(init=False)
    _secrets: list[str] = field(init=False, repr=False)
    _author_names: dict[NodeKey, str] = field(factory=dict, init=False)
    _renamed: dict[str, dict[CellKey, str]] = field(factory=dict, init=False)
    #: The paths of the items viewed so far, and of their ancestors.
    _places: dict[WorknodeId, PathInfo] = field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        self.kinds = self.registry or KindRegistry.from_store(self.replica.store)
        self._secrets = secrets_of(self.replica)

    def view(self, node: WorknodeId) -> WorknodeView:
        """Return the full JSON document of one item."""
        return LazyView(self, node).as_dict()

    def brief(self, node: WorknodeId) -> WorknodeSummary:
        """Return an item's ids, type, title and status, at a fifth of the full document's cost."""
        reader = read_fields(self.replica, node)
        name = kind_of(self.replica.store, node)
        return {
            "id": id_text(node),
            "short": short_id(self.replica, node),
            "kind": name,
            "title": title_of(self.replica, node, reader),
            "status": status_of(reader, self.kinds.get(name)),
            **handler_key(reader),
        }

    def path_of(self, node: WorknodeId, name: str) -> PathInfo:
        """Return the tree path of the item *node*, called *name*. Ancestors' paths are cached."""
        parent = self.replica.store.parent(node)
        if parent is None:
            # The trash itself is not archived.
            return evolve(path_info(self.replica, node), archived=False)
        above = self._places.get(parent)
        if above is None:
            above = self._places[parent] = path_info(self.replica, parent)
        place = self._places[node] = above.below(name)
        return place

    # -- fields ---------------------------------------------------------------------------------

    def fields(self, node: WorknodeId, reader: FieldReader, kind: Kind) -> dict[str, Json]:
        """Return all non-empty, non-internal fields of an item as JSON values, by name."""
        fields_by_name: dict[str, Json] = {}
        renamed = self._renamed.get(kind.name)
        if renamed is None:
            renamed = self._renamed[kind.name] = {
                declared.cell: declared.renamed for declared in kind.fields if declared.renamed
            }
        for key in self._in_order(reader, kind, has_renamed=bool(renamed)):
            value = self._cell(node, reader, key)
            if value is None or value == [] or is_endless(key, reader.cells):
                continue
            ns, name, type_code = key
            name = renamed.get(key, name)
            if name in fields_by_name:
                space = NAMESPACE_NAMES.get(ns, str(ns))
                name = f"{space}:{TYPE_NAMES.get(type_code, type_code)}:{name}"
            fields_by_name[name] = replace_secrets(value, self._secrets) if self._secrets else value
        return dict(sorted(fields_by_name.items()))

    def _in_order(self, reader: FieldReader, kind: Kind, *, has_renamed: bool) -> list[CellKey]:
        keys = [key for key in reader.cell_keys() if not _is_hidden(key)]
        if has_renamed or len({name for _, name, _ in keys}) < len(keys):
            # The cell that the schema declares comes first, so that it gets the plain name.
            declared = {field.cell for field in kind.fields}
            keys.sort(key=lambda key: key not in declared)
        return keys

    def _cell(self, node: WorknodeId, reader: FieldReader, key: CellKey) -> Json:
        """Return one field as JSON: its single value, a counter's total, or a list of values."""
        ns, name, type_code = key
        if type_code == REGISTER:
            return to_json(reader.register(ns, name))
        if type_code == COUNTER:
            return reader.total(ns, name)
        if type_code == LOG:
            return self._log(log(self.replica, node, ns, name))
        values = (to_json(v) for v in reader.members(ns, name, type_code))
        return sorted(values, key=str)

    def _log(self, items: list[tuple[int, NodeKey, Value]]) -> list[Json]:
        """
        Return the records of an append-only field, such as comments, as JSON.

        Each gets the author and time of its write, unless it already has its own.
        """
        records: list[Json] = []
        seen: dict[bytes, tuple[NodeKey, Value]] = {}
        for hlc, author, value in items:
            record = to_json(value)
            if isinstance(value, tuple) and value[0] == TAG_PAIRS:
                # A comment that two members have imported, perhaps with different times, is shown
                # once.
                if "at" in record:
                    key = comment_key(value)
                    member, first = seen.get(key, (author, None))
                    if member != author or first == value:
                        continue
                    seen[key] = author, value
                record = {
                    "at": iso(milliseconds(hlc)),
                    "author": self.author_name(author),
                    **record,
                }
            records.append(record)
        return records

    # -- who and when ---------------------------------------------------------------------------

    def author_name(self, author: NodeKey) -> str:
        """Format a member for display as `name (key prefix)`, or the prefix alone if unnamed."""
        known = self._author_names.get(author)
        if known is None:
            name = (self.label or self.replica.label)(author)
            short = author.hex()[:8]
            known = self._author_names[author] = f"{name} ({short})" if name else short
        return known

    def _stamp(self, hlc: int, author: NodeKey) -> Authorship:
        if not author:
            return {"at": None, "by": None}
        return {"at": iso(milliseconds(hlc)), "by": self.author_name(author)}

    def created(self, node: WorknodeId) -> Authorship:
        table = self.replica.table
        creation = self.replica.store.creation(node)
        if creation is not None:
            return self._stamp(creation[1].hlc, table.authors[dot_entry(creation[0])])
        # The root was created with the mesh.
        n = table.number.get(self.replica.mesh_id, 0) if node == self.replica.store.root else 0
        return self._stamp(table.hlcs[n], table.authors[n])

    def updated(self, node: WorknodeId, reader: FieldReader) -> Authorship:
        record = self.replica.store.worknodes.get(node)
        hlc, n = record.updated if record is not None else (0, 0)
        author = self.replica.table.authors[n]
        for row in reader.rows:
            if row.hlc > hlc:
                hlc = row.hlc
                author = row.author if isinstance(row, Gossiped) else self.replica.author
        return self._stamp(hlc, author) if author else self.created(node)


class LazyView(Mapping[str, Json]):
    """
    An item's view as a mapping in which each key is computed on first use.

    It is valid until the replica applies its next operation. Reading one or two keys costs a
    quarter of a whole view.
    """

    __slots__ = ("_computed", "_place", "kind", "node", "reader", "views")

    def __init__(self, views: Views, node: WorknodeId) -> None:
        self.views = views
        self.node = node
        self.reader = read_fields(views.replica, node)
        self.kind = views.kinds.get(kind_of(views.replica.store, node))
        self._computed: dict[str, Json] = {}
        self._place: PathInfo | None = None

    def __getitem__(self, name: str) -> Json:
        if name not in self._computed:
            self._computed[name] = _PARTS[name](self)
        return self._computed[name]

    def __iter__(self) -> Iterator[str]:
        return iter(_PARTS if self.views.stage_of else _STORED_PARTS)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def as_dict(self) -> WorknodeView:
        """Return all keys, as a plain document."""
        return cast("WorknodeView", {**self, **handler_key(self.reader)})

    @property
    def place(self) -> PathInfo:
        """The item's path in the tree, and whether it is archived."""
        if self._place is None:
            name = name_of(self.views.replica, self.node, self.reader)
            self._place = self.views.path_of(self.node, name)
        return self._place


def _parent(view: LazyView) -> Json:
    parent = view.views.replica.store.parent(view.node)
    return None if parent in {None, TRASH} else id_text(parent)


def _children(view: LazyView) -> Json:
    store = view.views.replica.store
    is_granted = view.node in store.scopes.subtrees and view.node != store.root
    has_base = is_granted and store.parent(base_of(store.root, view.node)) == view.node
    return store.child_count(view.node) - has_base


_PARTS: Final[dict[str, Callable[[LazyView], Json]]] = {
    "id": lambda view: id_text(view.node),
    "short": lambda view: short_id(view.views.replica, view.node),
    "kind": lambda view: kind_of(view.views.replica.store, view.node),
    "title": lambda view: title_of(view.views.replica, view.node, view.reader),
    "parent": _parent,
    "path": lambda view: view.place.path,
    "archived": lambda view: view.place.archived,
    "status": lambda view: status_of(view.reader, view.kind),
    "priority": lambda view: view["fields"].get("priority"),
    "fields": lambda view: view.views.fields(view.node, view.reader, view.kind),
    "created": lambda view: view.views.created(view.node),
    "updated": lambda view: view.views.updated(view.node, view.reader),
    "children": _children,
    "stage": lambda view: view.views.stage_of(view.node) if view.views.stage_of else None,
}
_STORED_PARTS: Final = tuple(name for name in _PARTS if name != "stage")


def comment_key(comment: Value) -> bytes:
    """Return a key for detecting duplicate comments: the author and text, without the time."""
    if not isinstance(comment, tuple) or comment[0] != TAG_PAIRS:
        return encode(comment)
    pairs = (pair for pair in comment[1:] if isinstance(pair, tuple) and pair[0] != "at")
    return encode(tuple(pairs))


# -- many ---------------------------------------------------------------------------------------


def walk(
    store: Store, under: WorknodeId, *, depth_max: int | None = None
) -> Iterator[tuple[int, WorknodeId]]:
    """Yield (depth, id) of each descendant of *under*, parents first, siblings in order."""
    waiting = [(0, under)]
    while waiting:
        depth, node = waiting.pop()
        if depth and store.exists(node):
            yield depth, node
        if depth_max is None or depth < depth_max:
            waiting.extend((depth + 1, child) for child in reversed(store.siblings(node)))
