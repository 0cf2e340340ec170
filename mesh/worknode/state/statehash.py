"""
The state hash, which two replicas compare to verify that they hold the same state.

    leaf(node) = BLAKE2b-256(domain ‖ encode([id, creates, place, cells]))   if it is not empty
    state      = BLAKE2b-256(domain ‖ rules ‖ sum of all leaves mod 2**256)

It is additive, so a change costs one leaf, and lazy, so a burst of writes costs one too. It detects
bugs. No security decision may rely on it, because sums of hashes can be forged.

Source: docs/development/formats/state.md §State hash.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import compress

from capability.ids import DOMAIN_STATE, ZERO_ID, WorknodeId, digest
from crdt.cells import CounterCell, DotCell, RegisterCell
from crdt.classes import define, field
from crdt.codec import INT_MAX, Value, encode, encode_valid
from mesh.worknode.state.pages import split_joined
from mesh.worknode.state.store import Store, Worknode

_MODULUS = 1 << 256


def _cells(store: Store, record: Worknode) -> Value:
    rows: list[Value] = []
    for key in sorted(record.cells):
        cell = record.cells[key]
        if cell.empty():
            continue
        content: Value
        match cell:
            case RegisterCell(hlc, at, value):
                content = (store.dot_id(at), hlc, value)
            case DotCell(dots):
                content = tuple(
                    sorted((store.dot_id(at), hlc, value) for at, (hlc, value) in dots.items())
                    if len(dots) > 1
                    else [(store.dot_id(at), hlc, value) for at, (hlc, value) in dots.items()]
                )
            case CounterCell(total, writes):
                # A sum outside the codec's integer range is hashed as text.
                content = (total if abs(total) <= INT_MAX else str(total), writes)
        rows.append((*key, content))
    return tuple(rows)


def leaf(store: Store, node: WorknodeId) -> bytes | None:
    """Return the hash of one item; None if it has no state."""
    record = store.worknodes.get(node)
    if record is None:
        return None
    creates: Value = tuple(
        sorted(
            (store.dot_id(at), c.kind, c.schema, c.mode, c.position, c.hlc)
            for at, c in record.creates.items()
        )
    )
    cells = _cells(store, record)
    moved = store.tree.position(node)
    place: Value = None if moved is None else (store.tree.parent(node), moved)
    if not creates and not cells and place is None:
        return None
    return digest(DOMAIN_STATE, encode_valid((node, creates, place, cells)))


@define
class StateHash:
    """The state hash, kept as a running sum of leaves. A snapshot's are added on first use."""

    _total: int = 0
    #: The sum of the leaves of evicted tasks, as of the last `update`.
    _evicted: int = 0
    _leaves: dict[WorknodeId, bytes] = field(factory=dict)
    _found: list[tuple[Sequence[WorknodeId], bytes]] = field(factory=list)

    @property
    def leaves(self) -> dict[WorknodeId, bytes]:
        """The hash of each non-empty item that is in memory, by item id."""
        self._add_found()
        return self._leaves

    def _add_found(self) -> None:
        found, self._found = self._found, []
        for nodes, joined in found:
            leaves: tuple[bytes, ...] = split_joined(joined, len(ZERO_ID))
            self._leaves.update(
                compress(zip(nodes, leaves, strict=True), map(ZERO_ID.__ne__, leaves))
            )
            self._total += sum(map(int.from_bytes, leaves))

    def load(self, nodes: Sequence[WorknodeId], leaves: bytes) -> None:
        """Load the concatenated hashes of the items *nodes* from a snapshot."""
        self._found.append((nodes, leaves))

    def update(
        self, store: Store, *, most: int | None = None, only: Iterable[WorknodeId] | None = None
    ) -> None:
        """Rehash the changed items: all, up to *most* of them, or those in *only*."""
        tree = store.tree  # Applies queued moves, which may mark more items as dirty.
        assert tree is not None
        leaves = self.leaves
        dirty = store.dirty
        finished = store.worknodes.finished
        if only is not None:
            nodes = [node for node in only if node in dirty]
        else:
            nodes = [dirty.pop() for _ in range(min(len(dirty), most or len(dirty)))]
        for node in nodes:
            dirty.discard(node)
            if node in leaves:
                self.remove(node)
            # Any real change brings an evicted record back into memory first.
            if node not in finished and (new := leaf(store, node)) is not None:
                leaves[node] = new
                self._total += int.from_bytes(new, "big")
        self._evicted = finished.hash_sum
        if not dirty:
            dirty.clear()  # An emptied set keeps its memory until it is cleared.

    def remove(self, node: WorknodeId) -> bytes:
        """Subtract one item's hash from the sum of all items' hashes, and return that hash."""
        removed = self.leaves.pop(node)
        self._total -= int.from_bytes(removed, "big")
        return removed

    def value(self, rules: int) -> bytes:
        """
        Return the hash of the whole state, combined with the replication rules' version.

        Call `update` first, to rehash the changed items.
        """
        self._add_found()
        total = (self._total + self._evicted) % _MODULUS
        return digest(DOMAIN_STATE, encode(rules) + total.to_bytes(32, "big"))
