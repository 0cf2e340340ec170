"""
Names of an item: its short id, its name within a path, and its path.

A path is made of titles, so it changes with them; an id never changes. A name is a title reduced to
one line of limited length, without slashes.
"""

from __future__ import annotations

import base64
import weakref
from bisect import bisect_left, bisect_right, insort
from typing import Final, TypedDict

from capability.ids import TRASH, WORKNODE_BYTES, WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import define, field, statically_frozen
from mesh.core.limits import TREE_DEPTH_MAX
from mesh.worknode.lookup.reading import FieldReader, Readable, read_fields
from mesh.worknode.state.record import STUB
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.redaction import redacted
from mesh.worknode.syntax.text import ID_CHARACTERS, SHORT_CHARACTERS, TRASH_NAME, id_text

#: A longer title is truncated in paths.
NAME_CHARACTERS_MAX: Final = 80
#: Names in one path: the depth to which a node creates items.
PATH_NAMES_MAX: Final = TREE_DEPTH_MAX
STUB_TITLE: Final = "(pruned task)"
#: Replaces the start of a longer path.
_ELLIPSIS: Final = "…"
_BITS: Final = 8 * WORKNODE_BYTES
_CHARACTER_BITS: Final = 5
#: Up to this many new ids are inserted one by one; sorting compares every known id.
_INSERTED_MAX: Final = 256


