"""How a task's work reached its target, and what a person should know before trusting it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal, TypedDict, assert_never

from capability.ids import WorknodeId
from mesh.core.checks import differences
from mesh.features.agents.usage import runs_of
from mesh.features.landing import changed_checks
from mesh.features.landing.corrections import missed_corrections, missed_rejections
from mesh.features.landing.left_out import left_out_of
from mesh.features.landing.pull_requests import PullRequestView, pull_request_of
from mesh.features.landing.receipts import (
    LandingStatus,
    Receipt,
    landing_status,
    receipt_of,
    receipts_of,
)
from mesh.features.landing.records import expected_tests, landing_of, target_of
from mesh.features.landing.revert_records import original_of
from mesh.features.reporting.finished.discarded_runs import contradicted_end, divergence_of
from mesh.features.reporting.finished.unread_messages import left_unread
from mesh.features.reporting.waiting.unknown_calls import unknown_calls
from mesh.features.tasks.goals.judgement import Judgement, judgement_of
from mesh.features.tasks.goals.rival_plans import built_twice
from mesh.features.tasks.outcomes.lost_results import doubted_tasks
from mesh.features.tasks.outcomes.reruns import was_cut_off
from mesh.features.tasks.steering.instructions import conflicting_fields
from mesh.features.tasks.steering.step_questions import discarded_yeses, late_answers
from mesh.node.node import Node
from mesh.replica.replica import Replica
from mesh.worknode.decisions.withdrawals import missed_archivings, missed_cancellations
from mesh.worknode.lifecycle.cancellation import overridden_decisions
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.names import short_id
from mesh.worknode.resumption.parts import part_of
from mesh.worknode.resumption.steps import flag_of, has_steps
from mesh.worknode.state.task_state import is_ok


class LandingView(TypedDict):
    """What is known of a landing; `summary` is its `status` in words."""

    status: LandingStatus
    summary: str
    branch: str
    commit: str
    receipt: Receipt | None


FlagCode = Literal[
    "despite_cancellation",
    "despite_rejection",
    "despite_reopening",
    "check_failed",
    "check_changed",
    "check_differs",
    "old_check_failed",
    "skip_added",
    "tests_changed",
    "tests_unreviewed",
    "tests_removed",
    "tests_not_run",
    "flaky",
    "no_verdict",
    "instructions_changed",
    "run_limit",
    "overage",
    "left_out",
    "built_twice",
    "late_answer",
    "discarded_yes",
    "runs_diverged",
    "steps_mixed",
    "unknown_outcome",
    "unread_message",
    "conflicting_edits",
    "revoked_input",
]


class Flag(TypedDict):
    """Something unusual about a task's work."""

    code: FlagCode
    message: str


OVERAGE: Flag = {
    "code": "overage",
    "message": "paid overage: it used credits beyond a subscription",
}


class DeliveryOutcome(TypedDict):
    """The part that `show`, `report`, `diff`, `audit` and the web UI have in common."""

    landing: LandingView | None
    flags: list[Flag]
    pull_request: PullRequestView | None
    judgement: Judgement | None


def outcome_of(node: Node, task_id: WorknodeId) -> DeliveryOutcome:
    replica = node.replica
    landing = landing_of(replica, task_id)
    status = landing_status(replica, task_id)
    pull = pull_request_of(replica, task_id)
    judged = judgement_of(replica, task_id)
    if landing is None or status is None:
        return {
            "landing": None,
            "flags": [*_decision_flags(node, task_id), *_run_flags(replica, task_id)],
            "pull_request": pull,
            "judgement": judged,
        }
    branch = landing["branch"]
    receipt = receipt_of(replica, task_id)
    if status is LandingStatus.NO_CHANGES:
        receipt = None
    view: LandingView = {
        "status": status,
        "summary": _summary(status, branch, receipt),
        "branch": branch,
        "commit": landing["commit"],
        "receipt": receipt,
    }
    if receipt is None and status is LandingStatus.MERGED:
        # No receipt covers the forge's tree, but the last one still describes the task's change.
        receipt = next(reversed(receipts_of(replica, task_id)), None)
    flags = [
        *_decision_flags(node, task_id),
        *_landing_flags(replica, task_id, receipt),
        *_old_check_flags(replica, task_id, receipt),
        *_test_flags(replica, task_id, landing["merged"], receipt),
        *_run_flags(replica, task_id),
    ]
    return {"landing": view, "flags": flags, "pull_request": pull, "judgement": judged}


