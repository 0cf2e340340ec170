"""The record of one item: objects while it is in use, and packed bytes otherwise."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from capability.ids import WorknodeId
from capability.ops import MODE_CONSENSUS, NS_COMMENT, NS_PLAIN, NS_SELF, NS_WORK, OP_CLAIM
from capability.succession import Seat, seats
from crdt.cells import (
    COUNTER,
    REGISTER,
    SET,
    Cell,
    CellKey,
    CounterCell,
    Dot,
    DotCell,
    RegisterCell,
    dot_entry,
)
from crdt.classes import define, field, statically_frozen
from crdt.codec import INT_MAX, Value, decode_first, decode_trusted, encode_valid, unpack
from crdt.tree import Move
from mesh.worknode.state.task_state import COMPLETED, REFUSED, EntryOrder, Step, TaskState

#: A field's value nests up to 13 deep, and is itself 4 deep in a record.
_DEPTH_MAX: Final = 24
#: A record of this size cannot allocate more than 33 MB when decoded unchecked.
_UNCHECKED_BYTES_MAX: Final = 4_096
#: Flags in the first byte of a packed record, which can be read without unpacking it.
_CREATED: Final = 1
_CLAIMED: Final = 4
#: The item is finished and affects no other. A finished record does not always have this flag.
_FINISHED: Final = 8
#: Like `_FINISHED`, but the task has dependencies, which indexes must know until it is evicted.
_OVER_LINKED: Final = 16
#: The flags reported for a finished item that is on disk; it may not have been claimed.
EVICTED_MARK: Final = _CREATED | _CLAIMED | _FINISHED


#: An exclusive task's voters, which only its creator can write, and their quorum certificates.
VOTERS: Final[CellKey] = (NS_SELF, "_voters", REGISTER)
PERMITS: Final[CellKey] = (NS_WORK, "_permits", SET)
#: The voters as the creator's new key writes them again. They count only without `VOTERS`.
REISSUED_VOTERS: Final[CellKey] = (NS_WORK, "_voters", REGISTER)
#: The voters' signed handovers to later groups.
SUCCESSIONS: Final[CellKey] = (NS_WORK, "_successions", SET)
#: Kinds that agents can claim.
CLAIMABLE: Final = frozenset({"task", "subtask"})
#: Kinds that only group other items.
CONTAINERS: Final = frozenset({"folder", "container", "project", "swarm", "company", "department"})
#: The kind of a pruned task that a late write has brought back.
STUB: Final = "pruned_task"
#: Kinds that hold what a task has produced: files, such as logs and patches, and long results.
_OUTPUTS: Final = frozenset({"artefact", "result"})
#: Statuses in which a task no longer blocks its dependants.
CLOSED: Final = frozenset({COMPLETED, "cancelled"})
_STATUS: Final[CellKey] = (NS_WORK, "status", REGISTER)
#: The limit of concurrent claims below a task, which applies even after the task has finished.
_AGENTS_MAX: Final[CellKey] = (NS_PLAIN, "agents_max", REGISTER)
_LINKS: Final[frozenset[CellKey]] = frozenset(
    {(NS_PLAIN, "depends_on", SET), (NS_PLAIN, "blocks", SET)}
)


@statically_frozen
class Creation:
    """One valid create operation: the item's kind, position and time."""

    kind: str
    schema: int
    mode: int
    position: bytes
    hlc: int


