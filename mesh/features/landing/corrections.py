"""What has become of a task's corrections: whether the work that was delivered has seen them."""

from __future__ import annotations

from typing import Final, Literal, TypedDict

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.features.agents.attempt_notes import cut
from mesh.features.agents.claim_views import claim_for_result, current_delivery
from mesh.features.agents.usage import runs_of
from mesh.features.landing.pull_requests import record_of
from mesh.features.landing.receipts import receipt_of, receipts_of
from mesh.features.landing.records import landing_of, target_of
from mesh.features.tasks.steering.instructions import (
    Correction,
    corrections_of,
    is_handlers,
    is_persons,
    is_workers,
    unseen_by,
    version_of,
)
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.delivery import ATTESTED
from mesh.worknode.lifecycle.facts import Rejected
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.goals import is_goal
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.state.task_state import Step
from mesh.worknode.syntax.text import iso

#: The cause of a return by `mesh tell --now`.
CORRECTED: Final = "corrected"
RETURN_REASON: Final = "A person has taken this delivery back with a message. Follow that message."
#: An edit of one of these changes what was asked for, also after the delivery.
_DEFINING: Final = frozenset({"title", "description", "acceptance_criteria"})
_TEXT_CHARACTERS_MAX: Final = 2_000
_LISTED_MAX: Final = 50

State = Literal["seen", "pending", "left_out", "missed", "late"]


class CorrectionView(TypedDict):
    """
    A person's `message`, `comment`, `edit` or `file`, and whether the task's agent has it.

    Attributes:
        state: `pending` until a run has `seen` it. It is `left_out` by `--trust`, or `missed` by
            work that is therefore flagged, or so `late` that it changes nothing.
    """

    kind: str
    by: str
    at: str
    text: str
    fields: list[str]
    is_now: bool
    state: State


def is_steerable(replica: Replica, task: WorknodeId) -> bool:
    """Return whether a task's run makes the work itself, unlike that of a goal or a check."""
    record = replica.store.worknodes.get(task)
    return record is not None and not is_goal(record) and not checked_task(replica.store, task)


def _finished_claim(replica: Replica, task: WorknodeId) -> Step | None:
    """Return the claim whose work has landed, is the result, or is delivered."""
    state = replica.store.task_state(task)
    delivery = current_delivery(replica, task)
    done = history_of(replica.store, task).completion
    if done and done.is_legacy and (landing := landing_of(replica, task)) is not None:
        # A legacy landing does not name its delivery, which may have been replaced during the push.
        receipts = receipts_of(replica, task)
        pull = record_of(replica, task)
        pushed = (r for r in receipts if r["commit"] == landing["commit"] and not r["found"])
        commits = [*(r["delivered"] for r in pushed), landing["merged"], pull and pull["delivered"]]
        versions = (
            (run.claim, version_of(replica, task, run.claim)) for run in runs_of(replica, task)
        )
        by_commit = {version.commit: claim for claim, version in versions if version}
        for commit in filter(None, commits):
            if commit in by_commit:
                return by_commit[commit]
    if state.result is not None:
        return claim_for_result(replica, task, state.result)
    if delivery is None:
        return None
    return state.claims.get((replica.author_of(delivery.dot), delivery.attempt))


def _is_from_elsewhere(replica: Replica, task: WorknodeId) -> bool:
    """Return whether a lander has found the landing of a delivery that this node does not have."""
    receipt = receipt_of(replica, task)
    history = history_of(replica.store, task)
    if receipt is None or not receipt["found"]:
        return False
    return all(it.commit != history.landing.get("merged") for it in history.deliveries.values())


def _unseen(replica: Replica, task: WorknodeId, claim: Step) -> list[Correction]:
    """Return the corrections that the work for which *claim* stands is not known to have."""
    unseen = unseen_by(replica, task, claim)
    if not _is_from_elsewhere(replica, task):
        return unseen
    # Another run's work has landed. An old message to a project must not flag all such tasks.
    return [it for it in corrections_of(replica, task) if it in unseen or not it.is_inherited]


def _is_unattended(replica: Replica, claim: Step) -> bool:
    return is_workers(replica, claim) or is_handlers(replica, claim)


