"""
Receipts: what a lander checked before it pushed.

A lander appends one to the task before each push. Only the receipt of the commit that landed
counts, and only if its author had claimed the task to land it. "Checked" is derived from nothing
else.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final, TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_WORK
from crdt.hlc import milliseconds
from mesh.core.checks import OldCheck, OldTests
from mesh.core.writes import Append, Write
from mesh.features.agents.claim_views import current_delivery
from mesh.features.landing.records import (
    FORGE_TREE,
    commit_in,
    landing_of,
    text_in,
    texts_in,
)
from mesh.features.memory.handlers import caller_name
from mesh.operations.args import LandingReceiptArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.reading import log
from mesh.worknode.syntax.text import Json, from_json, iso, to_json

_LOG: Final = "_receipts"
#: Flagged files in one receipt, so that it fits in a field.
FILES_MAX: Final = 20


class Approval(TypedDict):
    """A verdict that let a delivery land: `attested`, `reviewed` or `override`."""

    kind: str
    by: str


class Receipt(TypedDict):
    """
    A lander's signed statement on one commit of the target.

    Attributes:
        delivered: The task's commit.
        tree: The tree of `commit`, on which `command` ran.
        project_check: The project file's check, if the lander knew it.
        outcome: `passed`, `failed` or, without a command, `unchecked`.
        found: The work was on the target already, so the check ran after the push.
        flaky: The check failed once on this tree before it passed.
        check_files: The files that define the check and that the task changed.
        old_tests: None if the task left existing tests alone, or its lander did not look.
        old_check: The same for the files that define the check.
        skip_files: The files in which the task added a skip after it had failed the check.
    """

    commit: str
    delivered: str | None
    tree: str | None
    command: str | None
    project_check: str | None
    outcome: str
    found: bool
    flaky: bool
    check_files: list[str]
    old_tests: OldTests | None
    old_check: OldCheck | None
    skip_files: list[str]
    approvals: list[Approval]
    by: str
    node_id: str
    at: str


class LandingStatus(StrEnum):
    """What is known of how a task's work reached the target."""

    CHECKED = "checked"
    UNCHECKED = "unchecked"
    NO_CHANGES = "no_changes"
    #: It was pushed by something other than a lander; the receipt has the later check's outcome.
    FOUND = "found"
    #: A release that wrote no receipts landed it.
    NO_RECEIPT = "no_receipt"
    #: Its pull request was merged, as a tree that has not passed a lander's check.
    MERGED = "merged"


def receipt_write(context: Context, task_id: WorknodeId, args: LandingReceiptArgs) -> Write:
    delivery = current_delivery(context.node.replica, task_id)
    assert delivery is not None, "it is in the stage `landing`"
    receipt = {
        "commit": args["commit"],
        "delivered": delivery.commit,
        "attempt": delivery.attempt,
        "tree": args["tree"],
        "command": args["command"],
        "project_check": args["project_check"],
        "outcome": args["outcome"],
        "found": args["found"],
        "flaky": args["flaky"],
        "check_files": [name[-200:] for name in args["check_files"][:FILES_MAX]],
        "old_tests": _old_tests(dict(args["old_tests"])),
        "old_check": _old_check(dict(args["old_check"])),
        "skip_files": [name[-200:] for name in args["skip_files"][:FILES_MAX]],
        "approvals": {kind: it.by for kind, it in delivery.approvals.items()},
        "by": caller_name(context),
    }
    return Append(task_id, NS_WORK, _LOG, from_json({k: v for k, v in receipt.items() if v}))


def _old_tests(stored: Json) -> OldTests | None:
    if not isinstance(stored, dict) or (outcome := text_in(stored.get("outcome"))) is None:
        return None
    files, removed = (texts_in(stored.get(key))[:FILES_MAX] for key in ("files", "removed"))
    return OldTests(
        outcome=outcome, files=files, removed=removed, reason=text_in(stored.get("reason"))
    )


def _old_check(stored: Json) -> OldCheck | None:
    if not isinstance(stored, dict) or (outcome := text_in(stored.get("outcome"))) is None:
        return None
    probe = text_in(stored.get("probe"))
    reason = text_in(stored.get("reason"))
    files = texts_in(stored.get("files"))[:FILES_MAX]
    return OldCheck(outcome=outcome, files=files, probe=probe, reason=reason)


def receipts_of(replica: Replica, task_id: WorknodeId) -> list[Receipt]:
    """Return the receipts that landers wrote on a task, oldest first, also of failed pushes."""
    claims = replica.store.task_state(task_id).claims
    receipts: list[Receipt] = []
    for hlc, author, value in log(replica, task_id, NS_WORK, _LOG):
        stored = to_json(value)
        if not isinstance(stored, dict) or type(delivered := stored.get("attempt")) is not int:
            continue
        was_lander = any(
            key == author and attempt > delivered and claim.hlc <= hlc
            for (key, attempt), claim in claims.items()
        )
        if not was_lander or (commit := commit_in(stored.get("commit"))) is None:
            continue
        approvals = stored.get("approvals")
        receipts.append(
            {
                "commit": commit,
                "delivered": commit_in(stored.get("delivered")),
                "tree": commit_in(stored.get("tree")),
                "command": text_in(stored.get("command")),
                "project_check": text_in(stored.get("project_check")),
                "outcome": text_in(stored.get("outcome")) or "unchecked",
                "found": stored.get("found") is True,
                "flaky": stored.get("flaky") is True,
                "check_files": texts_in(stored.get("check_files")),
                "old_tests": _old_tests(stored.get("old_tests")),
                "old_check": _old_check(stored.get("old_check")),
                "skip_files": texts_in(stored.get("skip_files")),
                "approvals": [
                    {"kind": kind, "by": str(by)}
                    for kind, by in (approvals.items() if isinstance(approvals, dict) else ())
                ],
                "by": text_in(stored.get("by")) or "its lander",
                "node_id": author.hex(),
                "at": iso(milliseconds(hlc)),
            }
        )
    return receipts


def receipt_of(replica: Replica, task_id: WorknodeId) -> Receipt | None:
    """Return the receipt of the commit with which a task landed."""
    landing = landing_of(replica, task_id)
    if landing is None:
        return None
    receipts = receipts_of(replica, task_id)
    tree = _forge_tree(replica, task_id)
    if tree is not None:
        # A forge makes a commit of its own, so only its tree can have been checked.
        return next((r for r in reversed(receipts) if r["tree"] == tree), None)
    matching = (r for r in receipts if r["commit"] == landing["commit"])
    # During a partition, one lander may find what another has checked and pushed.
    return min(matching, key=lambda receipt: receipt["found"], default=None)


def _forge_tree(replica: Replica, task_id: WorknodeId) -> str | None:
    return text_in(history_of(replica.store, task_id).landing.get(FORGE_TREE))


def landing_status(replica: Replica, task_id: WorknodeId) -> LandingStatus | None:
    """Return how a task landed; None if it has not."""
    landing = landing_of(replica, task_id)
    if landing is None:
        return None
    if landing["merged"] is None:
        return LandingStatus.NO_CHANGES
    receipt = receipt_of(replica, task_id)
    is_passed = receipt is not None and receipt["outcome"] == "passed"
    if not is_passed and _forge_tree(replica, task_id) is not None:
        return LandingStatus.MERGED
    if receipt is None:
        return LandingStatus.NO_RECEIPT
    if receipt["found"]:
        return LandingStatus.FOUND
    return LandingStatus.CHECKED if is_passed else LandingStatus.UNCHECKED
