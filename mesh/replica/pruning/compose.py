"""The keeper's part of a pruning: turns a choice into a manifest and its blanked bodies."""

from __future__ import annotations

import zlib
from collections.abc import Generator, Mapping

from capability.data_body import EMPTY_BODY
from capability.entry import LANE_AUTHORITY, Entry
from capability.ids import NodeKey, WorknodeId, body_hash
from capability.pruning import Manifest
from crdt.classes import define, field, frozen
from crdt.hlc import milliseconds
from mesh.replica.pruning import encrypting
from mesh.replica.pruning.blanking import Blanking
from mesh.replica.pruning.choice import Choice
from mesh.replica.pruning.departed import departures
from mesh.replica.pruning.sightings import Sightings
from mesh.replica.state.entry_store import EntryStore


@frozen
class Composed:
    """An unsigned pruning. Composing it changes nothing, so it also serves a dry run."""

    choice: Choice
    manifest: Manifest
    #: The bodies that change, by entry id, compressed.
    bodies: Mapping[bytes, bytes] = field(repr=False)
    #: The items that stay, and from which text is erased.
    erased: frozenset[WorknodeId]
    #: How many entries go, and about how many bytes of the uncompressed log.
    entries_gone: int
    bytes_gone: int


def compose(entry_store: EntryStore, choice: Choice) -> Generator[None, None, Composed]:
    """Work out the manifest for *choice*. Cost: reads the whole log."""
    sightings = Sightings(entry_store, choice.floors, choice.sighted)
    epoch = None
    if entry_store.keychain.is_on:
        epoch = encrypting.epoch_of_pruning(entry_store, milliseconds(entry_store.clock.last))
    walk = _Walk(entry_store, choice, Blanking(entry_store, choice), sightings, epoch)
    yield from walk.blanking.prepare()
    for stored in entry_store.reader.entries():
        if stored.n > choice.floors.last:
            break
        walk.visit(stored.n, stored.entry)
        yield
    staying = walk.writers | (
        set() if epoch is None else encrypting.key_holders(entry_store, epoch)
    )
    departed, dropped = yield from departures(entry_store.ledger, choice, staying)
    seen = yield from walk.sightings.follow()
    candidates = walk.authority + walk.data
    kept = [it for author, it in candidates if author not in departed and it not in dropped]
    tips = choice.floors.tips
    earlier = entry_store.ledger.pruning
    if epoch is None:
        notes = {**(earlier.manifest.notes if earlier else {}), **choice.notes}
    else:
        notes = encrypting.boxed_notes(entry_store, choice, epoch)
    manifest = Manifest(
        horizon_ms=max(choice.horizon_ms, earlier.manifest.horizon_ms if earlier else 0),
        floors={key: tip for key, tip in tips.items() if key[0] not in departed},
        departed={key: tip for key, tip in tips.items() if key[0] in departed},
        kept=b"".join(kept),
        blanked={it: walk.blanked[it] for it in kept if it in walk.blanked},
        keys=entry_store.store.pruned_keys.adding(list(choice.keys)),
        seen={
            gate: {author: seq for author, seq in seqs.items() if author not in departed}
            for gate, seqs in seen.items()
        },
        notes=notes,
    )
    entries_gone = walk.entries_gone + len(candidates) - len(kept)
    erased = frozenset(walk.blanking.erased)
    return Composed(choice, manifest, walk.bodies, erased, entries_gone, walk.bytes_gone)


@define
class _Walk:
    entry_store: EntryStore
    choice: Choice
    blanking: Blanking
    sightings: Sightings
    #: The epoch in which plain bodies are encrypted; None in a plain mesh.
    epoch: bytes | None
    #: The author and id of the entries that may stay, by lane number.
    authority: list[tuple[NodeKey, bytes]] = field(factory=list)
    data: list[tuple[NodeKey, bytes]] = field(factory=list)
    #: The authors of the operations that stay.
    writers: set[NodeKey] = field(factory=set)
    blanked: dict[bytes, bytes] = field(factory=dict)
    bodies: dict[bytes, bytes] = field(factory=dict)
    entries_gone: int = 0
    bytes_gone: int = 0

    def visit(self, n: int, entry: Entry) -> None:
        header = entry.header
        floor = self.choice.floors.seq((header.author, header.lane))
        if header.seq > floor:
            return
        if header.lane == LANE_AUTHORITY:
            self.authority.append((header.author, entry.id))
            return
        body = self._what_stays(n, entry)
        if body != entry.body or body == EMPTY_BODY:
            self.bytes_gone += _unpadded_size(entry.body) - _unpadded_size(body)
        if self.epoch is not None and body != EMPTY_BODY and self.entry_store.is_exposed(entry):
            body = encrypting.converted(self.entry_store, entry, body, self.epoch)
        if body != EMPTY_BODY:
            self.writers.add(header.author)
        elif header.seq < floor:
            self.entries_gone += 1
            self.bytes_gone += len(entry.header_bytes) + len(entry.signature)
            return
        self.data.append((header.author, entry.id))
        if body != entry.body:
            self.bodies[entry.id] = zlib.compress(body, 1)
        if body != entry.body or entry.is_blanked:
            self.blanked[entry.id] = body_hash(body)

    def _what_stays(self, n: int, entry: Entry) -> bytes:
        body = entry.body
        if (data := self.entry_store.data_of(entry)) is not None:
            if self.blanking.may_change(data):
                body = self.blanking.body(n, data)
            self.sightings.add(n, entry, data, stays=body != EMPTY_BODY)
        return body


def _unpadded_size(body: bytes) -> int:
    return len(body) - body.count(0)
