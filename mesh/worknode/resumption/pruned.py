"""What the state tells about pruned items: spent keys, stubs, and the errors that name them."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from hashlib import blake2b
from typing import Final

from capability.entry import LANE_DATA
from capability.ids import TRASH, WorknodeId
from capability.ops import NS_PLAIN, NS_WORK, OP_REGISTER, OP_RESULT
from capability.pruning import Manifest
from crdt.cells import LOG, SET, CellKey, Dot, DotCell, RegisterCell, dot_entry
from crdt.classes import define, field
from crdt.tree import Move
from mesh.core.errors import NotFound, Pruned
from mesh.core.writes import SetRegister
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.resumption.mailbox import MAILBOX
from mesh.worknode.state.record import STUB, Worknode
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import FREE, STARTED, is_ok
from mesh.worknode.swarms.tenants import tenancy_of
from mesh.worknode.syntax.text import (
    ID_CHARACTERS,
    SHORT_CHARACTERS,
    id_bytes,
    id_text,
    iso,
    node_of,
)

#: On a stub: the task's pruned runs, with the usage that the manifest has counted.
PRUNED_RUNS: Final[CellKey] = (NS_WORK, "_pruned_runs", LOG)
#: On a stub: the digest of the late writes that a person has seen.
_REVIEWED: Final = (NS_WORK, "_reviewed_late")
#: The note of a pruning that only encrypts: the time of the last one that a person has ordered, as
#: decimal ms, or 0. Any other pruning leaves it empty.
PRUNED_AT_NOTE: Final = "pruned_at"


def is_stub(store: Store, item: WorknodeId) -> bool:
    creation = store.creation(item) if store.manifest else None
    return creation is not None and creation[1].kind == STUB


def was_created(store: Store, item: WorknodeId) -> bool:
    """Whether a keyed item exists or was pruned, and so must not be created."""
    return store.exists(item) or item in store.pruned_keys


def is_spent(store: Store, item: WorknodeId) -> bool:
    """Whether *item* is known to be pruned, by its key or its stub."""
    return item in store.pruned_keys or is_stub(store, item)


def spent_id(store: Store, text: str) -> WorknodeId | None:
    """Return the pruned keyed item of which *text* is the id or the short id."""
    keys = store.pruned_keys
    prefix = text.lower()
    lowest = id_bytes(prefix.ljust(ID_CHARACTERS, "a")) if len(text) >= SHORT_CHARACTERS else None
    if lowest is None or (at := bisect_left(keys, lowest)) == len(keys):
        return None
    found = WorknodeId(keys[at])
    return found if id_text(found).startswith(prefix) else None


def pruned_error(store: Store, item: WorknodeId) -> Pruned:
    short = id_text(item)[:SHORT_CHARACTERS]
    hint = "to do the work again, create a new task"
    if item in store.pruned_keys:
        hint += " with another key"
    if store.exists(item):
        hint += f"; `mesh show {short}` has what was written to it later"
    return Pruned(f"{short} has ended, and a pruning has removed it with any result", hint=hint)


def require_unpruned(store: Store, item: WorknodeId) -> None:
    """Raise Pruned if an item that has existed is now a stub, or gone from a pruned mesh."""
    if store.manifest is None or item == store.root:
        return
    if item not in store.origins or is_stub(store, item):
        raise pruned_error(store, item)


def pruned_before_encryption_ms(store: Store) -> int | None:
    """If the latest pruning has only encrypted, return when work was last pruned; 0 for never."""
    note = b"".join(store.notes.get(PRUNED_AT_NOTE, ()))
    return int(note) if note.isdigit() else None


def not_found(store: Store, message: str, hint: str) -> NotFound:
    """Return the error for an unknown item. One without a key leaves no trace when it is pruned."""
    if store.manifest and store.manifest.horizon_ms:
        horizon = iso(store.manifest.horizon_ms)
        message += f"; a pruning may have removed it, if it was archived or ended before {horizon}"
    return NotFound(message, hint=hint)


def is_late(store: Store, at: Dot, manifest: Manifest) -> bool:
    """Whether an operation of *store* is beyond the floors of *manifest*."""
    author, seq, _ = store.order(dot_entry(at))
    return seq > manifest.floor(author, LANE_DATA)


def late_dependencies(store: Store, item: WorknodeId) -> Iterator[WorknodeId]:
    """Yield the dependencies that the keeper did not know of, and so may have pruned."""
    cell = store.cell(item, (NS_PLAIN, "depends_on", SET))
    if store.manifest is not None and isinstance(cell, DotCell):
        for at, (_, value) in cell.dots.items():
            if is_late(store, at, store.manifest) and (other := node_of(value)):
                yield other


def needs_review(store: Store, item: WorknodeId) -> bool:
    """Whether *item* is a stub with writes that no person has dismissed."""
    if not is_stub(store, item) or _is_put_away(store, item):
        return False
    cell = store.register(item, *_REVIEWED)
    if cell is not None and cell.value == review_write(store, item).value:
        return False
    return any(late_writes(store.worknodes[item])) or erased_above(store, item) == item


def _is_put_away(store: Store, stub: WorknodeId) -> bool:
    """Whether a stub was archived since the pruning. An earlier archiving knew no late write."""
    top = next((it for it in (stub, *ancestors_of(store, stub)) if store.parent(it) == TRASH), None)
    if top is None or erased_above(store, stub):
        return False
    moves = store.worknodes[top].moves.values()
    return any(move.parent == TRASH and not is_restated(move) for move in moves)


def is_restated(move: Move[WorknodeId]) -> bool:
    """Whether a move only repeats a pruned archiving, for which it has the timestamp 0."""
    return not move.key[0]


def erased_above(store: Store, item: WorknodeId) -> WorknodeId | None:
    """Return the stub of an erased tenant that is *item* or lies above it, if there is one."""
    top = next((it for it in (item, *ancestors_of(store, item)) if store.parent(it) == TRASH), None)
    if top is None or not is_stub(store, top):
        return None
    return top if tenancy_of(store, lineage(store, top)[1]) else None


def review_write(store: Store, stub: WorknodeId) -> SetRegister:
    """Return the write that dismisses a stub, until another late write arrives."""
    seen = sorted(store.dot_id(at) for _, at in late_writes(store.worknodes[stub]))
    return SetRegister(stub, *_REVIEWED, blake2b(b"".join(seen), digest_size=16).digest())


def late_writes(stub: Worknode) -> Iterator[tuple[str, Dot]]:
    """
    Yield the name and dot of each write to a stub: a field, `result`, `message` and so on.

    It omits bookkeeping, and the fields that came with a create.
    """
    creating = set(map(dot_entry, stub.creates))
    first, made = min(stub.creates.items(), key=lambda it: it[1].hlc)
    if any(move.parent != TRASH and move.key < (made.hlc,) for move in stub.moves.values()):
        # A move has no dot. This one is what made its author create the stub.
        yield "move", first
    for step in stub.steps:
        if step.code == OP_RESULT and is_ok(step):
            yield "result", step.at
        elif step.code == OP_REGISTER and dot_entry(step.at) not in creating:
            yield "reopening" if step.value in FREE | STARTED else "status", step.at
    if isinstance(mailbox := stub.cells.get(MAILBOX), DotCell):
        yield from (("message", at) for at in mailbox.dots)
    for (_, name, _), cell in sorted(stub.cells.items()):
        if name.startswith("_") or name in {"status", "progress"}:
            continue
        dots = list(cell.dots) if isinstance(cell, DotCell) else []
        dots += [cell.dot] if isinstance(cell, RegisterCell) else []
        yield from ((name, at) for at in dots if dot_entry(at) not in creating)


@define
class Stubs:
    """The stubs of a store. The first look costs O(unfinished items), and later ones O(changes)."""

    items: set[WorknodeId] = field(factory=set)
    _store: Store | None = None
    _changed: set[WorknodeId] = field(factory=set)

    def refresh(self, store: Store) -> bool:
        """Update `items`, and return whether a stub may have changed."""
        is_new = self._store is not store
        if is_new:
            self._store = store
            self.items = set()
            self._changed = set()
            if store.manifest:
                self._changed = store.follow_rarely()
                self._changed.update(store.unfinished())
        former = self.items & self._changed
        current = {item for item in self._changed if is_stub(store, item)}
        self._changed.clear()
        self.items -= former
        self.items |= current
        return is_new or bool(former or current)
