"""
The flags that need a person, each declared once.

A row of `INCIDENTS` is all that the report, the alerts and the notices need of a flag that
`outcomes` yields.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import field, frozen
from crdt.hlc import milliseconds
from mesh.core.handler_names import HANDLER
from mesh.features.landing.left_out import left_out_of
from mesh.features.reporting.waiting.unknown_calls import unsettled_calls
from mesh.features.tasks.goals.rival_plans import built_twice
from mesh.replica.replica import Replica
from mesh.worknode.decisions import withdrawals
from mesh.worknode.items import declared
from mesh.worknode.lifecycle.cancellation import overridden_decisions
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.swarms.tenants import tenant_of
from mesh.worknode.tickets import once
lazy from mesh.features.landing.corrections import missed_corrections, missed_rejections
lazy from mesh.features.reporting.finished.outcomes import FlagCode, step_flags
lazy from mesh.features.reporting.finished.unread_messages import left_unread

_CHECK_EFFECTS: Final = "check its effects with mesh show TASK; then mesh comment TASK TEXT"
#: How far apart two writes of connected machines can be without knowing of each other. A guess.
_CROSSING_MS: Final = 5_000


@frozen
class Incident:
    """
    A flag that needs a person.

    Attributes:
        heading: What the report says of the tasks with this flag.
        events: Returns the timestamps of what may have earned an ended task this flag. Without
            any, the task's flags are not even read. A person's response must have seen them all.
        hint: The next step, with `TASK` in place of an id. By default that is a reopening.
    """

    heading: str
    events: Callable[[Replica, WorknodeId], Iterable[int]] = field(kw_only=True)
    hint: str = field(default="", kw_only=True)


def _missed_decisions(replica: Replica, task: WorknodeId) -> list[int]:
    store = replica.store
    overridden = overridden_decisions(store, task)
    others = [
        *(it.hlc for name, it in overridden.items() if name != "cancellation"),
        *(it.hlc for it in missed_rejections(replica, task)),
    ]
    ends = [
        *(it.hlc for name, it in overridden.items() if name == "cancellation"),
        *withdrawals.missed_archivings(store, task),
        *withdrawals.missed_cancellations(store, task),
    ]
    return [] if ends and not others and _has_only_crossed(replica, task, ends) else others + ends


def _has_only_crossed(replica: Replica, task: WorknodeId, ends: list[int]) -> bool:
    """
    Whether a service's task was done in the moment in which it was cancelled.

    That is routine when a busy queue is cancelled, and as if the cancellation had come too late.
    It is not if the task has made a `once` call, or an `on_failure` has begun to undo it.
    """
    store = replica.store
    history = history_of(store, task)
    is_of_service = store.value(task, NS_PLAIN, HANDLER) or tenant_of(store, task)
    if not is_of_service or history.completion is None or history.landing:
        return False
    if declared.handled_by(store, task) is not None or once.has_tickets(store, task):
        return False
    done_ms = milliseconds(history.completion.hlc)
    return all(abs(milliseconds(hlc) - done_ms) <= _CROSSING_MS for hlc in ends)


def _landing(replica: Replica, task: WorknodeId) -> list[int]:
    return _completion(replica, task) if history_of(replica.store, task).landing else []


def _doubtful_steps(replica: Replica, task: WorknodeId) -> list[int]:
    return _completion(replica, task) if any(step_flags(replica, task)) else []


def _completion(replica: Replica, task: WorknodeId) -> list[int]:
    completion = history_of(replica.store, task).completion
    return [] if completion is None else [completion.hlc]


def _missed_corrections(replica: Replica, task: WorknodeId) -> list[int]:
    return [it.hlc for it in missed_corrections(replica, task)]


def _left_out(replica: Replica, task: WorknodeId) -> list[int]:
    return [hlc for hlc, _ in left_out_of(replica, task)]


def _rival_subtasks(replica: Replica, task: WorknodeId) -> list[int]:
    return [*built_twice(replica.store, task).values()]


def _unknown_calls(replica: Replica, task: WorknodeId) -> list[int]:
    return [it.hlc for it in unsettled_calls(replica, task)]


def _unread_messages(replica: Replica, task: WorknodeId) -> list[int]:
    return [it.hlc for it in left_unread(replica, task)]


def _nothing(_replica: Replica, _task: WorknodeId) -> list[int]:
    return []


#: These find nothing on a task of `Grade.UNEVENTFUL`, unless it has subtasks or messages, or
#: something above it was withdrawn. With any other, all recent tasks are read: slow but right.
_SPARING: Final = frozenset(
    {_missed_decisions, _landing, _doubtful_steps, _missed_corrections, _left_out}
    | {_rival_subtasks, _unknown_calls, _unread_messages, _nothing}
)


def spare_uneventful_tasks() -> bool:
    return all(incident.events in _SPARING for incident in INCIDENTS.values())


INCIDENTS: Final[dict[FlagCode, Incident]] = {
    "despite_cancellation": Incident("finished despite cancellation", events=_missed_decisions),
    "despite_rejection": Incident(
        "finished despite a person's rejection", events=_missed_decisions
    ),
    "despite_reopening": Incident(
        "finished without knowing of a reopening", events=_missed_decisions
    ),
    "check_failed": Incident(
        "pushed without a lander, and failed the check afterwards", events=_landing
    ),
    "old_check_failed": Incident(
        "checked with a changed check, which passes what the old one fails", events=_landing
    ),
    "tests_unreviewed": Incident(
        "checked with changed tests, and no reviewer saw the old ones fail", events=_landing
    ),
    "instructions_changed": Incident(
        "instructions changed: finished without a person's correction", events=_missed_corrections
    ),
    "left_out": Incident(
        "left out: landed without commits on its branch, or notes on an approval",
        events=_left_out,
        hint="see mesh show TASK; then mesh reopen TASK to add it, or mesh comment TASK TEXT",
    ),
    "built_twice": Incident(
        "built twice: machines that were apart each ran a breakdown of their own",
        events=_rival_subtasks,
        hint="see mesh show TASK; then revert a subtask, or mesh comment TASK TEXT",
    ),
    "late_answer": Incident(
        "an answer came too late: its run had gone on with a timeout or another answer",
        events=_doubtful_steps,
    ),
    "discarded_yes": Incident(
        "two runs may have acted on a yes, as on both sides of a partition",
        events=_doubtful_steps,
        hint=_CHECK_EFFECTS,
    ),
    "runs_diverged": Incident(
        "two runs took different paths or ended differently, as on both sides of a partition",
        events=_doubtful_steps,
        hint=_CHECK_EFFECTS,
    ),
    "steps_mixed": Incident(
        "a run may have repeated or skipped a step's work, or mixed up its results",
        events=_doubtful_steps,
        hint=_CHECK_EFFECTS,
    ),
    "unknown_outcome": Incident(
        "ended with a `once` call whose outcome is unknown",
        events=_unknown_calls,
        hint="look up the call that mesh show TASK names; then mesh comment TASK TEXT",
    ),
    "revoked_input": Incident(
        "built on a result that a revocation has made invalid",
        # They need the node, so `incidents` adds them.
        events=_nothing,
        hint="to redo it: mesh reopen TASK; to accept it: mesh comment TASK TEXT",
    ),
    "unread_message": Incident(
        "ended without reading a message that was sent to its handler",
        events=_unread_messages,
        hint="see the message with mesh show TASK; then mesh comment TASK TEXT",
    ),
}
