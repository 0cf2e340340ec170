"""
Parts: the subtasks in which a task goes on after `task.restart`.

An open task is neither evicted nor pruned, and each of its runs replays all its steps. So a restart
does not clear the task. It leaves the task open as the *address*, and the handler goes on in a new
subtask. The address holds its dependants back, and its budget, pause or deferral covers the part.
Finished parts leave memory and are pruned like other tasks.

A part's id follows from the address, its era and the part's number, so both sides of a partition
create the same part. The part with the highest number is the *current* one. Only the first restart
writes to the address, which therefore does not grow.

A part's *start* is the record with its input. The start is the first record of a line of steps, so
if both sides have restarted, the line that wins brings its own input. `part_mailboxes` has the
rules for messages.

Four functions answer "which part?". Each gives the task itself if there is no such part.

| Function | While the task goes on | Once it is delivered or cancelled | After a fresh start |
| --- | --- | --- | --- |
| `Backlog.current` | The part, unless the address is parked | The task | The task |
| `current_part` | The part, also if the task is done | The task | The task |
| `last_part` | The part, also if the task is done | The part | The task |
| `latest_part` | The part, also if the task is done | The part | The part of the last era |

Use the first for offers and stages, the second to act on a run, the third to read what the last run
has left, and the fourth for what outlasts a fresh start.

A done or cancelled task that is reopened begins a new era, and so gives up its parts. For
`mesh redrive --from` and `--resume`, the address instead records that it *continues* the parts of
the earlier era. That record lasts until the address's next fresh start.

The address has a marker (`markers`), on which each part depends.

Messages stay in the part to which they were sent, since forwarding them would need a running node,
and could reorder them. The node passes the last part's result on, since a further run of the
address would need a worker and a budget.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator
from typing import Final, NamedTuple

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from crdt.cells import SET, CellKey, DotCell
from mesh.core import step_keys
from mesh.core.handler_names import HANDLER
from mesh.core.writes import AddToSet, Create, SetRegister, Write
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.markers import OF_RESTART, marker_id, marker_writes
from mesh.worknode.lookup.reading import Readable, distinct
from mesh.worknode.resumption.pruned import is_stub, was_created
from mesh.worknode.resumption.steps import (
    Line,
    Step,
    final_line,
    fresh_start_hlc,
    line_in,
    reopening_hlc,
    step_batches,
)
from mesh.worknode.state.record import STUB
from mesh.worknode.state.store import RESTARTED, Store
from mesh.worknode.state.task_state import COMPLETED
from mesh.worknode.syntax.text import node_value

KIND: Final = "subtask"
#: A part's origin key has its era and its number. It is not valid UTF-8, so no `--key` can produce
#: it. If a field marked a part, anyone could set that field to exempt a task from its gates.
_KEY: Final = re.compile(rb"\xffpart ([0-9a-f]{1,16}) ([1-9][0-9]{0,11})")
#: On an address: the attempts that only passed the last part's result on, and ran no handler.
_CLOSING: Final[CellKey] = (NS_PLAIN, "_closing", SET)
#: On an address: the era whose parts it continues.
_CONTINUED: Final = (NS_PLAIN, "_continued_era")
#: The era of a part's own steps until it starts afresh.
_FIRST_ERA: Final = "0"
#: The fields that decide who runs a task and how. A part has a copy of its address's.
COPIED_REGISTERS: Final = ("title", "priority", "max_retries", "max_duration", HANDLER)
COPIED_SETS: Final = ("skills", "assignees", "labels")


class Part(NamedTuple):
    """The place of a part. *era* is its address's last fresh start, and *number* counts from 1."""

    address: WorknodeId
    era: int
    number: int

    @property
    def key(self) -> bytes:
        return b"\xffpart %x %d" % (self.era, self.number)

    @property
    def id(self) -> WorknodeId:
        """The part's id. Number 0 is the address, on which the handler began."""
        return worknode_id(self.address, CLASS_SHARED, self.key) if self.number else self.address

    def shifted(self, by: int) -> Part:
        return self._replace(number=self.number + by)


def part_of(store: Store, item: WorknodeId) -> Part | None:
    """Return the place of an item that is a part; otherwise None."""
    # Test the kind first, since an origin may be on disk.
    creation = store.creation(item)
    origin = store.origins.get(item) if creation and creation[1].kind in {KIND, STUB} else None
    if origin is None or origin.key_class != CLASS_SHARED:
        return None
    found = _KEY.fullmatch(origin.key)
    part = found and Part(origin.parent, int(found[1], 16), int(found[2]))
    return part if part and part.key == origin.key else None


def address_of(store: Store, task: WorknodeId) -> WorknodeId:
    """Return the task under which others know a part; for any other item, the item itself."""
    part = part_of(store, task)
    return task if part is None else part.address


def has_ever_restarted(store: Store, task: WorknodeId) -> bool:
    return store.register(task, *RESTARTED) is not None


def _era_of_parts(store: Store, address: WorknodeId, since_hlc: int | None = None) -> int:
    """Return the era of an address's parts after its last fresh start, or after *since_hlc*."""
    since_hlc = fresh_start_hlc(store, address) if since_hlc is None else since_hlc
    cell = store.register(address, *_CONTINUED)
    if cell is not None and cell.hlc >= since_hlc:
        return _hexadecimal(cell.value)
    return since_hlc


def continuation_writes(store: Store, part: Part) -> list[Write]:
    """Return the writes with which an address goes on in *part*. Submit them with its reopening."""
    return [
        SetRegister(part.address, *_CONTINUED, f"{part.era:x}"),
        *marker_writes(store, part.address, OF_RESTART, is_wanted=True),
    ]