def missed_corrections(replica: Replica, task: WorknodeId) -> list[Correction]:
    """Return the corrections for which a task's finished work is flagged "instructions changed"."""
    if not corrections_of(replica, task) or not is_steerable(replica, task):
        return []
    claim = _finished_claim(replica, task)
    run = next((run for run in runs_of(replica, task) if run.claim == claim), None)
    if run is None or not (run.is_delivered or _is_unattended(replica, run.claim)):
        return []
    result = replica.store.task_state(task).result
    delivered_hlc = (run.end or result or run.claim).hlc
    is_recorded = version_of(replica, task, run.claim) is not None
    is_agents = is_recorded or (run.is_delivered and not is_persons(replica, run.claim))

    def matters(one: Correction) -> bool:
        if one.is_rejection:
            # It has a flag of its own: see `missed_rejections`.
            return False
        if one.kind != "message" and not is_agents:
            # Only the sender of a message has been told that it arrives or flags the work.
            return False
        if one.is_inherited or (one.kind != "message" and _DEFINING.isdisjoint(one.fields)):
            return one.is_in_time or one.hlc < delivered_hlc
        return one.was_open or result is None or one.hlc < result.hlc

    return list(filter(matters, _unseen(replica, task, run.claim)))


def missed_rejections(replica: Replica, task: WorknodeId) -> list[Correction]:
    """
    Return the rejections that the run which completed a task was not given, and nobody has lifted.

    The history cannot tell: a rejection may reach the node between the prompt and the delivery.
    """
    history = history_of(replica.store, task)
    if history.completion is None or history.current is None or not history.of(Rejected):
        return []
    claim = _finished_claim(replica, task)
    if claim is None:
        return []
    if version_of(replica, task, claim) is None and not _is_from_elsewhere(replica, task):
        return []
    approvals = [it for name, it in history.current.approvals.items() if name != ATTESTED]
    standing = {
        (rejection.hlc, rejection.author)
        for rejection in history.of(Rejected)
        if not any(approval.saw(rejection) for approval in approvals)
    }
    unseen = _unseen(replica, task, claim)
    return [one for one in unseen if one.is_rejection and (one.hlc, one.signer) in standing]


def may_be_pushed(replica: Replica, task: WorknodeId) -> bool:
    """Return whether a lander has begun to push a task's delivery to the target."""
    delivery = current_delivery(replica, task)
    target = target_of(replica, task)
    if delivery is None or target is None or target["pull_request"]:
        return False
    commit = delivery.document.get("commit")
    return any(receipt["delivered"] == commit for receipt in receipts_of(replica, task))


def is_taken_back(replica: Replica, task: WorknodeId) -> bool:
    """Return whether a delivery has missed a `--now`, whose sender could not return it."""
    urgent = [it for it in missed_corrections(replica, task) if it.is_now and not it.is_inherited]
    if not urgent or replica.store.worknodes[task].is_exclusive:
        return False
    claim = _finished_claim(replica, task)
    version = claim and version_of(replica, task, claim)
    if version is None:
        # A worker that records nothing may never be known to have the message.
        return claim is not None and any(one.hlc > claim.hlc for one in urgent)
    return any(one.key not in version.left_out for one in urgent)


def correction_views(context: Context, task: WorknodeId) -> list[CorrectionView]:
    """Return the messages to a task, and the other corrections that its first prompt lacked."""
    replica = context.node.replica
    # A rejection is shown with the run that it has ended.
    corrections = [one for one in corrections_of(replica, task) if not one.is_rejection]
    runs = [run.claim for run in runs_of(replica, task)] if corrections else []
    finished = _finished_claim(replica, task) if runs else None
    claim = finished or next(reversed(runs), None)
    version = claim and version_of(replica, task, claim)
    unseen = set(_unseen(replica, task, claim) if claim else corrections)
    missed = missed_corrections(replica, task)
    has_worker = claim is not None and is_workers(replica, claim)
    is_over = replica.store.task_state(task).result or (finished and is_steerable(replica, task))

    def state(one: Correction) -> State:
        if one not in unseen and (has_worker or one.is_read):
            return "seen"
        if version and one.key in version.left_out:
            return "left_out"
        return "missed" if one in missed else "late" if is_over else "pending"

    listed = [
        one
        for one in corrections
        if one.kind == "message"
        or (has_worker and state(one) != "late" and (one in unseen or one.hlc > runs[0].hlc))
    ]
    return [
        {
            "kind": one.kind,
            "by": one.by or context.labels()(one.signer),
            "at": iso(milliseconds(one.hlc)),
            "text": cut(one.text, _TEXT_CHARACTERS_MAX),
            "fields": list(one.fields),
            "is_now": one.is_now,
            "state": state(one),
        }
        for one in listed[-_LISTED_MAX:]
    ]
