"""Boxing: which epoch a node writes in, and which key each operation gets."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final

from capability.authority import Authority
from capability.boxes import Position, encrypt_data
from capability.data_body import Data, parse_op
from capability.errors import FormError
from capability.ids import WorknodeId
from capability.ops import Create, Op
from capability.readers import Path, paths_of
from capability.tree_keys import LABEL_BYTES, ItemKey
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.keychain import FULL_READERS
from mesh.replica.state.origin_paths import extended

#: An upper bound on what a box adds to its operations, apart from its labels.
_BOX_BYTES: Final = 96


def epoch_for(entry_store: EntryStore, paths: Sequence[Path], wall_ms: int) -> bytes | None:
    """Return the best epoch in which this node has the keys of the subtrees at *paths*."""
    keychain = entry_store.keychain
    ranked = keychain.epochs.standing(wall_ms).ranked
    return next((it for it in ranked if it in keychain.held and keychain.covers(it, paths)), None)


def box_bytes(entry_store: EntryStore, draft: Iterable[Op]) -> int:
    """Return at most how many bytes boxes add to the operations *draft*."""
    depths: dict[WorknodeId, int] = {}

    def depth_of(item: WorknodeId) -> int:
        path = depths.get(item) or entry_store.fold.paths.of(item)
        return path if isinstance(path, int) else len(path)

    size = 0
    for item, run in groupby(draft, lambda op: op.node):
        if isinstance(payload := next(run).payload, Create):
            depths[item] = depth_of(payload.parent) + 1
        size += _BOX_BYTES + LABEL_BYTES * depth_of(item)
    return size


def encrypted(
    entry_store: EntryStore,
    data: Data,
    position: Position,
    epoch: bytes,
    authority: Authority | None = None,
) -> bytes:
    """
    Return the encrypted form of a plain body. Raises FormError if it is over a limit.

    *authority* knows the path to its scopes, if their origins have not arrived.
    """
    operations = [parse_op(data, index) for index in range(len(data.ops))]
    keys: dict[WorknodeId, ItemKey] = {}
    for op in filter(None, operations):
        if op.node not in keys:
            keys[op.node] = _key_of(entry_store, op.node, epoch, authority)
    listed = [None if op is None else keys[op.node] for op in operations]
    return encrypt_data(data, position, listed, epoch=epoch).encode()


def converted(entry_store: EntryStore, data: Data, position: Position, epoch: bytes) -> bytes:
    """As a full reader, encrypt a body that was written plain, and so may not fit many boxes."""
    try:
        return encrypted(entry_store, data, position, epoch)
    except FormError:
        key = entry_store.keychain.item_key(epoch, FULL_READERS)
        return encrypt_data(data, position, [key] * len(data.ops), epoch=epoch).encode()


def _key_of(
    entry_store: EntryStore, item: WorknodeId, epoch: bytes, authority: Authority | None
) -> ItemKey:
    keychain = entry_store.keychain
    path = _path_of(entry_store, entry_store.fold.paths.holder(item), authority)
    key = None if path is None else keychain.item_key(epoch, path)
    # No reader is known, so it goes where none can be wrong.
    key = key or keychain.item_key(epoch, FULL_READERS)
    return key or keychain.held[epoch][0].tree.below(FULL_READERS).item_key


def _path_of(entry_store: EntryStore, item: WorknodeId, authority: Authority | None) -> Path | None:
    found = entry_store.fold.paths.of(item)
    if isinstance(found, tuple):
        return found
    if authority is None:
        return None
    below = []
    while item not in authority.scopes:
        if (origin := entry_store.store.origins.get(item)) is None:
            return None
        below.append(item)
        item = origin.parent
    path = paths_of(authority)[authority.scopes.index(item)]
    for child in reversed(below):
        path = extended(path, child)
    return path
