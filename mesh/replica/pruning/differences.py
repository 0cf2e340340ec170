"""Which items a pruning changes on this replica, so that derived data can keep all others."""

from __future__ import annotations

from collections.abc import Generator
from enum import Enum, auto

from capability.ids import WorknodeId
from mesh.replica.pruning.rewrite import Rewrite
from mesh.replica.state.entry_store import EntryStore
from mesh.worknode.state.statehash import leaf
from mesh.worknode.state.store import Store


class Difference(Enum):
    """How an item of the pruned state differs from that of the old one."""

    GONE = auto()
    #: It has the same writes, from which redacted text was erased.
    ERASED = auto()
    #: It has gained or lost writes.
    CHANGED = auto()


def differences(rewrite: Rewrite) -> Generator[None, None, dict[WorknodeId, Difference]]:
    """
    Compare the items of the old state with those of a complete *rewrite*.

    An item that is written meanwhile may count as changed. Cost: reads each item's hash.
    """
    old, new = rewrite.old, rewrite.new
    found = dict.fromkeys(rewrite.changed, Difference.CHANGED)
    nodes = old.store.in_page_order({*old.store.origins, *old.store.worknodes.resident()})
    for node in nodes:
        for wanted in rewrite.catch_up():
            assert wanted is None, "entries that arrive after a loan are stored whole"
            yield
        old.store.tree  # noqa: B018 - reading it applies queued moves
        if node not in new.store.worknodes:
            found[node] = Difference.GONE
        elif node not in found and _leaf(old.store, node) != _leaf(new.store, node):
            is_erased = _writes(old, node) == _writes(new, node)
            found[node] = Difference.ERASED if is_erased else Difference.CHANGED
        yield
    return found


def _leaf(store: Store, node: WorknodeId) -> bytes | None:
    return store.worknodes.finished.leaf(node) or leaf(store, node)


def _writes(entry_store: EntryStore, node: WorknodeId) -> set[bytes]:
    table = entry_store.table
    return {table.ids[n] for n in entry_store.touching(node) if table.should_apply(n)}