@define
class Worknode:
    """The materialized state of one item. It exists if `creates` is not empty."""

    creates: dict[Dot, Creation] = field(factory=dict)
    cells: dict[CellKey, Cell] = field(factory=dict)
    moves: dict[tuple[object, ...], Move[WorknodeId]] = field(factory=dict)
    #: The (hlc, entry number) of the latest valid operation.
    updated: tuple[int, int] = (0, 0)
    #: Its task operations. Most items have one manual status change, or none.
    steps: list[Step] = field(factory=list)
    _task_state: TaskState | None = field(default=None, eq=False, repr=False)
    #: What the cached state of an exclusive task was computed from: steps, certificates and voters.
    _state_inputs: tuple[object, ...] = field(default=(), eq=False, repr=False)
    #: The cache of `mesh.worknode.lifecycle.history_of`, which the store drops on each change.
    history: object = field(default=None, eq=False, repr=False)
    #: The cache of `mesh.worknode.state.routine.routine_kind`, which the store drops too.
    routine: str | None = field(default=None, eq=False, repr=False)

    def register(self, ns: int, name: str) -> RegisterCell | None:
        """Return the latest write to a single-valued field; None if it was never written."""
        cell = self.cells.get((ns, name, REGISTER))
        return cell if isinstance(cell, RegisterCell) else None

    def value(self, ns: int, name: str) -> Value:
        """Return the value of a single-valued field; None if it was never written."""
        cell = self.cells.get((ns, name, REGISTER))
        return cell.value if isinstance(cell, RegisterCell) else None

    def step(self, step: Step) -> None:
        """Add a step, and update the cached task state; drop that if the step is out of order."""
        self.steps.append(step)
        if (
            self._task_state is not None
            and not self._state_inputs
            and self._task_state.follows(step)
        ):
            self._task_state.apply(step)
        else:
            self._task_state = None

    def task_state(self, order: EntryOrder) -> TaskState:
        """Return the task state. Cost: O(1), unless a step has arrived out of order."""
        if self._task_state is not None and not self._state_inputs:
            return self._task_state
        if self.is_exclusive:
            # A certificate can appear or disappear without a new step.
            made_of = len(self.steps), tuple(self._permits), self.seats
            if self._task_state is None or self._state_inputs != made_of:
                steps = [step for step in self.steps if self._is_allowed(step, order)]
                self._task_state = TaskState.replay(steps, order, skipped_max=INT_MAX)
                for step in self.steps:
                    self._task_state.outcomes.setdefault(step.at, REFUSED)
                self._state_inputs = made_of
            return self._task_state
        if not self.steps:
            return TaskState(order)
        self._task_state = TaskState.replay(self.steps, order)
        self._state_inputs = ()
        return self._task_state

    def create(self, at: Dot, creation: Creation) -> None:
        """Add a create operation, which may make the task exclusive."""
        self.creates[at] = creation
        self._task_state = None

    @property
    def is_exclusive(self) -> bool:
        """Whether voters decide who may claim it."""
        # This runs on every read of a task, and a generator would take five times as long.
        for item in self.creates.values():  # noqa: SIM110
            if item.mode == MODE_CONSENSUS:
                return True
        return False

    @property
    def seats(self) -> tuple[Seat, ...]:
        """The successive sets of nodes whose majority picks this task's claimant, oldest first."""
        later = self.cells.get(SUCCESSIONS)
        value = self.value(*VOTERS[:2]) or self.value(*REISSUED_VOTERS[:2])
        named = value if isinstance(value, bytes) else b""
        if not isinstance(later, DotCell):
            return (Seat(named),)
        handovers = (item for _, item in later.dots.values())
        return seats(named, tuple(item for item in handovers if isinstance(item, bytes)))

    @property
    def _permits(self) -> Mapping[Dot, tuple[int, Value]]:
        cell = self.cells.get(PERMITS)
        return cell.dots if isinstance(cell, DotCell) else {}

    def _is_allowed(self, step: Step, order: EntryOrder) -> bool:
        if step.code != OP_CLAIM:
            return True
        author = order(dot_entry(step.at))[0]
        return any(
            isinstance(permit, bytes) and seat.allows(permit, author, step.session) == step.attempt
            for seat in self.seats
            for _, permit in self._permits.values()
        )


def pack_record(record: Worknode, order: EntryOrder | None = None) -> bytes:
    """
    Encode a record in a private format that is versioned by `FOLD_VERSION`.

    The first byte has flags. With the *order* of entries, they also show whether the item is a
    finished task.
    """
    creates = tuple(
        (at, c.kind, c.schema, c.mode, c.position, c.hlc) for at, c in record.creates.items()
    )
    cells = tuple((*key, *_cell(cell)) for key, cell in record.cells.items())
    moves = tuple((m.key, m.child, m.parent, m.meta) for m in record.moves.values())
    rows = (creates, cells, moves, record.updated, tuple(map(tuple, record.steps)))
    return bytes((_flags(record, order),)) + encode_valid(rows)


def _flags(record: Worknode, order: EntryOrder | None) -> int:
    marks = _CREATED if record.creates else 0
    if any(step.code == OP_CLAIM for step in record.steps):
        marks |= _CLAIMED
    if order is None or not is_finished(record, order):
        return marks
    return marks | (_OVER_LINKED if has_links(record) else _FINISHED)


def has_links(record: Worknode) -> bool:
    """Return whether an item's `depends_on` or `blocks` field has ever been written."""
    return not _LINKS.isdisjoint(record.cells)


