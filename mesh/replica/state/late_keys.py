"""
Late keys: an encrypted entry is parked until this node has a key of its epoch.

Until then it is not applied, supplies no origin, is no head, and lies above every floor. So a late
key is like a late entry.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from capability.boxes import is_encrypted
from capability.data_body import Data
from capability.entry import LANE_DATA, Entry
from mesh.replica.state.fold import entry_info, touched_by
from mesh.replica.state.keychain import Held, Keychain
from mesh.replica.state.pruned_notes import read_notes

if TYPE_CHECKING:
    from collections.abc import Callable

    from mesh.replica.state.entry_store import EntryStore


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
    if changed := {it for it in before if {*before[it]} != {*held.get(it, ())}}:
        _read_again(entry_store, changed, before)
    for n in sorted(n for epoch in held.keys() & locked.keys() for n in locked.pop(epoch)):
        entry = entry_store.read(n)
        reveal(entry_store, n, data := entry_store.data_of(entry))
        if n not in entry_store.early:
            table.parked.remove(n)
        if data is not None and table.should_apply(n):
            entry_store.fold.fold(entry_info(n, entry), data)


def _read_again(entry_store: EntryStore, epochs: set[bytes], before: Held) -> None:
    """Rebuild the items that other keys of these *epochs* reveal or hide. Cost: O(log)."""
    keychain, table = entry_store.keychain, entry_store.table
    entry_store.has_widened = True
    entry_store.store.secrets.clear()
    for n in range(1, table.last + 1):
        entry = entry_store.peek(n) if table.lanes[n] == LANE_DATA else None
        if entry is None or keychain.epoch_of(entry) not in epochs:
            continue
        data = entry_store.data_of(entry)
        if changed := {*touched_by(data)} ^ {*touched_by(keychain.data_of(entry, before))}:
            reveal(entry_store, n, data)
            entry_store.fold.unreported.add(n)
            entry_store.fold.fold_later(changed)


def reveal(entry_store: EntryStore, n: int, data: Data | None) -> None:
    """Index entry *n* by the items in *data*, which a key has opened, and note their origins."""
    entry_store.opened = entry_store.opened or []
    for node in touched_by(data):
        entry_store.opened.append((node, n))
        entry_store.touch_uncommitted.setdefault(node, []).append(n)
    if entry_store.table.required[n]:
        entry_store.fold.learn_origins(n, data)
