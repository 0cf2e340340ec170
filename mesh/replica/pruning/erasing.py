"""Redactions in a pruning: the keeper erases their texts, and each member seeks what is left."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from capability import ops
from capability.data_body import parse_op
from capability.ids import WorknodeId
from capability.ops import Op
from crdt.cells import REGISTER, Dot, DotCell, dot
from crdt.classes import define, field
from crdt.codec import Value
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.fold import touched_by
from mesh.replica.state.texts import pointer_to, text_at, texts_of
from mesh.worknode.items.erasure import Eraser, ValueEraser
from mesh.worknode.syntax.redaction import REDACTIONS, redacted_texts
from mesh.worknode.system.levels import DECISIONS

#: The position of the value among an operation's fields, by its code.
_VALUE_AT: Final = {
    **dict.fromkeys((ops.OP_REGISTER, ops.OP_MULTI_VALUE, ops.OP_ADD, ops.OP_APPEND), 6),
    ops.OP_RESULT: 6,
    ops.OP_EMIT: 5,
    ops.OP_ATTEST: 5,
}
#: A long text is divided among the fields NAME, NAME_2, NAME_3 and so on.
_PART: Final = re.compile(r"(.+)_([0-9]{1,6})")


@define
class Erasing:
    """Erases secrets from the operations of a log. `prepare` comes first."""

    entry_store: EntryStore
    eraser: Eraser
    _items: dict[WorknodeId, ValueEraser] = field(factory=dict)

    def prepare(self, last: int) -> Iterator[None]:
        """Find the items that may have a secret in the entries up to number *last*."""
        entry_store = self.entry_store
        numbers = set[int]()
        for n, entry in ((it.n, it.entry) for it in entry_store.reader.entries()):
            if n > last:
                break
            data = entry_store.data_of(entry)
            is_divided = data is not None and any(map(_PART.fullmatch, data.names))
            if is_divided or any(
                self.eraser.may_find(it) for _, it in texts_of(entry_store, entry)
            ):
                for node in set(touched_by(data)) - self._items.keys():
                    self._items[node] = ValueEraser(self.eraser)
                    numbers.update(it for it in entry_store.touching(node) if it <= last)
            yield
        # An entry can arrive before the one whose value it refers to.
        for n in sorted(numbers, key=entry_store.table.hlcs.__getitem__):
            if (data := entry_store.data_at(n)) is not None:
                for index, fields in enumerate(data.ops):
                    if (op := parse_op(data, index)) is not None and isinstance(fields, tuple):
                        self.operation(dot(n, index), op, fields)
            yield

    def operation(self, at: Dot, op: Op, fields: tuple[Value, ...]) -> tuple[Value, ...]:
        """Return the *fields* of *op* without the secrets."""
        values = self._items.get(op.node)
        place = _VALUE_AT.get(op.code)
        if values is None or place is None or self._is_decision_in_force(at, op):
            return fields
        value = fields[place]
        if isinstance(op.payload, ops.Register) and isinstance(value, str):
            before, after = (self._part(op.node, op.payload, step) for step in (-1, 1))
            if before or after:
                value = self.eraser.in_part(before, value, after)
        return (*fields[:place], values.erased(value), *fields[place + 1 :])

    def _is_decision_in_force(self, at: Dot, op: Op) -> bool:
        # Erasing would void the voters' signatures, and they would then publish the value again.
        cell = self.entry_store.store.cell(op.node, DECISIONS)
        return isinstance(cell, DotCell) and at in cell.dots

    def _part(self, node: WorknodeId, write: ops.Register, step: int) -> str:
        """Return the part of a divided text that is *step* after this one, or else ""."""
        numbered = _PART.fullmatch(write.name)
        base, number = (numbered[1], int(numbered[2])) if numbered else (write.name, 1)
        name = base if number + step == 1 else f"{base}_{number + step}"
        text = getattr(self.entry_store.store.cell(node, (write.ns, name, REGISTER)), "value", "")
        return text if isinstance(text, str) else ""


@define
class Survivors:
    """
    Finds redacted texts that a pruned log still has, although their redactions have been erased.

    They are in entries beyond the floors, in names and keys, or were redacted during the pruning.
    """

    new: EntryStore
    old_text_at: Callable[[bytes], bytes | None]
    #: By text: the local number up to which it was sought, and the pointer to it if it was found.
    _sought: dict[str, int] = field(factory=dict)
    _found: dict[str, bytes] = field(factory=dict)

    def seek(self) -> Iterator[None]:
        """Read the entries that are new since the last call."""
        texts = self._unprotected()
        first = min((self._sought.get(it, 0) for it in texts), default=self.new.table.last) + 1
        for n in range(first, self.new.table.last + 1):
            entry = self.new.read(n)
            for text in texts:
                if pointer := pointer_to(self.new, entry, text):
                    self._found.setdefault(text, pointer)
                self._sought[text] = n
            yield

    def redactions(self) -> list[Op]:
        """Return the operations that redact them again, for the next pruning to erase."""
        for _ in self.seek():
            pass
        pointers = filter(None, map(self._found.get, self._unprotected()))
        adds = (ops.SetAdd(*REDACTIONS[:2], pointer, ()) for pointer in pointers)
        return [Op(ops.OP_ADD, 0, self.new.store.root, (), add) for add in adds]

    def _unprotected(self) -> list[str]:
        hidden = redacted_texts(self.new.store, partial(text_at, self.new))
        return sorted(redacted_texts(self.new.store, self.old_text_at) - hidden)
