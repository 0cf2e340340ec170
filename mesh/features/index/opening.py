"""
Fills the queue of an index that has just been opened, in the steps of `Connection.opening`.

A rebuild queues tasks and finished items apart, as *history*, which gives way to all calls. A node
that only works on tasks indexes the history on demand.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice
from math import inf
from typing import Final

from capability.ids import WORKNODE_BYTES, WorknodeId
from crdt.classes import define
from mesh.core.errors import NotHereYet
from mesh.features.index.connection import Connection
from mesh.node.node import Node
from mesh.worknode.items.view import kind_of
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Store
lazy from mesh.features.index.checkpoint import Checkpoint

#: Ids that are queued between two checks of the clock.
_QUEUED_AT_ONCE: Final = 1_024


@define
class Coverage:
    """Which runs `spent` has while a rebuild has not reached them all."""

    #: It has the runs of the history that changed after this time.
    since_ms: float = inf
    #: The same, once `Connection.opening` is exhausted.
    wanted_ms: float = inf
    #: The position in the queue up to which `Periods.covers` has indexed all changes.
    seq: int = -1

    def reset(self, since_ms: float) -> None:
        self.since_ms = since_ms
        self.wanted_ms = since_ms


def catch_up(
    node: Node, connection: Connection, checkpoint: Checkpoint, coverage: Coverage
) -> Iterator[int]:
    """Queue what has changed since *checkpoint*."""
    replica = node.replica
    tables = connection.tables()
    last = replica.table.last
    try:
        for nodes in checkpoint.changed(replica, last):
            tables.enqueue(nodes)
            yield 1
    except NotHereYet:
        coverage.reset(inf)
        yield from enqueue_all(node, connection)
    if last > checkpoint.last or checkpoint.waiting:
        # A move can undo the move of another Worknode.
        for child in {move.child for move in replica.store.tree.moves()}:
            stored = connection.rows("SELECT parent FROM item WHERE id = ?", child)
            if stored != [(replica.store.parent(child),)] or _moved_twice(replica.store, child):
                tables.enqueue((child,))
            yield 1


def enqueue_all(node: Node, connection: Connection) -> Iterator[int]:
    """Queue every item, for a rebuild."""
    store = node.replica.store
    tables = connection.tables()
    unfinished = iter([store.root, *store.unfinished()])
    everything = chain(iter(store.worknodes.finished), store.worknodes.resident())
    # Open tasks are queued with the history, and not as changes. As changes, a large backlog
    # would take a third of the node's time while it serves the first claims.
    open_tasks: dict[WorknodeId, None] = {}
    while nodes := list(islice(unfinished, _QUEUED_AT_ONCE)):
        open_tasks |= {it: None for it in nodes if kind_of(store, it) in CLAIMABLE}
        tables.enqueue(it for it in nodes if it not in open_tasks)
        yield len(nodes)
    packed = bytearray(b"".join(open_tasks))
    while nodes := list(islice(everything, _QUEUED_AT_ONCE)):
        packed += b"".join(it for it in nodes if it not in open_tasks)
        yield len(nodes)
    # The latest tasks come first, because `prime` shows them. Ascending order fills pages best.
    split = max(0, len(packed) - _QUEUED_AT_ONCE * WORKNODE_BYTES)
    starts = chain(range(split, len(packed), WORKNODE_BYTES), range(0, split, WORKNODE_BYTES))
    rows = enumerate((bytes(packed[at : at + WORKNODE_BYTES]) for at in starts), -len(packed))
    while some := list(islice(rows, _QUEUED_AT_ONCE)):
        tables.enqueue_history(some)
        yield len(some)


def _moved_twice(store: Store, node: WorknodeId) -> bool:
    """
    Whether the item *node* was moved more than once.

    If so, undoing a move could change its position among its siblings without changing its parent.
    """
    record = store.worknodes.get(node)
    return record is not None and len(record.moves) > 1