def changed_part(
    status: LandingStatus, receipt: Receipt | None
) -> Literal["check", "tests"] | None:
    """Return what a checked landing had to change in order to pass. The check is the graver."""
    if receipt is None or status is not LandingStatus.CHECKED:
        return None
    if receipt["old_check"] and receipt["old_check"]["outcome"] == "failed":
        return "check"
    if receipt["old_tests"] and receipt["old_tests"]["outcome"] == "failed":
        return "tests"
    return None


def _summary(status: LandingStatus, branch: str, receipt: Receipt | None) -> str:
    match status:
        case LandingStatus.CHECKED:
            endings = {"check": " with a changed check", "tests": " with changed tests", None: ""}
            return f"landed on {branch}, checked{endings[changed_part(status, receipt)]}"
        case LandingStatus.UNCHECKED:
            return f"landed on {branch} without a check"
        case LandingStatus.NO_CHANGES:
            return "no changes"
        case LandingStatus.NO_RECEIPT:
            return f"landed on {branch}, no receipt"
        case LandingStatus.MERGED:
            return f"merged into {branch} on the forge; no receipt covers that tree"
        case LandingStatus.FOUND:
            has_passed = receipt is not None and receipt["outcome"] == "passed"
            return f"found on {branch} unchecked{', then passed' if has_passed else ''}"
        case _:
            assert_never(status)


def _decision_flags(node: Node, task_id: WorknodeId) -> Iterator[Flag]:
    replica = node.replica
    overridden = overridden_decisions(replica.store, task_id)
    verb = "landed" if history_of(replica.store, task_id).landing.get("merged") else "finished"
    if part_of(replica.store, task_id) is not None:
        verb = "went on"
    if "cancellation" in overridden or missed_cancellations(replica.store, task_id):
        yield {"code": "despite_cancellation", "message": f"{verb} despite cancellation"}
    elif missed_archivings(replica.store, task_id):
        yield {"code": "despite_cancellation", "message": f"{verb} although it was archived"}
    if "rejection" in overridden or missed_rejections(replica, task_id):
        yield {"code": "despite_rejection", "message": f"{verb} despite a person's rejection"}
    if "reopening" in overridden:
        yield {"code": "despite_reopening", "message": f"{verb} without knowing of a reopening"}
    yield from step_flags(replica, task_id)
    if calls := ", ".join(ticket.call for ticket in unknown_calls(node, task_id)):
        yield {"code": "unknown_outcome", "message": f"the outcome is unknown: {calls:.600}"}
    if doubts := doubted_tasks(node).get(task_id):
        names = ", ".join(dict.fromkeys(short_id(replica, it.origin) for it in doubts))
        yield {"code": "revoked_input", "message": f"built on a revoked result: {names:.200}"}
    if subtasks := built_twice(replica.store, task_id):
        names = ", ".join(short_id(replica, task) for task in subtasks)
        yield {"code": "built_twice", "message": f"built twice, by rival breakdowns: {names}"}


def step_flags(replica: Replica, task_id: WorknodeId) -> Iterator[Flag]:
    if not has_steps(replica.store, task_id):
        if (divergence := contradicted_end(replica, task_id)) is not None:
            yield {"code": "runs_diverged", "message": divergence}
        return
    for text in late_answers(replica, task_id):
        yield {"code": "late_answer", "message": f"an answer came too late: {text:.200}"}
    yeses = discarded_yeses(replica, task_id)
    for text in yeses:
        message = f"a run whose steps were discarded may also have acted on a yes: {text:.200}"
        yield {"code": "discarded_yes", "message": message}
    if not yeses and (divergence := divergence_of(replica, task_id)) is not None:
        yield {"code": "runs_diverged", "message": divergence}
    if (reason := flag_of(replica, task_id)) is not None:
        yield {"code": "steps_mixed", "message": reason}


