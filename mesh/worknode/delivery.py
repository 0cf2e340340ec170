"""
Deliveries: finished work that must be approved or merged before its task is completed.

A delivery is a register on the task. Each verdict copies the delivery that it judges, so an
approval never carries over to another attempt or commit. Verdicts are in the approval namespace,
which only members with APPROVE can write.

A *hold* returns a delivery from `landing` to `review`: it asks for verdicts that are newer than it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal, TypeAlias, get_args

from capability.ops import NS_APPROVAL, NS_PLAIN
from crdt.cells import REGISTER, Dot, RegisterCell
from crdt.classes import frozen
from mesh.worknode.record import Worknode
from mesh.worknode.stage import Stage
from mesh.worknode.task_state import FREE, TaskState, is_status_change
from mesh.worknode.text import Json, to_json

#: Plain registers: the delivery, its result, the landing target, and the merge that landed it.
DELIVERED: Final = "delivered"
RESULT: Final = "_result"
LAND: Final = "_land"
LANDED: Final = "_landed"
#: Plain registers: the latest hold, and the question that an agent asked instead of delivering.
HOLD: Final = "_hold"
QUESTION: Final = "_question"
#: A plain set with the number of every attempt that ended in a delivery.
DELIVERED_ATTEMPTS: Final = "_delivered_attempts"

#: The approval registers: a validator's verdict, a person's, and a decision to skip both.
Verdict: TypeAlias = Literal["attested", "reviewed", "override"]
ATTESTED: Final = "attested"
REVIEWED: Final = "reviewed"
OVERRIDE: Final = "override"


@frozen
class Hold:
    """
    A lander's demand that a delivery be reviewed before it lands.

    Attributes:
        keys: What this and earlier holds on the delivery were about, so that none is repeated.
        missing: The verdicts that it still waits for.
    """

    reason: str
    files: tuple[str, ...]
    keys: tuple[str, ...]
    missing: frozenset[Verdict]


@frozen
class Delivery:
    """
    The latest result submitted for a task, which may await review or merging.

    Attributes:
        document: The stored submission: `attempt`, `by`, `commit`, `files` and `needs`.
        judged_hlc: When it got its latest verdict; without one, when it was made.
        is_current: False once it is rejected, or the task has failed or been requeued since.
        missing_as_delivered: The approvals that it still needs, apart from those of a hold.
        target: Where it is to be merged, if anywhere.
    """

    document: Mapping[str, Json]
    hlc: int
    judged_hlc: int
    dot: Dot
    is_current: bool
    missing_as_delivered: frozenset[Verdict]
    target: Json
    hold: Hold | None

    @property
    def missing(self) -> frozenset[Verdict]:
        """The approvals that it still needs."""
        return self.missing_as_delivered.union(self.hold.missing if self.hold else ())

    @property
    def attempt(self) -> int:
        return int(self.document["attempt"])

    @property
    def stage(self) -> Stage:
        return Stage.LANDING if self.target and not self.missing else Stage.REVIEW


def delivery_of(record: Worknode, task_state: TaskState) -> Delivery | None:
    """Return a task's latest result submitted for review or merging; None if there is none."""
    cell = record.cells.get((NS_PLAIN, DELIVERED, REGISTER))
    if not isinstance(cell, RegisterCell):
        return None
    document = to_json(cell.value)
    # Users may have a field of this name, so require an attempt that was really claimed.
    if not isinstance(document, dict) or not any(
        type(document.get("attempt")) is int and attempt == document["attempt"]
        for _, attempt in task_state.claims
    ):
        return None
    # Version 0.1.0 knows only validators, and writes no `needs`.
    needs = document.get("needs")
    needs = needs if isinstance(needs, list) else [ATTESTED]
    verdicts: dict[Verdict, bool | None] = {
        name: verdict_on(record, name, document) for name in (ATTESTED, REVIEWED)
    }
    is_waived = verdict_on(record, OVERRIDE, document)
    is_superseded = max(task_state.failed_hlc, _requeued_hlc(record, task_state)) > cell.hlc
    judged = (record.cells.get((NS_APPROVAL, name, REGISTER)) for name in get_args(Verdict))
    return Delivery(
        document=document,
        hlc=cell.hlc,
        judged_hlc=max(one.hlc for one in (cell, *judged) if isinstance(one, RegisterCell)),
        dot=cell.dot,
        is_current=not is_superseded and False not in verdicts.values(),
        missing_as_delivered=frozenset(
            name for name, ok in verdicts.items() if name in needs and not (ok or is_waived)
        ),
        target=_register(record, NS_PLAIN, LAND),
        hold=_hold_on(record, document),
    )


def _hold_on(record: Worknode, document: Json) -> Hold | None:
    cell = record.cells.get((NS_PLAIN, HOLD, REGISTER))
    if not isinstance(cell, RegisterCell):
        return None
    stored, held_hlc = to_json(cell.value), cell.hlc
    if not isinstance(stored, dict) or stored.get("delivered") != document:
        return None

    def texts(key: str) -> tuple[str, ...]:
        return tuple(map(str, stored[key])) if isinstance(stored.get(key), list) else ()

    def is_given(name: Verdict) -> bool:
        verdict = record.cells.get((NS_APPROVAL, name, REGISTER))
        is_newer = isinstance(verdict, RegisterCell) and verdict.hlc > held_hlc
        return is_newer and verdict_on(record, name, document) is True

    names: tuple[Verdict, ...] = () if is_given(OVERRIDE) else (ATTESTED, REVIEWED)
    missing = frozenset(name for name in names if name in texts("needs") and not is_given(name))
    return Hold(str(stored.get("reason")), texts("files"), texts("keys"), missing)


def verdict_on(record: Worknode, name: Verdict, document: Json) -> bool | None:
    """
    Return whether the verdict *name* approves the result *document*; None if there is none on it.

    *name* is `attested` for a validator's, `reviewed` for a person's, or `override` to skip both.
    """
    verdict = _register(record, NS_APPROVAL, name)
    if not isinstance(verdict, dict) or verdict.get("delivered") != document:
        return None
    return not verdict.get("findings")


def reopened_hlc(task_state: TaskState) -> int:
    """Return the timestamp at which a completed task was last reopened; 0 if it never was."""
    return (
        task_state.reopened[0]
        if task_state.reopened and isinstance(task_state.reopened[0], int)
        else 0
    )


def _requeued_hlc(record: Worknode, task_state: TaskState) -> int:
    requeues = (
        step.hlc for step in record.steps if is_status_change(step) and (step.value or "") in FREE
    )
    return max((reopened_hlc(task_state), *requeues))


def _register(record: Worknode, ns: int, name: str) -> Json:
    cell = record.cells.get((ns, name, REGISTER))
    return to_json(cell.value) if isinstance(cell, RegisterCell) else None
