"""
The facts that an entry without any amounts to: a plain task's, or one of 0.4.0 or earlier.

Such an entry does not say what its author had seen, and only the last write of each register is
left. These rules are frozen, since they decide how stored logs read.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from capability.ops import NS_APPROVAL, NS_PLAIN, NS_PLAN, NS_WORK, OP_RELEASE, OP_RESULT
from crdt.cells import SET, DotCell, dot_entry
from mesh.worknode.lifecycle.delivery import (
    ATTESTED,
    DELIVERED,
    DELIVERED_ATTEMPTS,
    HOLD,
    LANDED,
    OVERRIDE,
    QUESTION,
    REVIEWED,
)
from mesh.worknode.lifecycle.encoding import Header, Kind, acceptance, decode_fact, key_of, member
from mesh.worknode.lifecycle.facts import Accepted, Fact, Mirrored, Returned, Undone
from mesh.worknode.lifecycle.goals import DECISION, JUDGEMENT
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.task_state import (
    COMPLETED,
    FAILED,
    REOPENED,
    Step,
    TaskState,
    is_ok,
    is_status_change,
    sort_key,
)
from mesh.worknode.syntax.text import to_json

#: The statuses that accompany a delivery, a question or the release of a claim.
_INCIDENTAL: Final = frozenset({"in_progress", "blocked"})
_REGISTERS: Final = (
    (NS_PLAIN, DELIVERED, Kind.DELIVERED),
    (NS_APPROVAL, ATTESTED, Kind.REVIEWED),
    (NS_APPROVAL, REVIEWED, Kind.REVIEWED),
    (NS_APPROVAL, OVERRIDE, Kind.REVIEWED),
    (NS_PLAIN, HOLD, Kind.HELD),
    (NS_PLAIN, LANDED, Kind.ACCEPTED),
    (NS_PLAN, DECISION, Kind.PLANNED),
    (NS_PLAIN, JUDGEMENT, Kind.JUDGED),
    (NS_PLAN, JUDGEMENT, Kind.JUDGED),
)


def legacy_facts(record: Worknode, state: TaskState, explained: Collection[int]) -> Iterator[Fact]:
    """Yield the facts of a task's entries, except those whose numbers are in *explained*."""
    for ns, name, kind in _REGISTERS:
        cell = record.register(ns, name)
        if cell is None or dot_entry(cell.dot) in explained:
            continue
        header = Header(cell.hlc, state.order(dot_entry(cell.dot))[0], cell.dot)
        data = to_json(cell.value)
        if not isinstance(data, dict):
            if kind is Kind.DELIVERED:
                # A lander withdraws a delivery by clearing its register.
                yield Returned(*header)
            continue
        if kind is Kind.DELIVERED:
            header = header._replace(about=key_of(cell.value))
            data = {"document": data}
        elif kind is Kind.ACCEPTED:
            data = {"landing": data}
        elif kind in {Kind.REVIEWED, Kind.HELD}:
            header = header._replace(about=key_of(member(cell.value, "delivered")))
            data |= {"name": name, "rejects": bool(data.get("findings"))}
        yield decode_fact(header, ns, kind, data)
    yield from _step_facts(record, state, explained)


def _step_facts(record: Worknode, state: TaskState, explained: Collection[int]) -> Iterator[Fact]:
    incidental: set[int] | None = None
    for step in record.steps:
        if (entry := dot_entry(step.at)) in explained:
            continue
        if step.code == OP_RESULT and not is_ok(step):
            claim = state.claims.get((state.order(entry)[0], step.attempt))
            if claim is not None and state.outcomes[claim.at] == FAILED:
                yield Returned(*_header(state, step))
        elif is_status_change(step):
            header = _header(state, step)
            reopens = state.outcomes[step.at] == REOPENED
            if step.value in _INCIDENTAL:
                incidental = _incidental_entries(record) if incidental is None else incidental
                if entry in incidental:
                    yield Undone(*header) if reopens else Mirrored(*header)
                    continue
            more = {"reopens": 0} if reopens else {}
            yield decode_fact(header, NS_WORK, Kind.DECIDED, {"status": step.value, **more})


def legacy_completion(record: Worknode, state: TaskState, explained: set[int]) -> Accepted | None:
    """Return the completion that replay shows, unless its entry is in *explained*."""
    step = state.result or (last_status(record, state) if state.status == COMPLETED else None)
    if step is None or dot_entry(step.at) in explained:
        return None
    cell = record.register(NS_PLAIN, LANDED)
    landing = to_json(cell.value) if state.result and cell is not None else None
    return acceptance(_header(state, step), {"landing": landing})


def last_status(record: Worknode, state: TaskState) -> Step | None:
    """Return the last write of the status that replay ends with."""
    steps = (s for s in record.steps if is_status_change(s) and s.value == state.status)
    return max(steps, key=lambda step: sort_key(step, state.order), default=None)


def _header(state: TaskState, step: Step) -> Header:
    return Header(step.hlc, state.order(dot_entry(step.at))[0], step.at)


def _incidental_entries(record: Worknode) -> set[int]:
    """Return the entries that release a claim on the task, deliver it or ask about it."""
    dots = [step.at for step in record.steps if step.code == OP_RELEASE]
    if isinstance(delivered := record.cells.get((NS_PLAIN, DELIVERED_ATTEMPTS, SET)), DotCell):
        dots += delivered.dots
    if question := record.register(NS_PLAIN, QUESTION):
        dots.append(question.dot)
    return set(map(dot_entry, dots))
