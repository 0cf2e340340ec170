"""
Name resolution: from an id, a unique id prefix, a path or a tracker's id to an item.

Ids take precedence: a text that is the prefix of an existing id means that item. A path starts
at the root (`/acme/engineering/x`, with or without the mesh's name), and its components are titles
as `mesh.worknode.lookup.names.safe_name` writes them. If no such path exists, the first component
may be an id (`4ozx/report.md`). An imported item also has its id in the source.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from itertools import chain
from typing import Final

from capability.ids import CLASS_SHARED, TRASH, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.errors import NotFound, Pruned, UsageError
from mesh.worknode.items.compose import shared_key
from mesh.worknode.lookup.names import (
    ancestors_of,
    index_of,
    name_of,
    path_of,
    prefixed,
    safe_name,
    short_id,
    title_of,
)
from mesh.worknode.lookup.reading import Readable, register
from mesh.worknode.lookup.unfinished import sibling_key
from mesh.worknode.resumption.pruned import not_found, pruned_error, spent_id
from mesh.worknode.state.store import STATUS, Store
from mesh.worknode.swarms.tenants import swarm_of
from mesh.worknode.syntax.fuzzy_match import composed, searchable
from mesh.worknode.syntax.text import TRASH_NAME, id_bytes

type Normalizer = Callable[[str], str]

#: A shorter text is never taken for an id prefix.
PREFIX_CHARACTERS_MIN: Final = 4
#: Candidates listed in one error.
CANDIDATES_MAX: Final = 5
#: Among more siblings than this, a name is looked up in the index.
SIBLINGS_READ_MAX: Final = 256

_PREFIX: Final = re.compile(rf"[a-z2-7]{{{PREFIX_CHARACTERS_MIN},26}}", re.IGNORECASE | re.ASCII)
#: Such as `shop-7kq2m.1`, `WEB-12` or `#12`.
_SOURCE_ID: Final = re.compile(r"(?=.*[\d-])[\w#./-]{1,200}")
_HINT: Final = (
    "use an id, its first 4 or more characters, or a path of names; `mesh list` shows the items"
)


def resolve(replica: Readable, text: str) -> WorknodeId:
    """
    Return the id of the item that *text* names by id, id prefix, path or imported id.

    `.` and `/` are the root. Cost: O(log n) for ids, and at most O(siblings) per path component.

    Raises:
        NotFound: Nothing matches.
        UsageError: Several items match; the message lists them.
    """
    store = replica.store
    if (whole := id_bytes(text)) is not None and store.exists(whole):
        return whole
    text = text.strip()
    if text in {".", "/"}:
        return store.root
    if not text:
        raise UsageError("the item's id or path is empty", hint=_HINT)
    matches = [] if "/" in text else by_prefix(store, text)
    if not matches:
        parts = [part for part in text.split("/") if part]
        # Try the exact spelling first, since two names may differ only in case.
        matches = _by_path(replica, parts, composed) or _by_path(replica, parts, searchable)
    if not matches:
        matches = _below_id(replica, text)
    if not matches and _SOURCE_ID.fullmatch(text):
        matches = _by_source_id(replica, text)
    if not matches:
        if (spent := spent_id(store, text)) is not None:
            raise pruned_error(store, spent)
        message = f"no item matches {text!r:.200}"
        if store.author in store.scopes.restricted and _may_be_outside(replica, text):
            raise NotFound.of_grants(f"{message} in the part that this machine reads", hint=_HINT)
        raise not_found(store, message, _HINT)
    return _single_match(replica, text, matches)


def _may_be_outside(replica: Readable, text: str) -> bool:
    """Whether a name that matches nothing may be that of an item which this node cannot read."""
    store = replica.store
    parts = [part for part in text.split("/") if part]
    paths = (_by_path(replica, parts[:length], searchable) for length in range(1, len(parts)))
    above = chain(by_prefix(store, text.partition("/")[0]), *paths)
    subtrees = store.scopes.restricted[store.author]
    origins = store.authorization_origins()
    return not any(origins.is_within(item, subtrees) for item in above)


def resolve_archived(replica: Readable, text: str) -> WorknodeId:
    """Resolve an item that should be archived, and so has lost the path that the user knows."""
    try:
        return resolve(replica, text)
    except Pruned:
        raise
    except NotFound as error:
        hint = "an archived item has left its path, so pass its id: mesh list --archived"
        raise NotFound(error.message, hint=hint) from None


def resolve_run(replica: Readable, text: str) -> WorknodeId:
    """Resolve the task of a run. It may have been pruned since the run lost its claim."""
    whole_id = id_bytes(text) if replica.store.manifest else None
    return whole_id or resolve(replica, text)


def differs_in_case(replica: Readable, text: str, item: WorknodeId) -> bool:
    """Whether the path *text*, which names *item*, has one of the names in another letter case."""
    parts = [part for part in text.strip().split("/") if part]
    lineage = (item, *ancestors_of(replica.store, item))
    return any(
        _has_name(replica, node, part, searchable) and not _has_name(replica, node, part, composed)
        for part, node in zip(reversed(parts), lineage, strict=False)
    )


def by_prefix(store: Store, text: str) -> list[WorknodeId]:
    """Return the existing items whose ids start with *text*."""
    if not _PREFIX.fullmatch(text):
        return []
    # Programs name whole ids, which need no search.
    if (whole := id_bytes(text)) is not None and whole in store.origins:
        return [whole] if store.exists(whole) else []
    return [node for node in prefixed(store, text) if store.exists(node)]


def _below_id(replica: Readable, text: str) -> list[WorknodeId]:
    """Return the items at the path *text*, which begins with an id or its prefix."""
    first, _, rest = text.partition("/")
    names = [name for name in rest.split("/") if name]
    return [
        item
        for start in by_prefix(replica.store, first)
        for item in _descend(replica, start, names, composed)
        or _descend(replica, start, names, searchable)
    ]


def _by_source_id(replica: Readable, text: str) -> list[WorknodeId]:
    """Return the imported items whose id in the source is *text*. Cost: O(items with children)."""
    # An import creates each item in its folder, with that id as the key.
    store = replica.store
    bare = text.removeprefix("#")
    spellings = {bare, bare.casefold()}
    if bare[:1].isdecimal():
        spellings |= {f"#{bare}", f"master {bare}"}
    keys = list(map(shared_key, filter(None, spellings)))
    parents = store.origins.parents()
    candidates = (worknode_id(parent, CLASS_SHARED, key) for parent in parents for key in keys)
    return sorted(
        item
        for item in filter(store.exists, candidates)
        if register(replica, item, NS_PLAIN, "source_id") is not None
    )


def _by_path(replica: Readable, parts: list[str], normalize: Normalizer) -> list[WorknodeId]:
    """Return the items with the path *parts*, comparing names after applying *normalize*."""
    store = replica.store
    if not parts:
        return []
    if parts[0] == TRASH_NAME:
        return _descend(replica, TRASH, parts[1:], normalize)
    matches: list[WorknodeId] = []
    if _has_name(replica, store.root, parts[0], normalize):
        matches = _descend(replica, store.root, parts[1:], normalize) if parts[1:] else [store.root]
    # The mesh and a child of its root may have the same name.
    return matches or _descend(replica, store.root, parts, normalize)


def _descend(
    replica: Readable, start: WorknodeId, parts: list[str], normalize: Normalizer
) -> list[WorknodeId]:
    """Return all items at the path *parts* below *start*; siblings may share a name."""
    level = [start] if parts else []
    for part in parts:
        level = [
            child
            for node in level
            for child in _candidates(replica.store, node, part)
            if _has_name(replica, child, part, normalize)
        ]
    return [node for node in level if replica.store.exists(node)]


def _candidates(store: Store, parent: WorknodeId, name: str) -> list[WorknodeId]:
    """Return the children of *parent* that may be called *name*, in sibling order."""
    is_large = len(store.tree.family(parent)) > SIBLINGS_READ_MAX
    named = store.finder.named(parent, name) if store.finder and is_large else None
    return (
        store.siblings(parent) if named is None else sorted(named, key=partial(sibling_key, store))
    )


def _has_name(replica: Readable, node: WorknodeId, name: str, normalize: Normalizer) -> bool:
    """Return whether *name* is an item's title or sanitized title, or its short id if untitled."""
    if swarm_of(replica.store, node) is not None:
        # A tenant's name must match exactly, since another spelling may be another customer.
        return name in {title_of(replica, node), name_of(replica, node)}
    title = composed(title_of(replica, node))
    return normalize(name) in {
        normalize(title),
        normalize(safe_name(title) or name_of(replica, node)),
    }


def _candidate(replica: Readable, item: WorknodeId) -> str:
    status = register(replica, item, *STATUS)
    state = f" ({status:.20})" if isinstance(status, str) else ""
    return f"{short_id(replica, item)} {path_of(replica, item)}{state}"


def _single_match(replica: Readable, text: str, matches: list[WorknodeId]) -> WorknodeId:
    if len(matches) == 1:
        return matches[0]
    candidates = [_candidate(replica, item) for item in matches[:CANDIDATES_MAX]]
    remainder = (
        f" and {len(matches) - len(candidates)} more" if len(matches) > len(candidates) else ""
    )
    raise UsageError(
        f"{text!r:.200} is ambiguous: it matches {len(matches)} items: "
        f"{'; '.join(candidates)}{remainder}",
        hint="use one of these ids",
    )


__all__ = [
    "CANDIDATES_MAX",
    "PREFIX_CHARACTERS_MIN",
    "by_prefix",
    "differs_in_case",
    "index_of",
    "resolve",
    "resolve_archived",
    "resolve_run",
    "short_id",
]
