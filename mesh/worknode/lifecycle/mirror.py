"""
The writes that bring replay and the registers back in line with a history, after a race.

Claims obey replay, which reads no facts. The history ignores these writes, so they lift no
decision, and any number of nodes may make them. Verdicts are never written again, since only their
authors can vouch for them.
"""

from __future__ import annotations

from collections.abc import Iterator

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.writes import ClaimTask, FinishTask, SetRegister, Write
from mesh.worknode.lifecycle.delivery import DELIVERED, LAND, LANDED, RESULT
from mesh.worknode.lifecycle.encoding import Kind
from mesh.worknode.lifecycle.facts import Accepted, Cancelled
from mesh.worknode.lifecycle.history import History
from mesh.worknode.lifecycle.status import standing_status
from mesh.worknode.lifecycle.writer import REASON, HistoryWriter
from mesh.worknode.state.record import CLOSED
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import CANCELLED, COMPLETED, FAILED
from mesh.worknode.syntax.text import from_json, to_json


def mirror_writes(writer: HistoryWriter) -> list[Write]:
    history = writer.history
    if not history.has_race or history.is_partial:
        return []
    released = History(history.record, history.state, ())
    writes = _status_writes(writer, history, released)
    writes += _register_writes(writer.task, history, released)
    return [*writer.fact(Kind.MIRRORED), *writes] if writes else []


def _status_writes(writer: HistoryWriter, history: History, released: History) -> list[Write]:
    task = writer.task
    state = history.state
    done = history.completion
    if isinstance(done, Accepted) and not done.is_legacy and state.result is None:
        return _result_writes(writer, history)
    status = standing_status(history)
    if status == CANCELLED:
        is_shown = standing_status(released) == CANCELLED
    elif status == FAILED and state.status in CLOSED:
        # This keeps the count of failures, which `pending` would reset.
        status = "in_progress"
        is_shown = False
    else:
        is_shown = status in {state.status, FAILED, ""}
    if status != COMPLETED and state.status == COMPLETED and history.register(REASON):
        # The stored reason is that of a completion which does not stand.
        cancellation = history.cancellation
        reason = cancellation.reason if isinstance(cancellation, Cancelled) else None
        return [
            SetRegister(task, *STATUS, status),
            SetRegister(task, NS_PLAIN, REASON, from_json(reason)),
        ]
    return [] if is_shown else [SetRegister(task, *STATUS, status)]


def _result_writes(writer: HistoryWriter, history: History) -> list[Write]:
    """Return the next step in giving replay the result that it has lost to a later status."""
    task = writer.task
    state = history.state
    if writer.store.worknodes[task].is_exclusive:
        # Only the voters can grant its claim.
        return []
    if state.is_ended:
        # An ended task cannot be claimed. The next pass writes the result.
        return [SetRegister(task, *STATUS, "in_progress")]
    claim = ClaimTask(task, 0, over=state.holder.at if state.holder else None)
    return [claim, FinishTask(task, ok=True, account=history.result_of(history.current))]


def _register_writes(task: WorknodeId, history: History, released: History) -> Iterator[Write]:
    delivery = history.current
    is_open = history.completion is None
    if history.landing and history.landing != to_json(history.register(LANDED)):
        yield SetRegister(task, NS_PLAIN, LANDED, from_json(history.landing))
    if delivery is None:
        if is_open and released.current is not None:
            yield SetRegister(task, NS_PLAIN, DELIVERED, None)
    elif not delivery.fact.is_legacy:
        is_hidden = is_open and released.current is None
        if is_hidden or delivery.document != to_json(history.register(DELIVERED)):
            yield SetRegister(task, NS_PLAIN, DELIVERED, from_json(delivery.document))
            yield SetRegister(task, NS_PLAIN, RESULT, history.result_of(delivery))
        if is_open and delivery.target != to_json(history.register(LAND)):
            yield SetRegister(task, NS_PLAIN, LAND, from_json(delivery.target))
