"""
Gates as stored in the tree: conditions that a task must meet before it is completed.

A gate is a register in the PLAN namespace of an item and applies to the tasks at and below it.
Validators receive their work as a *check*: a subtask with a reserved creation key.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, TypedDict

from capability.ids import CLASS_SHARED, TRASH, WorknodeId, worknode_id
from capability.ops import NS_PLAN
from crdt.cells import REGISTER, Dot, RegisterCell
from crdt.classes import frozen
from mesh.worknode.state.inheritance import per_parent
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import to_json

#: The prefix of the registers that define gates.
PREFIX: Final = "_gate:"
#: The prefix of a check's origin key. It is not valid UTF-8, so no `--key` can produce it.
CHECK_KEY: Final = b"\xffcheck "
#: The skill that checks require.
VALIDATE: Final = "validate"


class GateRules(TypedDict, total=False):
    """The conditions that a task must meet to be completed, such as a passing test command."""

    run: str
    coverage: int
    report: str
    complexity: int
    lines: int
    documented: bool
    #: The instructions for an agent that reviews the change.
    review: str
    human: bool
    where: str
    #: Replicas keep a later unapproved result in review. Gates written by 0.1.0 lack this key.
    enforced: bool


_MEASURED: Final = ("run", "coverage", "complexity", "lines", "documented", "review")


@frozen
class Gate:
    """A gate, the item that defines it, and the timestamp and dot of the definition."""

    name: str
    defined_on: WorknodeId
    rules: GateRules
    hlc: int = 0
    dot: Dot = 0

    @property
    def needs_check(self) -> bool:
        """Whether a validator must run it."""
        return any(self.rules.get(name) for name in _MEASURED)

    @property
    def needs_person(self) -> bool:
        return bool(self.rules.get("human"))


def gate_cells(record: Worknode) -> Iterator[tuple[str, RegisterCell]]:
    """Yield the name and register of each gate that the record defines or has defined."""
    for (ns, name, type_code), cell in record.cells.items():
        if ns == NS_PLAN and type_code == REGISTER and name.startswith(PREFIX):
            assert isinstance(cell, RegisterCell)
            yield name.removeprefix(PREFIX), cell


def gates_at(store: Store, worknode_id: WorknodeId) -> list[Gate]:
    """Return the gates that one item defines, by name."""
    record = store.worknodes.get(worknode_id)
    gates = []
    for name, cell in gate_cells(record) if record else ():
        rules: GateRules | None = to_json(cell.value)
        if isinstance(rules, dict):
            gates.append(Gate(name, worknode_id, rules, cell.hlc, cell.dot))
    return sorted(gates, key=lambda gate: gate.name)


_gates_of: Final = per_parent(gates_at)


def gates_over(store: Store, worknode_id: WorknodeId, *, at_hlc: int | None = None) -> list[Gate]:
    """Return the gates along an item's `lineage` at *at_hlc*, nearest first, ignoring `where`."""
    _, *above = lineage(store, worknode_id, at_hlc)
    return gates_at(store, worknode_id) + [gate for it in above for gate in _gates_of(store, it)]


def lineage(store: Store, worknode_id: WorknodeId, at_hlc: int | None = None) -> list[WorknodeId]:
    """
    Return an item and its ancestors up to the root, now or at the timestamp *at_hlc*.

    Moves to the trash are ignored, so that archiving a task cannot exempt it from its ancestors'
    gates.
    """
    above = store.ancestors(worknode_id)
    if at_hlc is None and above and above[-1] == store.root:
        return [worknode_id, *above]
    path: dict[WorknodeId, None] = {}
    current: WorknodeId | None = worknode_id
    while current is not None and current not in path:
        path[current] = None
        parent = store.parent(current)
        current = (
            parent if at_hlc is None and parent != TRASH else _parent_at(store, current, at_hlc)
        )
    # Concurrent moves that the tree skipped can close a cycle before the root is reached.
    return list({**path, store.root: None})


def _parent_at(store: Store, worknode_id: WorknodeId, hlc: int | None) -> WorknodeId | None:
    record = store.worknodes.get(worknode_id)
    moves = [
        move
        for move in (record.moves.values() if record else ())
        if move.parent != TRASH and (hlc is None or move.key[0] <= hlc)
    ]
    if moves:
        return max(moves, key=lambda move: move.key).parent
    origin = store.origins.get(worknode_id)
    return None if origin is None else origin.parent


def check_id(task_id: WorknodeId, attempt: int) -> WorknodeId:
    """Return the id of the subtask that runs the gates on the delivery of an attempt."""
    return worknode_id(task_id, CLASS_SHARED, CHECK_KEY + str(attempt).encode())


def checked_task(store: Store, worknode_id: WorknodeId) -> WorknodeId | None:
    """
    Return the parent of a subtask that exists to run its parent's gates; else None.

    Such a subtask is recognized by a reserved prefix in its origin key, which cannot change. If a
    field marked it, anyone could set that field to exempt a task from its gates.
    """
    origin = store.origins.get(worknode_id)
    is_check = origin and origin.key_class == CLASS_SHARED and origin.key.startswith(CHECK_KEY)
    return origin.parent if origin and is_check else None
