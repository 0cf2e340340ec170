"""
Late keys: an encrypted entry is parked until this node has a key of its epoch.

Until then it is not applied, supplies no origin, is no head, and lies above every floor. So a late
key is like a late entry.

A further key of an epoch, as after a grant on another subtree, opens more of the entries that were
applied. They are then read again, a slice at a time.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from capability.boxes import is_encrypted
from capability.data_body import Data
from capability.entry import LANE_DATA, Entry
from crdt.classes import define
from mesh.replica.state.fold import entry_info, touched_by
from mesh.replica.state.keychain import Held, Keychain, encrypted_body
from mesh.replica.state.pruned_notes import read_notes

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from mesh.replica.state.entry_store import EntryStore

#: The boxes of one slice, for which the node stands still about 0.1 s.
SLICE_BOXES = 200


@define
class Rereading:
    """The entries up to number *last* were read with some of the keys *earlier*."""

    earlier: tuple[Held, ...]
    last: int
    done: int = 0


def read_keys(entry_store: EntryStore) -> None:
    """Take the keys that the ledger has for this node."""
    keychain, store = entry_store.keychain, entry_store.store
    was_on, held = keychain.is_on, keychain.held
    keychain.refresh()
    if keychain.is_on and not was_on:
        entry_store.data_of = partial(_opened_or_plain, keychain, entry_store.data_of)
        # Older nodes cannot follow, so their links are checked as after a revocation.
        entry_store.has_revocation = True
    if keychain.held is not held and store.manifest is not None:
        store.notes = read_notes(store.manifest.notes, keychain)


def _opened_or_plain(
    keychain: Keychain, plain: Callable[[Entry], Data | None], entry: Entry
) -> Data | None:
    return keychain.data_of(entry) if is_encrypted(entry) else plain(entry)


def lock(entry_store: EntryStore, n: int, entry: Entry) -> bool:
    """Park entry *n*, which did not decode, if it is encrypted. Return whether it is."""
    if (epoch := entry_store.keychain.epoch_of(entry)) is not None:
        entry_store.locked.setdefault(epoch, set()).add(n)
        entry_store.table.parked.add(n)
    return epoch is not None


def use_new_keys(entry_store: EntryStore) -> None:
    """After an authority entry, apply what this node can read only now."""
    before = entry_store.keychain.held
    read_keys(entry_store)
    if (held := entry_store.keychain.held) is before:
        return
    table, locked = entry_store.table, entry_store.locked
    entry_store.fold.forget_bodies()
    if any({*before[it]} != {*held.get(it, ())} for it in before):
        earlier = () if entry_store.rereading is None else entry_store.rereading.earlier
        entry_store.rereading = Rereading((*earlier, before), table.last)
        entry_store.is_snapshot_stale = True
        entry_store.store.secrets.clear()
    for n in sorted(n for epoch in held.keys() & locked.keys() for n in locked.pop(epoch)):
        entry = entry_store.read(n)
        reveal(entry_store, n, data := entry_store.data_of(entry))
        if n not in entry_store.early:
            table.parked.remove(n)
        if data is not None and table.should_apply(n):
            entry_store.fold.fold(entry_info(n, entry), data)


def read_again(entry_store: EntryStore) -> None:
    """Schedule the next slice of the items that other keys reveal or hide for a rebuild."""
    rereading, table = entry_store.rereading, entry_store.table
    assert rereading is not None
    boxes = 0
    while rereading.done < rereading.last and boxes < SLICE_BOXES:
        n = rereading.done = rereading.done + 1
        if table.lanes[n] == LANE_DATA:
            boxes += _read_entry_again(entry_store, n, rereading.earlier)
    if rereading.done == rereading.last:
        entry_store.rereading = None


def _read_entry_again(entry_store: EntryStore, n: int, earlier: Sequence[Held]) -> int:
    """Return how many boxes that has cost."""
    keychain, entry = entry_store.keychain, entry_store.peek(n)
    if (body := encrypted_body(entry)) is None:
        return 1
    others = [it for it in earlier if body.epoch in it and keychain.opens_otherwise(body, it)]
    if not others:
        return 1
    reveal(entry_store, n, data := entry_store.data_of(entry))
    changed = {
        it
        for held in others
        for it in {*touched_by(data)} ^ {*touched_by(keychain.data_of(entry, held))}
    }
    entry_store.fold.unreported.add(n)
    entry_store.fold.fold_later(changed)
    return len(body.boxes)


def reveal(entry_store: EntryStore, n: int, data: Data | None) -> None:
    """Index entry *n* by the items in *data*, which a key has opened, and note their origins."""
    entry_store.opened = entry_store.opened or []
    for node in touched_by(data):
        entry_store.opened.append((node, n))
        entry_store.touch_uncommitted.setdefault(node, []).append(n)
    if entry_store.table.required[n]:
        entry_store.fold.learn_origins(n, data)
