"""Event drafts: the changes made by one entry, before they are assigned cursors."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from itertools import repeat
from typing import Final, NamedTuple

from capability.ids import TRASH, NodeKey, WorknodeId
from capability.ops import Claim, Create, Move, Op, Register, Release, Result
from crdt.classes import statically_frozen
from crdt.codec import Value
from mesh.worknode.syntax.bookkeeping import BOOKKEEPING

_ENDED: Final = {True: "task.completed", False: "task.failed"}


class Draft(NamedTuple):
    """An event without a cursor. A tuple for speed: nearly every change creates one."""

    hlc: int
    type: str
    node: WorknodeId
    actor: NodeKey
    session: bytes
    data: Value


def correction(node: WorknodeId, hlc: int) -> Draft:
    """
    Return an update event for an item that changed without a new write to it.

    The cause is an earlier write that became valid or invalid, or a concurrent move.
    """
    return Draft(hlc, "node.updated", node, NodeKey(b""), b"", ())


# Bypass the named tuple's Python constructor: 0.1 µs instead of 0.3 µs.
_new_draft: Final[Callable[[Iterable[object]], Draft]] = partial(tuple.__new__, Draft)


@statically_frozen
class EntryInfo:
    """The metadata of an entry that is needed to apply its operations."""

    n: int
    id: bytes
    author: NodeKey
    seq: int
    hlc: int
    leaf: bytes


class EventDrafts:
    """
    Turns the operations of one entry into change events.

    All field writes to the same item are combined into one `node.updated` event.
    """

    __slots__ = ("_facts", "_fields", "_others", "_session")

    def __init__(self, facts: EntryInfo, session: bytes) -> None:
        self._facts = facts
        self._session = session
        self._fields: dict[WorknodeId, dict[str, None]] = {}
        self._others: list[tuple[str, WorknodeId, Value]] = []

    def note(self, op: Op) -> None:
        payload = op.payload
        if isinstance(payload, Register):
            if payload.name not in BOOKKEEPING:
                self._note_field(op.node, payload.name)
        elif isinstance(payload, Create):
            self._others.append(("node.created", op.node, payload.kind))
        elif isinstance(payload, Move):
            kind = "node.archived" if payload.parent == TRASH else "node.moved"
            self._others.append((kind, op.node, payload.parent))
        elif isinstance(payload, Claim | Result):
            ended = "task.claimed" if isinstance(payload, Claim) else _ENDED[payload.ok]
            self._others.append((ended, op.node, payload.attempt))
            self._note_field(op.node, "status")
        elif isinstance(payload, Release):
            self._others.append(("task.released", op.node, ()))
            self._note_field(op.node, "status")
        elif (name := getattr(payload, "name", "")) not in BOOKKEEPING:
            self._note_field(op.node, name)

    def _note_field(self, node: WorknodeId, name: str) -> None:
        self._fields.setdefault(node, {})[name] = None

    def note_fields(self, written: Iterable[tuple[WorknodeId, str]]) -> None:
        """Record plain writes, given as (item, field name)."""
        fields = self._fields
        for node, name in written:
            if name in BOOKKEEPING:
                continue
            names = fields.get(node)
            if names is None:
                fields[node] = {name: None}
            else:
                names[name] = None

    def drafts(self) -> list[Draft]:
        hlc = self._facts.hlc
        author = self._facts.author
        session = self._session
        made = [Draft(hlc, kind, node, author, session, data) for kind, node, data in self._others]
        # Most entries write the same fields of each item, so share one tuple of names.
        shared: dict[tuple[str, ...], tuple[str, ...]] = {}
        names = map(tuple, self._fields.values())
        rows = zip(
            repeat(hlc),
            repeat("node.updated"),
            self._fields,
            repeat(author),
            repeat(session),
            [shared.setdefault(found, found) for found in names],
            strict=False,
        )
        made += map(_new_draft, rows)
        return made