@define
class IdIndex:
    """
    A sorted index of the ids of all items that a replica knows, for lookup by prefix.

    New ids are added incrementally, and the index is rebuilt when the store drops any. It includes
    ids without a valid create operation, which readers must skip.
    """

    ids: list[WorknodeId] = field(factory=list)
    seen: int = 0
    forgotten: int = 0

    def catch_up(self, store: Store) -> None:
        """Add the item ids that the store has learned since the last call; O(1) if none."""
        born = len(store.origins)
        if self.forgotten != store.forgotten or not self.ids:
            self.ids = [store.root]
            self.seen = 0
            self.forgotten = store.forgotten
        if born > self.seen:
            new = store.origins.newest(born - self.seen)
            if len(new) > _INSERTED_MAX:
                self.ids = sorted(self.ids + new)
            else:
                for node in new:
                    insort(self.ids, node)
            self.seen = born

    def between(self, low: bytes, high: bytes) -> list[WorknodeId]:
        """Return the known item ids from *low* to *high*, inclusive, in sorted order."""
        return self.ids[bisect_left(self.ids, low) : bisect_right(self.ids, high)]

    def shared_characters(self, node: WorknodeId) -> int:
        """Return how many leading base32 characters the id *node* shares with any other id."""
        at = bisect_left(self.ids, node)
        around = self.ids[max(0, at - 1) : at + 2]
        mine = int.from_bytes(node, "big")
        most = 0
        for other in around:
            if other != node:
                unequal = (mine ^ int.from_bytes(other, "big")).bit_length()
                most = max(most, (_BITS - unequal) // _CHARACTER_BITS)
        return most


# A cache with one index per store, kept for as long as the store lives.
_INDEXES: Final[dict[int, tuple[weakref.ref[Store], IdIndex]]] = {}


def index_of(store: Store) -> IdIndex:
    """Return the cached sorted index of a store's item ids, after bringing it up to date."""
    key = id(store)
    known = _INDEXES.get(key)
    if known is None or known[0]() is not store:
        known = (weakref.ref(store, lambda _: _INDEXES.pop(key, None)), IdIndex())
        _INDEXES[key] = known
    known[1].catch_up(store)
    return known[1]


def short_id(replica: Readable, node: WorknodeId) -> str:
    """Return the shortest prefix of an item's id that is unique here, of at least 8 characters."""
    length = max(SHORT_CHARACTERS, index_of(replica.store).shared_characters(node) + 1)
    return id_text(node)[:length]


def prefixed(store: Store, prefix: str) -> list[WorknodeId]:
    """Return the item ids that start with a base32 *prefix*. Cost: O(log n + matches)."""
    padded = prefix.upper() + "A" * (ID_CHARACTERS - len(prefix)) + "======"
    low = int.from_bytes(base64.b32decode(padded), "big")
    free = max(0, _BITS - _CHARACTER_BITS * len(prefix))
    high = low | ((1 << free) - 1)
    return index_of(store).between(
        low.to_bytes(WORKNODE_BYTES, "big"), high.to_bytes(WORKNODE_BYTES, "big")
    )


def title_of(replica: Readable, node: WorknodeId, reader: FieldReader | None = None) -> str:
    """
    Return an item's title; empty if it has none. An untitled root has the mesh's name.

    Secrets are redacted here, since they cannot be recognized once it is shortened or escaped.
    """
    title = (reader or read_fields(replica, node)).register(NS_PLAIN, "title")
    if isinstance(title, str) and title:
        return redacted(replica, title)
    if replica.store.manifest and (made := replica.store.creation(node)) and made[1].kind == STUB:
        return STUB_TITLE
    return replica.name if node == replica.store.root else ""


def safe_name(title: str) -> str:
    """Sanitize an item's title for use as a path component; empty if nothing usable remains."""
    words = title
    if not title.isprintable() or "/" in title:
        kept = (c if c.isprintable() and c != "/" else "-" if c == "/" else " " for c in title)
        words = "".join(kept)
    name = " ".join(words.split())[:NAME_CHARACTERS_MAX].rstrip()
    return "" if name in {".", ".."} else name


def name_of(replica: Readable, node: WorknodeId, reader: FieldReader | None = None) -> str:
    """Return an item's path component: its sanitized title, or else its short id."""
    return safe_name(title_of(replica, node, reader)) or short_id(replica, node)


#: Returns an item's ancestors, from its parent up to the root, the trash or an unknown item.
ancestors_of: Final = Store.ancestors


def is_archived(store: Store, node: WorknodeId) -> bool:
    """Return whether an item is in the trash, directly or through an ancestor."""
    return TRASH in store.ancestors(node)


@statically_frozen
class PathInfo:
    """
    An item's path, whether the item is archived, and the number of path components.

    After every `PATH_NAMES_MAX` components the path is abbreviated to start with `/…`. Items can be
    nested to any depth, and the total length of all their paths would otherwise be quadratic.
    """

    path: str
    archived: bool
    names: int

    def below(self, name: str) -> PathInfo:
        """Return the path of the child called *name*. Cost: O(path)."""
        begun = self.names % PATH_NAMES_MAX == 0 and self.names > 0
        path = f"/{_ELLIPSIS}/{name}" if begun else f"{self.path}/{name}"
        return PathInfo(path, self.archived, self.names + 1)


def path_info(replica: Readable, node: WorknodeId) -> PathInfo:
    """Compute an item's path of titles, and whether it is archived. Cost: O(depth)."""
    lineage = [node, *ancestors_of(replica.store, node)]
    top = lineage[-1]
    depth = len(lineage) - 1
    before = max(0, depth - 1) // PATH_NAMES_MAX * PATH_NAMES_MAX
    names = [name_of(replica, step) for step in lineage[: depth - before]]
    if before:
        names.append(_ELLIPSIS)
    elif top == TRASH:
        names.append(TRASH_NAME)
    elif top == replica.store.root:
        names.append(name_of(replica, top))
    else:
        names += [short_id(replica, top), "?"]
    return PathInfo("/" + "/".join(reversed(names)), top == TRASH, depth)


def path_of(replica: Readable, node: WorknodeId) -> str:
    """Return an item's path: `/.trash/…` if archived, `/?/…` if an ancestor is unknown."""
    return path_info(replica, node).path


class WorknodeRef(TypedDict):
    """A reference to an item in a result: its id, short id and title."""

    id: str
    short: str
    title: str


def reference(replica: Readable, worknode_id: WorknodeId) -> WorknodeRef:
    """Return the id, short id and title of an item, for a result."""
    return {
        "id": id_text(worknode_id),
        "short": short_id(replica, worknode_id),
        "title": title_of(replica, worknode_id),
    }
