"""
Steps that run at most once, and their tickets.

A run that wants to call such a step writes a *call ticket* on its task's address, passes a barrier
with a majority of the task's hosts, and **calls only if it then knows no other live ticket of that
step.** Two majorities share a host, so a second call needs the first ticket to be *void*: withdrawn
by its run before any effect, or by a person's yes. `host_lists` says who the hosts are.

A ticket is a series of records in one log:

| Kind | Says |
| --- | --- |
| `ask` | A run wants to make this call |
| `withdraw` | The call has had no effect, as its run knows or a person has said |
| `result`, `error` | How the function has ended |
| `supply` | The result that a person has given for it |
| `overrule` | The call has had its effect, and a person wants another |
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from enum import StrEnum, auto
from operator import itemgetter
from typing import Final, NamedTuple
from zlib import crc32

from capability import ops
from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from crdt.cells import LOG, CellKey, DotCell
from crdt.classes import define
from crdt.hlc import milliseconds
from mesh.core.writes import Append, SetRegister
from mesh.worknode.lookup.reading import Readable, log, register
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import Json, from_json, id_bytes, id_text, to_json

#: The name of each field for `once` steps begins with this.
PREFIX: Final = "_once_"
#: The logs with the tickets of an address. A step's key chooses one, so that a call reads few
#: records even after many others. One log for each step would slow down every view of the task.
_LOGS: Final[tuple[CellKey, ...]] = tuple((NS_WORK, f"{PREFIX}{n:02x}", LOG) for n in range(256))
_ANY_LOG: Final = frozenset(_LOGS)
#: On a task: why its run waits.
_WAIT: Final = (NS_PLAIN, f"{PREFIX}wait")


@define
class Ticket:
    """
    One run's request to call a step. A revoked request leaves only its id.

    Attributes:
        attempt: The number of the run's attempt, on the machine *by*.
        call: The function with its arguments, for people.
        arguments: A digest of those arguments.
        start: The part and the era of the run.
        is_approved: An approver had said yes on the task before the call.
        is_renamed: Its name has a part of an object, and certainly not that object's address.
        result: The result as JSON; empty if the function has returned a value that no record can
            hold.
        details: What the SDK needs beside that JSON to restore a typed result.
        error: What became of a call that has not returned, for people.
        is_overruled: A person who knows that the call has had its effect wants another.
    """

    id: str
    by: NodeKey | None = None
    hlc: int = 0
    attempt: int = 0
    call: str = ""
    arguments: str = ""
    start: str = ""
    is_approved: bool = False
    is_renamed: bool = False
    result: str | None = None
    details: str = ""
    error: str | None = None
    is_withdrawn: bool = False
    is_overruled: bool = False
    #: The key under which it is stored.
    step: str = ""
    #: The task that has it, if that is a counterpart of the caller's.
    counterpart: WorknodeId | None = None

    @property
    def at_ms(self) -> int:
        return milliseconds(self.hlc)


# -- the rules ----------------------------------------------------------------------------------


def is_live(ticket: Ticket) -> bool:
    """Whether the ticket's call may have had its effect, and no person has asked for another."""
    if ticket.is_overruled:
        return False
    # A result that arrives late outweighs a person's guess that nothing has happened.
    return ticket.result is not None or not ticket.is_withdrawn


def is_unknown(ticket: Ticket) -> bool:
    """Whether the ticket's call may have had its effect, and has no result."""
    return is_live(ticket) and ticket.result is None


def rival_of(own: str, tickets: Iterable[Ticket]) -> Ticket | None:
    """Return a live ticket besides the one with the id *own*; if possible, one with a result."""
    rivals = [it for it in tickets if it.id != own and is_live(it)]
    return min(rivals, key=lambda it: (not it.result, it.result is None), default=None)


def is_granted(own: str, tickets: Collection[Ticket], *, has_passed: bool, is_hidden: bool) -> bool:
    """
    Whether the ticket with the id *own* may be called.

    Args:
        own: A ticket that was stored before the barrier began.
        tickets: All of the step's tickets that are known after the barrier.
        has_passed: The barrier was passed, and has covered each list that now decides.
        is_hidden: A ticket or list is stored, but dated too far ahead to be read.
    """
    is_own_live = any(it.id == own and is_live(it) for it in tickets)
    return has_passed and not is_hidden and is_own_live and rival_of(own, tickets) is None


def may_withdraw(ticket: Ticket, node: NodeKey, attempt: int) -> bool:
    """
    Whether the run of *node* and *attempt* may void *ticket* without a person.

    Only the run that has written a ticket knows whether the call was made.
    """
    is_own = (ticket.by, ticket.attempt) == (node, attempt)
    return is_own and ticket.error is None and ticket.result is None


# -- the records --------------------------------------------------------------------------------


def log_name(step: str) -> str:
    """Return the field that holds the tickets of the step with this key."""
    return _LOGS[crc32(step.encode()) % len(_LOGS)][1]


def has_tickets(store: Store, address: WorknodeId) -> bool:
    record = store.worknodes.get(address)
    return record is not None and not _ANY_LOG.isdisjoint(record.cells)


def ticket_logs(store: Store, address: WorknodeId) -> frozenset[str]:
    """Return the `log_name`s under which a task has tickets."""
    record = store.worknodes.get(address)
    return frozenset(name for _, name, _ in _ANY_LOG.intersection(record.cells if record else ()))


