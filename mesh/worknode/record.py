"""What has been folded of one Worknode, as objects while it is worked on and as bytes at rest."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from capability.ids import WorknodeId
from capability.ops import MODE_CONSENSUS, NS_PLAIN, NS_SELF, NS_WORK, OP_CLAIM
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
from crdt.classes import define, field, frozen
from crdt.codec import INT_MAX, Value, encode, first, own, unpack
from crdt.tree import Move
from mesh.worknode.task_state import COMPLETED, Course, EntryOrder, Step

#: A field's value nests 13 deep and stands 4 deep in a record.
_DEPTH_MAX: Final = 24
#: A record of so many bytes claims 33 MB at worst.
_UNCHECKED_BYTES_MAX: Final = 4_096
#: First byte of a record at rest: what is asked of it without unpacking.
_CREATED: Final = 1
_CLAIMED: Final = 4
#: Nothing waits for it any more, and nobody is offered it. Many a record at rest does not say so.
_OVER: Final = 8


#: Where an exclusive task has its voters, which its creator alone can write, and their permits.
VOTERS: Final[CellKey] = (NS_SELF, "_voters", REGISTER)
PERMITS: Final[CellKey] = (NS_WORK, "_permits", SET)
#: What they have signed about who decides after them.
SUCCESSIONS: Final[CellKey] = (NS_WORK, "_successions", SET)
#: Kinds of Worknodes that agents take.
CLAIMABLE: Final = frozenset({"task", "subtask"})
#: Statuses with which nothing waits for a task any more.
CLOSED: Final = frozenset({COMPLETED, "cancelled"})
_STATUS: Final[CellKey] = (NS_WORK, "status", REGISTER)
#: What bears on other tasks: how many below it may be held at once, and what waits for what.
_OF_OTHERS: Final[frozenset[CellKey]] = frozenset(
    {(NS_PLAIN, "agents_max", REGISTER), (NS_PLAIN, "depends_on", SET), (NS_PLAIN, "blocks", SET)}
)


@frozen
class Creation:
    """One counted create."""

    kind: str
    schema: int
    mode: int
    position: bytes
    hlc: int


@define
class Worknode:
    """What has been folded of one Worknode; existence is a non-empty `creates`."""

    creates: dict[Dot, Creation] = field(factory=dict)
    cells: dict[CellKey, Cell] = field(factory=dict)
    moves: dict[tuple[object, ...], Move[WorknodeId]] = field(factory=dict)
    #: (hlc, n) of the latest counted operation.
    updated: tuple[int, int] = (0, 0)
    #: What was said of its course as a task; most have one status, set by hand, or none.
    steps: list[Step] = field(factory=list)
    _course: Course | None = field(default=None, eq=False, repr=False)
    #: Steps, permits and voters that the course of an exclusive task was made of.
    _made_of: tuple[object, ...] = field(default=(), eq=False, repr=False)

    def step(self, step: Step) -> None:
        """Join one step; replayed only if it comes before others."""
        self.steps.append(step)
        if self._course is not None and not self._made_of and self._course.follows(step):
            self._course.take(step)
        else:
            self._course = None

    def course(self, order: EntryOrder) -> Course:
        """What the steps amount to. Cost: O(1) unless an earlier step has come since."""
        if self.is_exclusive:
            # A permit may come or go without a step.
            made_of = len(self.steps), tuple(self._permits), self.seats
            if self._course is None or self._made_of != made_of:
                steps = [step for step in self.steps if self._is_allowed(step, order)]
                self._course = Course.replay(steps, order, skipped_max=INT_MAX)
                self._made_of = made_of
            return self._course
        if not self.steps:
            # Most have none: an empty course for each would be a third of what they take.
            return Course(order)
        if self._course is None or self._made_of:
            self._course, self._made_of = Course.replay(self.steps, order), ()
        return self._course

    @property
    def is_exclusive(self) -> bool:
        """Whether voters decide who may hold it."""
        # Asked at each look at a task, and a generator would take five times as long.
        for one in self.creates.values():  # noqa: SIM110
            if one.mode == MODE_CONSENSUS:
                return True
        return False

    @property
    def seats(self) -> tuple[Seat, ...]:
        """Who they are and were: first those whom its creator has named, last who decides now."""
        cell, later = self.cells.get(VOTERS), self.cells.get(SUCCESSIONS)
        value = cell.value if isinstance(cell, RegisterCell) else None
        named = value if isinstance(value, bytes) else b""
        if not isinstance(later, DotCell):
            return (Seat(named),)
        said = (one for _, one in later.dots.values())
        return seats(named, tuple(one for one in said if isinstance(one, bytes)))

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
    The record as bytes of this program's own; see `FOLD_VERSION`.

    With the *order* of entries they also tell whether the task `is_over`.
    """
    creates = tuple(
        (at, c.kind, c.schema, c.mode, c.position, c.hlc) for at, c in record.creates.items()
    )
    cells = tuple((*key, *_cell(cell)) for key, cell in record.cells.items())
    moves = tuple((m.key, m.child, m.parent, m.meta) for m in record.moves.values())
    rows = (creates, cells, moves, record.updated, tuple(map(tuple, record.steps)))
    data = encode(rows, depth_max=_DEPTH_MAX)
    return bytes((_marks(record, order),)) + data


