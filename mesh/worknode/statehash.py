"""
The state hash, which two replicas compare to verify that they hold the same state.

    leaf(node) = BLAKE2b-256(domain ‖ encode([id, creates, place, cells]))   if it is not empty
    state      = BLAKE2b-256(domain ‖ rules ‖ sum of all leaves mod 2**256)

It is additive, so a change costs one leaf, and lazy, so a burst of writes costs one too. It detects
bugs. No security decision may rely on it, because sums of hashes can be forged.

Source: docs/internals/formats/state.md §State hash.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress

from capability.ids import DOMAIN_STATE, ZERO_ID, WorknodeId, digest
from crdt.cells import CounterCell, DotCell, RegisterCell
from crdt.classes import define, field
from crdt.codec import INT_MAX, Value, encode
from mesh.worknode.pages import apart
from mesh.worknode.store import Store, Worknode

_MODULUS = 1 << 256
#: A field's value nests up to 13 deep, and is itself 5 deep in a leaf.
_DEPTH_MAX = 24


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
    """Return the hash of one Worknode; None if it has no state."""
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
    return digest(DOMAIN_STATE, encode((node, creates, place, cells), depth_max=_DEPTH_MAX))


@define
class StateHash:
    """The running sum of all leaves. Those from a snapshot are added on first use."""

    _total: int = 0
    _leaves: dict[WorknodeId, bytes] = field(factory=dict)
    _found: list[tuple[Sequence[WorknodeId], bytes]] = field(factory=list)

    @property
    def leaves(self) -> dict[WorknodeId, bytes]:
        """The leaf hash of each Worknode that has one."""
        self._add_found()
        return self._leaves

    def _add_found(self) -> None:
        found, self._found = self._found, []
        for nodes, joined in found:
            leaves: tuple[bytes, ...] = apart(joined, len(ZERO_ID))
            self._leaves.update(
                compress(zip(nodes, leaves, strict=True), map(ZERO_ID.__ne__, leaves))
            )
            self._total += sum(map(int.from_bytes, leaves))

    def find(self, nodes: Sequence[WorknodeId], leaves: bytes) -> None:
        """Load the leaf hashes of *nodes* from a snapshot page."""
        self._found.append((nodes, leaves))

    def update(self, store: Store) -> None:
        """Hash the Worknodes that changed since the last call."""
        tree = store.tree  # Applies queued moves, which may mark more Worknodes as dirty.
        assert tree is not None
        leaves = self.leaves
        for node in store.dirty:
            old = leaves.pop(node, None)
            if old is not None:
                self._total -= int.from_bytes(old, "big")
            new = leaf(store, node)
            if new is not None:
                leaves[node] = new
                self._total += int.from_bytes(new, "big")
        store.dirty.clear()
        self._total %= _MODULUS

    def value(self, rules: int) -> bytes:
        """Return the state hash for this rules version."""
        self._add_found()
        return digest(DOMAIN_STATE, encode(rules) + (self._total % _MODULUS).to_bytes(32, "big"))