def record_write(address: WorknodeId, kind: str, step: str, ticket: str, **more: Json) -> Append:
    record = {"kind": kind, "step": step, "ticket": ticket, **more}
    return Append(address, NS_WORK, log_name(step), from_json(record))


def tickets_of(replica: Readable, address: WorknodeId, step: str) -> dict[str, Ticket]:
    """Return a step's tickets by id, the oldest first."""
    tickets: dict[str, Ticket] = {}
    for hlc, signer, value in log(replica, address, NS_WORK, log_name(step)):
        match record := to_json(value):
            case {"step": named, "ticket": str(name)} if named == step:
                ticket = tickets.setdefault(name, Ticket(name, step=step))
                _apply(ticket, record, signer, hlc)
    return tickets


def unknown_tickets(address: Worknode) -> list[Ticket]:
    """Return the tickets of all steps whose outcome `is_unknown`, without their machines."""
    return [ticket for ticket in live_tickets(address) if is_unknown(ticket)]


def live_tickets(address: Worknode) -> list[Ticket]:
    """Return the live tickets of all steps, without their machines."""
    logs = (address.cells[key] for key in sorted(_ANY_LOG.intersection(address.cells)))
    records = (it for cell in logs if isinstance(cell, DotCell) for it in cell.dots.values())
    tickets: dict[str, Ticket] = {}
    for hlc, value in sorted(records, key=itemgetter(0)):
        match record := to_json(value):
            case {"ticket": str(name), "step": str(step)}:
                _apply(tickets.setdefault(name, Ticket(name, step=step)), record, None, hlc)
    return [ticket for ticket in tickets.values() if is_live(ticket)]


def _apply(ticket: Ticket, record: Json, signer: NodeKey | None, hlc: int) -> None:
    match record:
        case {
            "kind": "ask",
            "attempt": int(attempt),
            "call": str(call),
            "arguments": str(arguments),
            "start": str(start),
            "is_approved": bool(is_approved),
        } if ticket.by is None:
            ticket.by = signer
            ticket.hlc = hlc
            ticket.attempt = attempt
            ticket.call = call
            ticket.arguments = arguments
            ticket.start = start
            ticket.is_approved = is_approved
            ticket.is_renamed = record.get("is_renamed") is True
        case {"kind": "result", "text": str(text)}:
            # The function's own result replaces one that a person has supplied.
            ticket.result = text or ticket.result or ""
            ticket.details = str(record.get("details", ""))
        case {"kind": "supply", "text": str(text)}:
            ticket.result = ticket.result or text
        case {"kind": "error", "text": str(text)}:
            ticket.error = text
        case {"kind": "withdraw"}:
            ticket.is_withdrawn = True
        case {"kind": "overrule"}:
            ticket.is_overruled = True


def tickets_asked_in(operations: Iterable[ops.Op], step: str) -> Iterator[Ticket]:
    """Yield the step's tickets in these invalid *operations*. Each ticket has only its id."""
    for op in operations:
        if isinstance(op.payload, ops.Append) and op.payload.name == log_name(step):
            match to_json(op.payload.value):
                case {"kind": "ask", "step": named, "ticket": str(name)} if named == step:
                    yield Ticket(name, step=step)


# -- why a run waits ----------------------------------------------------------------------------


class Lack(StrEnum):
    """What keeps a call from being granted, for as long as it takes."""

    HOSTS = auto()
    #: See `mesh.worknode.tickets.lost_tickets`.
    TICKETS = auto()


class Wait(NamedTuple):
    """
    The key of a step at which a run waits, and the *reason* as `mesh why` gives it.

    With a *lack* at an *address*, which may be a counterpart's, the wait outlasts the run.
    """

    step: str
    reason: str
    lack: Lack | None = None
    address: WorknodeId | None = None


class LastingWait(NamedTuple):
    """A wait with a lack, which no later run has ended."""

    reason: str
    lack: Lack
    address: WorknodeId
    since_ms: int


def wait_write(task: WorknodeId, node: NodeKey, attempt: int, wait: Wait | None) -> SetRegister:
    if wait is None:
        return SetRegister(task, *_WAIT, None)
    lack = [wait.lack.value, id_text(wait.address)] if wait.lack and wait.address else []
    return SetRegister(
        task, *_WAIT, from_json([node.hex(), attempt, wait.step, wait.reason, *lack])
    )


def wait_of(replica: Readable, task: WorknodeId, node: NodeKey, attempt: int) -> Wait | None:
    """Return why that attempt waits at a step."""
    match to_json(register(replica, task, *_WAIT)):
        case [by, number, *wait] if (by, number) == (node.hex(), attempt):
            return _read_wait(wait)
    return None


def lasting_wait(store: Store, task: WorknodeId) -> LastingWait | None:
    """Return what the task's latest run lacks, or lacked when it gave the task back."""
    if (cell := store.register(task, *_WAIT)) is None:
        return None
    match to_json(cell.value):
        case [_, attempt, *stored] if attempt == store.task_state(task).highest_attempt:
            wait = _read_wait(stored)
            if wait is not None and wait.lack and wait.address:
                return LastingWait(wait.reason, wait.lack, wait.address, milliseconds(cell.hlc))
    return None


def _read_wait(stored: list[Json]) -> Wait | None:
    match stored:
        case [str(step), str(reason), str(lack), str(address)] if lack in list(Lack):
            return Wait(step, reason, Lack(lack), id_bytes(address))
        case [str(step), str(reason), *_]:
            return Wait(step, reason)
    return None