def ended_part(replica: Readable, task: WorknodeId) -> WorknodeId:
    """Like `last_part`, but without a part that a reopening had given up before the task ended."""
    store = replica.store
    last = last_part(replica, task)
    part = part_of(store, last)
    if part is None:
        return task
    era = _era_of_parts(store, task, reopening_hlc(store, task))
    return last if part.era >= era else task


def restarted_era(store: Store, task: WorknodeId) -> int | None:
    """Return a task's era if it has restarted since its last fresh start."""
    if not has_ever_restarted(store, task):
        return None
    era = _era_of_parts(store, task)
    return era if was_created(store, Part(task, era, 1).id) else None


def current_part(store: Store, task: WorknodeId) -> WorknodeId:
    """Return the part in which an address goes on, or else *task* itself. Cost: O(log parts)."""
    era = restarted_era(store, task)
    return task if era is None else _last(store, Part(task, era, 0)).id


def _last(store: Store, known: Part) -> Part:
    """Search by doubling and then halving the step. Pruned parts count, by their keys."""
    step = 1
    while was_created(store, known.shifted(step).id):
        known = known.shifted(step)
        step *= 2
    while step := step // 2:
        if was_created(store, known.shifted(step).id):
            known = known.shifted(step)
    return known


def last_part(replica: Readable, task: WorknodeId) -> WorknodeId:
    """Like `current_part`, but also after a cancellation or a delivery, which begin a new era."""
    store = replica.store
    if not has_ever_restarted(store, task) or restarted_era(store, task) is not None:
        return current_part(store, task)
    is_over = store.task_state(task).is_ended or history_of(store, task).current is not None
    latest = latest_part(store, task)
    has_run_afresh = _hexadecimal(final_line(replica, task, ()).era) > latest.era
    return latest.id if is_over and not has_run_afresh else task


def latest_part(store: Store, task: WorknodeId) -> Part:
    """Return the last part of the latest era in which *task* has restarted, or else number 0."""
    cell = store.register(task, *RESTARTED)
    if cell is None:
        return Part(task, 0, 0)
    return _last(store, Part(task, _hexadecimal(cell.value), 0))


def restarted_hlc(store: Store, task: WorknodeId) -> int:
    """Return when an address last handed its work to a first part; 0 if it never has."""
    cell = store.register(task, *RESTARTED)
    return cell.hlc if cell is not None else 0


def _hexadecimal(text: object) -> int:
    return int(text, 16) if isinstance(text, str) and re.fullmatch("[0-9a-f]{1,16}", text) else 0


def is_given_up(store: Store, part: Part) -> bool:
    """Whether a part must not run, since it has a successor, or its address has ended."""
    era = _era_of_parts(store, part.address)
    if era != part.era:
        # If the address's era is the earlier one, this node has yet to receive its fresh start.
        return era > part.era
    is_over = store.task_state(part.address).status == COMPLETED or is_stub(store, part.address)
    return is_over or was_created(store, part.shifted(1).id)


def has_successor(store: Store, task: WorknodeId) -> bool:
    """Whether *task* is a part that has ended in a restart."""
    part = part_of(store, task)
    return part is not None and was_created(store, part.shifted(1).id)


def place_of(store: Store, task: WorknodeId) -> Part:
    """Return the place of a part, or that of a task as the address of its future parts."""
    return part_of(store, task) or Part(task, _era_of_parts(store, task), 0)


def start_of(
    replica: Readable, part: WorknodeId, line: Line, confirmations: Container[str]
) -> Step | None:
    """Return the start of a part's *line*. A fresh start of the part keeps the earlier one."""
    if line.era != _FIRST_ERA:
        line = line_in(replica, part, _FIRST_ERA, confirmations)
    return next((step for step in line.steps[:1] if step.key == step_keys.START_KEY), None)


def creation_writes(
    store: Store, part: Part, start_name: str, text: str, details: str = ""
) -> list[Write]:
    """Return the writes that create a part with the input *text*, and a start of that name."""
    address = part.address
    writes: list[Write] = []
    if part.number == 1:
        writes += marker_writes(store, address, OF_RESTART, is_wanted=True)
        writes.append(SetRegister(address, *RESTARTED, f"{part.era:x}"))
    start = Step(
        run=start_name, number=0, attempt=0, key=step_keys.START_KEY, name="restart",
        duration_ms=0, text=text, details=details,
    )  # fmt: skip
    return [
        *writes,
        Create(address, KIND, shared_key=part.key),
        AddToSet(part.id, NS_PLAIN, "depends_on", node_value(marker_id(address, OF_RESTART))),
        *_copies(store, part),
        *(write for batch in step_batches(part.id, start, _FIRST_ERA, None) for write in batch),
    ]


def _copies(store: Store, part: Part) -> Iterator[Write]:
    for name in COPIED_REGISTERS:
        if (value := store.value(part.address, NS_PLAIN, name)) is not None:
            yield SetRegister(part.id, NS_PLAIN, name, value)
    for name in COPIED_SETS:
        if isinstance(cell := store.cell(part.address, (NS_PLAIN, name, SET)), DotCell):
            yield from (AddToSet(part.id, NS_PLAIN, name, value) for value in distinct(cell))


def closing_write(address: WorknodeId, attempt: int) -> Write:
    return AddToSet(address, *_CLOSING[:2], attempt)


def is_closing(store: Store, task: WorknodeId, attempt: int) -> bool:
    """Whether an attempt at a task has only passed on the result of its last part."""
    cell = store.cell(task, _CLOSING)
    return isinstance(cell, DotCell) and any(it == attempt for _, it in cell.dots.values())
