"""
Writes what the index stores of an item.

A task changes several times before it ends. So a busy node *holds* an open routine task: it writes
only the task's runs, and its row once the task has ended, the node is calm, or a query reads the
table `item`. Periodic jobs read the view `unheld` instead, which never has such a task.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from itertools import islice

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.features.index.changes import Changes
from mesh.features.index.connection import Connection
from mesh.node.node import Node
from mesh.worknode.items.task_families import charged_items
from mesh.worknode.state.store import PROGRESS
lazy from mesh.features.index.items import Item, ItemReader, State, TaskRuns
lazy from mesh.features.index.spent import SpentChange, write_spent
lazy from mesh.features.index.tables import Previous


class RowWriter:
    """Writes the rows and the runs of items, and tells the observers."""

    def __init__(self, node: Node, connection: Connection, changes: Changes) -> None:
        self._node = node
        self._connection = connection
        self._changes = changes
        #: Called after each write, with the Worknode, its item and the row that it replaced.
        self.observers: list[Callable[[WorknodeId, Item, Previous | None], None]] = []
        #: Called after each write of runs.
        self.run_observers: list[Callable[[list[SpentChange]], None]] = []

    def write(self, nodes: Sequence[WorknodeId]) -> None:
        replica = self._node.replica
        store = replica.store
        tables = self._connection.tables()
        self._connection.note_redactions()
        reader = ItemReader(replica)
        items = {
            node: reader.read(node)
            for node in nodes
            if node in store.worknodes or node == store.root or node in tables.held
        }
        tables.begin()
        previous = tables.write(items)
        for node, item in items.items():
            self._requeue_gated_tasks(node, item, previous.get(node))
            for observer in self.observers:
                observer(node, item, previous.get(node))
        self._write_runs({node: item.task_runs for node, item in items.items()})
        for node in nodes if replica.pending else ():
            if any(row.cell[1][:2] != PROGRESS for row in replica.pending.of_node(node)):
                self._changes.overlaid.add(node)

    def hold_routine(self, nodes: Sequence[WorknodeId]) -> list[WorknodeId]:
        """Hold the open routine tasks among *nodes* and write their runs. Return the others."""
        tables = self._connection.tables()
        reader = ItemReader(self._node.replica)
        parents = {node: parent for node in nodes if (parent := reader.parent_if_holdable(node))}
        tables.begin()
        tables.hold(parents)
        runs = {it: reader.held_runs(it, at) for it, at in parents.items() if it in tables.held}
        self._write_runs(runs)
        return [node for node in nodes if node not in runs]

    def write_oldest_held(self, count: int) -> None:
        with self._connection.guarded():
            self.write(list(islice(self._connection.tables().held, count)))

    def write_runs_alone(self, nodes: Sequence[WorknodeId]) -> None:
        """Write the runs of tasks of the history, but not their rows."""
        tables = self._connection.tables()
        reader = ItemReader(self._node.replica)
        tasks = {node: runs for node in nodes if (runs := reader.runs_alone(node)).runs}
        tables.begin()
        self._write_runs(tasks)
        # Only an item that has a row is seen to move, and takes these runs along.
        scopes = {it for runs in tasks.values() for it in (runs.scope, runs.payer) if it}
        above = {it for scope in scopes for it in charged_items(self._node.replica.store, scope)}
        self.write(tables.among_history(above))

    def _write_runs(self, tasks: Mapping[WorknodeId, TaskRuns]) -> None:
        if tasks and (changes := write_spent(self._connection.tables().database, tasks)):
            for observer in self.run_observers:
                observer(changes)

    def _requeue_gated_tasks(self, node: WorknodeId, item: Item, previous: Previous | None) -> None:
        """
        Queue the completed tasks that a change to the item *node* may have put back in review.

        A task is done only once a validator or person confirms that it passed its required checks
        (gates). New ones can apply when the item gets a check, or moves below an item that has one.
        """
        known = json.loads(previous.gates) if previous and previous.gates else ()
        stamps = [hlc for hlc in item.gates if hlc not in known]
        has_moved = previous is not None and previous.parent != item.parent
        if has_moved and self._connection.rows(
            "SELECT 1 FROM unheld WHERE gates IS NOT NULL LIMIT 1"
        ):
            moves = self._node.replica.store.worknodes[node].moves
            stamps += [max((key[0] for key in moves if isinstance(key[0], int)), default=0)]
        if stamps:
            # Gates and moves apply only to later work.
            done = f"state > {State.OTHER} AND +state = {State.DONE} AND ended_ms >= ?"
            self._changes.requeue(done, milliseconds(min(stamps)))