def is_finished(record: Worknode, order: EntryOrder) -> bool:
    """
    Return whether the scheduler can forget an item: a completed or cancelled task, or an output.

    That excludes tasks that limit claims on their subtasks. It also excludes exclusive tasks, whose
    state a late permit can change.
    """
    if not record.steps:
        return is_plain_output(record)
    if record.is_exclusive or _AGENTS_MAX in record.cells:
        return False
    if any(item.kind not in CLAIMABLE for item in record.creates.values()):
        return False
    state = record.task_state(order)
    status = record.cells.get(_STATUS)
    found = (
        state.status if state.highest_attempt or status is None else getattr(status, "value", None)
    )
    return found in CLOSED


def is_plain_output(record: Worknode) -> bool:
    """Return whether an item is a file or result without a status, dependencies or rules."""
    if record.steps or not record.creates or _AGENTS_MAX in record.cells:
        return False
    for item in record.creates.values():
        if item.kind not in _OUTPUTS or item.mode == MODE_CONSENSUS:
            return False
    return not has_links(record) and {key[0] for key in record.cells} <= {NS_PLAIN, NS_COMMENT}


def with_finished_flag(packed: bytes, record: Worknode, order: EntryOrder) -> bytes:
    """Return a serialized item with its flag byte updated to show whether the task is finished."""
    marks = _flags(record, order)
    return packed if packed[0] == marks else bytes((marks,)) + packed[1:]


def has_correct_flags(packed: bytes, record: Worknode, order: EntryOrder) -> bool:
    """
    Return whether the flags of *packed* agree with its decoded *record*.

    A finished task need not be flagged as finished.
    """
    marks = _flags(record, order)
    return packed[0] in {marks, marks & ~(_FINISHED | _OVER_LINKED)}


def _cell(cell: Cell) -> tuple[Value, ...]:
    match cell:
        case RegisterCell(hlc, at, value):
            return (hlc, at, value)
        case DotCell(dots, dead):
            rows = tuple((at, hlc, value) for at, (hlc, value) in dots.items())
            return (rows, tuple(sorted(dead)) if dead else ())
        case CounterCell(total, writes):
            return (str(total), writes)


def unpack_record(packed: bytes) -> Worknode:
    """Deserialize an item's state. Raises CodecError, TypeError or ValueError if invalid."""
    data = packed[1:]
    # This few bytes cannot exhaust memory, even if they come from a peer's state transfer.
    is_short = len(data) <= _UNCHECKED_BYTES_MAX
    fields: Any = (
        decode_trusted(data) if is_short else unpack(data, size_max=len(data), depth_max=_DEPTH_MAX)
    )
    creates, cells, moves, updated, steps = fields
    record = Worknode(updated=updated, steps=[Step(*step) for step in steps])
    for at, *creation in creates:
        record.creates[at] = Creation(*creation)
    found = record.cells
    for cell in cells:
        # Nearly all are registers.
        if cell[2] == REGISTER:
            _, _, _, hlc, dot, value = cell
            found[cell[:3]] = RegisterCell(hlc, dot, value)
        else:
            found[cell[:3]] = _read_cell(cell[2], cell[3:])
    for key, child, parent, meta in moves:
        record.moves[key] = Move(key, child, parent, meta)
    return record


def unpack_creates(packed: bytes) -> dict[Dot, Creation]:
    """Decode only the create operations of a serialized item, at a tenth of the full cost."""
    # They are the first item.
    creates: Any = decode_first(packed[1:])
    return {at: Creation(*creation) for at, *creation in creates}


def _read_cell(kind: int, content: Any) -> Cell:
    if kind == COUNTER:
        return CounterCell(int(content[0]), content[1])
    rows, dead = content
    return DotCell({at: (hlc, value) for at, hlc, value in rows}, set(dead) or None)


# These read the flags in the first byte of a packed record, its *mark*.


def is_created(mark: int) -> bool:
    """Return whether a serialized item's flag byte (*mark*) shows a valid create operation."""
    return bool(mark & _CREATED)


def has_finished_flag(mark: int) -> bool:
    """
    Return whether a serialized item's flag byte (*mark*) shows a finished task or an output.

    A finished task with dependency links has another flag, and gives False.
    """
    return bool(mark & _FINISHED)


def is_evictable(mark: int) -> bool:
    """Return whether a serialized item's flag byte (*mark*) allows evicting it to disk."""
    return is_created(mark) and bool(mark & (_FINISHED | _OVER_LINKED))


def is_claimed(mark: int) -> bool:
    """Return whether a packed record has claims."""
    return bool(mark & _CLAIMED)