def _landing_flags(
    replica: Replica, task_id: WorknodeId, receipt: Receipt | None
) -> Iterator[Flag]:
    if receipt is None:
        return
    if receipt["outcome"] == "failed":
        yield {"code": "check_failed", "message": "its check failed after it was pushed"}
    if files := ", ".join(receipt["check_files"]):
        yield {"code": "check_changed", "message": f"changes the check itself: {files}"}
    target = target_of(replica, task_id)
    worker = target["check"] if target else None
    project = receipt["project_check"]
    for text in differences(receipt["command"], worker=worker, project=project):
        yield {"code": "check_differs", "message": f"another check: its lander {text}"}
    if files := ", ".join(receipt["skip_files"]):
        yield {"code": "skip_added", "message": f"added a skip after it failed its check: {files}"}
    if receipt["flaky"]:
        yield {"code": "flaky", "message": "flaky: the check failed once, then passed"}


def _old_check_flags(
    replica: Replica, task_id: WorknodeId, receipt: Receipt | None
) -> Iterator[Flag]:
    old = receipt["old_check"] if receipt else None
    if old and changed_checks.needs_person(replica, task_id, receipt):
        text = "the work fails the check as it was"
        if old["probe"]:
            text = f"the check no longer notices an empty {old['probe']}"
        yield {"code": "old_check_failed", "message": f"changed check: {text}"}


def _test_flags(
    replica: Replica, task_id: WorknodeId, merged: str | None, receipt: Receipt | None
) -> Iterator[Flag]:
    old = receipt["old_tests"] if receipt else None
    if old is None:
        if merged and expected_tests(replica, task_id, receipt["delivered"] if receipt else merged):
            yield {
                "code": "tests_not_run",
                "message": "it edits tests, and the old ones were not run",
            }
    elif old["outcome"] == "failed":
        text = f"changed tests: {', '.join(old['files'])}"
        reason = old["reason"] and f"it was approved: {old['reason']}"
        if reason := reason or (original_of(replica, task_id) and "it is a revert"):
            yield {"code": "tests_changed", "message": f"{text}; the old ones fail, but {reason}"}
        else:
            yield {
                "code": "tests_unreviewed",
                "message": f"{text}; no reviewer saw the old ones fail",
            }
    elif old["removed"]:
        yield {"code": "tests_removed", "message": f"removes tests: {', '.join(old['removed'])}"}


def _run_flags(replica: Replica, task_id: WorknodeId) -> Iterator[Flag]:
    if missed_corrections(replica, task_id):
        yield {
            "code": "instructions_changed",
            "message": "instructions changed: its agent did not see a person's correction",
        }
    if unread := left_unread(replica, task_id):
        count = "a message" if len(unread) == 1 else f"{len(unread):,} messages, the first"
        yield {"code": "unread_message", "message": f"it never read {count}: {unread[0].text:.200}"}
    for _, text in left_out_of(replica, task_id):
        yield {"code": "left_out", "message": f"left out: {text}"}
    runs = runs_of(replica, task_id)
    if any(run.reported.is_overage for run in runs):
        yield OVERAGE
    kept = [run for run in runs if run.is_delivered or (run.result and is_ok(run.result))]
    if kept and (names := conflicting_fields(replica, task_id)):
        yield {
            "code": "conflicting_edits",
            "message": f"conflicting edits: its run may have read two versions of its "
            f"{' and '.join(names)}",
        }
    if kept and kept[-1].reported.no_verdict:
        yield {
            "code": "no_verdict",
            "message": "no verdict: the agent did not say that it was done",
        }
    if kept and was_cut_off(replica, task_id, kept[-1].claim.attempt):
        yield {"code": "run_limit", "message": "run limit: it did not run again after its subtasks"}
