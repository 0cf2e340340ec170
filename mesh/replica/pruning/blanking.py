"""
Blanking: what remains of a data entry's body when some of its operations go.

An operation becomes padding of the same size. So the others keep their dots, and redactions, which
point into bodies, keep their offsets.
"""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from capability.boxes import decode_encrypted, rewritten
from capability.data_body import EMPTY_BODY, Data, encode_data, is_padding, padding, parse_op
from capability.entry import LANE_DATA
from capability.ids import WorknodeId
from capability.ops import NS_SELF, Op, Register
from crdt.cells import dot, dot_entry
from crdt.classes import define, field
from crdt.codec import Value, encode
from crdt.hlc import milliseconds
from mesh.replica.pruning.choice import Choice
from mesh.replica.pruning.erasing import Erasing
from mesh.replica.state.entry_store import EntryStore
from mesh.worknode.items.erasure import Eraser


@define
class Blanking:
    """Applies a choice to the bodies of entries."""

    entry_store: EntryStore
    choice: Choice
    #: The items from which text was erased.
    erased: set[WorknodeId] = field(factory=set)
    _erasing: Erasing | None = None

    def prepare(self) -> Iterator[None]:
        """Find the secrets, before the first `body`. Cost: reads the log, if there are any."""
        if self.choice.secrets:
            self._erasing = Erasing(self.entry_store, Eraser(self.choice.secrets))
            yield from self._erasing.prepare(self.choice.floors.last)

    def body(self, n: int, data: Data) -> bytes:
        """Return the new body of entry *n*; `EMPTY_BODY` if none of its operations stays."""
        if all(node in self.choice.items for node in data.nodes):
            return EMPTY_BODY
        operations = tuple(self._operation(n, data, index) for index in range(len(data.ops)))
        if all(map(is_padding, operations)):
            return EMPTY_BODY
        blanked = evolve(data, ops=operations, registers=None, parsed=None)
        if data.keys is None:
            return encode_data(blanked)
        entry = self.entry_store.read(n)
        position = self.entry_store.keychain.position_of(entry)
        return rewritten(decode_encrypted(entry.body), position, data, blanked).encode()

    def may_change(self, data: Data) -> bool:
        choice = self.choice
        is_named = any(node in choice.items or node in choice.thinned for node in data.nodes)
        return is_named or bool(choice.secrets) or not data.ops

    def _operation(self, n: int, data: Data, index: int) -> Value:
        fields = data.ops[index]
        op = parse_op(data, index)
        if op is None or not isinstance(fields, tuple):
            return fields
        if op.node in self.choice.items or self._is_overwritten(n, index, op):
            return padding(len(encode(fields)))
        if self._erasing is None:
            return fields
        clean = self._erasing.operation(dot(n, index), op, fields)
        if clean != fields:
            self.erased.add(op.node)
        return clean

    def _is_overwritten(self, n: int, index: int, op: Op) -> bool:
        write = op.payload
        table = self.entry_store.table
        if op.node not in self.choice.thinned or not isinstance(write, Register):
            return False
        cell = self.entry_store.store.register(op.node, write.ns, write.name)
        if cell is None or cell.dot == dot(n, index):
            return False
        # An invalid write that is the later one may still be adopted.
        is_earlier = table.hlcs[n] - op.age <= cell.hlc
        # A node that reports on itself every day never has a current value that is old.
        last = dot_entry(cell.dot)
        is_own = write.ns == NS_SELF and table.authors[last] == table.authors[n]
        is_kept = table.seqs[last] <= self.choice.floors.seq((table.authors[last], LANE_DATA))
        outdated_hlc = table.hlcs[n] if is_own and is_kept else cell.hlc
        return is_earlier and milliseconds(outdated_hlc) < self.choice.horizon_ms
