"""What the state tells about pruned items: spent keys, stubs, and the errors that name them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_WORK, OP_REGISTER, OP_RESULT
from crdt.cells import LOG, CellKey, Dot, DotCell, RegisterCell, dot_entry
from crdt.classes import define, field
from mesh.core.errors import NotFound, Pruned
from mesh.worknode.names import is_archived
from mesh.worknode.record import STUB, Worknode
from mesh.worknode.store import Store
from mesh.worknode.task_state import is_ok
from mesh.worknode.text import SHORT_CHARACTERS, id_text, iso

#: On a stub: the task's pruned runs, with the usage that the manifest has counted.
PRUNED_RUNS: Final[CellKey] = (NS_WORK, "_pruned_runs", LOG)


def is_stub(store: Store, item: WorknodeId) -> bool:
    creation = store.creation(item) if store.manifest else None
    return creation is not None and creation[1].kind == STUB


def was_created(store: Store, item: WorknodeId) -> bool:
    """Whether a keyed item exists or was pruned, and so must not be created."""
    return store.exists(item) or item in store.pruned_keys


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


def not_found(store: Store, message: str, hint: str) -> NotFound:
    """Return the error for an unknown item. One without a key leaves no trace when it is pruned."""
    if store.manifest:
        horizon = iso(store.manifest.horizon_ms)
        message += f"; a pruning may have removed it, if it was archived or ended before {horizon}"
    return NotFound(message, hint=hint)


def needs_review(store: Store, item: WorknodeId) -> bool:
    """Whether *item* is a stub with writes that a person should see. Archiving dismisses it."""
    if not is_stub(store, item) or is_archived(store, item):
        return False
    return any(late_writes(store.worknodes[item]))


def late_writes(stub: Worknode) -> Iterator[tuple[str, Dot]]:
    """
    Yield the field and dot of each write to a stub, with `result` as the field of a result.

    It omits bookkeeping, and the fields that came with a create.
    """
    creating = set(map(dot_entry, stub.creates))
    for step in stub.steps:
        if step.code == OP_RESULT and is_ok(step):
            yield "result", step.at
        elif step.code == OP_REGISTER and dot_entry(step.at) not in creating:
            yield "status", step.at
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
            self._store, self.items, self._changed = store, set(), set()
            if store.manifest:
                self._changed = store.follow_rarely()
                self._changed.update(store.unfinished())
        former = self.items & self._changed
        current = {item for item in self._changed if is_stub(store, item)}
        self._changed.clear()
        self.items -= former
        self.items |= current
        return is_new or bool(former or current)