def _marks(record: Worknode, order: EntryOrder | None) -> int:
    has_claims = any(step.code == OP_CLAIM for step in record.steps)
    marks = _CREATED * bool(record.creates) | _CLAIMED * has_claims
    return marks | _OVER if order is not None and _has_ended(record, order) else marks


def _has_ended(record: Worknode, order: EntryOrder) -> bool:
    """Whether it is done or given up for good, by its steps alone, and bears on no other task."""
    # Most that is not over has no steps. A permit may come without one.
    if not record.steps or record.is_exclusive or not _OF_OTHERS.isdisjoint(record.cells):
        return False
    if any(one.kind not in CLAIMABLE for one in record.creates.values()):
        return False
    course, status = record.course(order), record.cells.get(_STATUS)
    found = course.status if course.top or status is None else getattr(status, "value", None)
    return found in CLOSED


def marked(packed: bytes, record: Worknode, order: EntryOrder) -> bytes:
    """The bytes of a record at rest, which say whether it is over."""
    return packed if packed[0] & _OVER or not _has_ended(record, order) else _as_over(packed)


def _as_over(packed: bytes) -> bytes:
    return bytes((packed[0] | _OVER,)) + packed[1:]


def is_marked_rightly(packed: bytes, record: Worknode, order: EntryOrder) -> bool:
    """Whether what *packed* tells without unpacking is true of the record."""
    marks = _marks(record, order)
    return packed[0] in {marks, marks & ~_OVER}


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
    """What `pack_record` has packed. Raises CodecError, TypeError or ValueError if it has not."""
    data = packed[1:]
    # So few bytes cannot fill the memory, even if somebody has lent them.
    is_short = len(data) <= _UNCHECKED_BYTES_MAX
    fields: Any = own(data) if is_short else unpack(data, size_max=len(data), depth_max=_DEPTH_MAX)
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
    """The `creates` of a record at rest, for a tenth of what the whole record costs."""
    # They stand first.
    creates: Any = first(packed[1:])
    return {at: Creation(*creation) for at, *creation in creates}


def _read_cell(kind: int, content: Any) -> Cell:
    if kind == COUNTER:
        return CounterCell(int(content[0]), content[1])
    rows, dead = content
    return DotCell({at: (hlc, value) for at, hlc, value in rows}, set(dead) or None)


# The first byte of a record, its *mark*, says what a look at one that rests needs.


def is_created(mark: int) -> bool:
    """Whether a record at rest has a counted create."""
    return bool(mark & _CREATED)


def is_over(mark: int) -> bool:
    """Whether a record at rest is known to be of a task that nothing waits for."""
    return bool(mark & _OVER)


def is_claimed(mark: int) -> bool:
    """Whether a record at rest has claims."""
    return bool(mark & _CLAIMED)
