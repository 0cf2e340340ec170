"""The merge queue: approved commits, which a lander claims and then merges or rejects."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Final

import trio

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.errors import Conflict, MeshError
from mesh.core.waits import Wait
from mesh.core.writes import AddToSet, ReleaseTask, Write
from mesh.features.agents.claim_views import (
    Caller,
    WorkView,
    current_delivery,
    holder_name,
    work_view,
    writer_for,
)
from mesh.features.landing import changed_checks, corrections, presence, role, stops
from mesh.features.landing.delivered import DeliveredChange, delivered_change
from mesh.features.landing.failed_checks import failed_commit, failure_writes
from mesh.features.landing.pull_request_stacks import Lower, Stacks
from mesh.features.landing.pull_requests import is_empty, is_proposed, record_of
from mesh.features.landing.queue_index import Lane, QueueIndex, lane_of
from mesh.features.landing.receipts import receipt_write, receipts_of
from mesh.features.landing.records import (
    COMMITS,
    Landing,
    Target,
    commit_in,
    describe,
    expected_tests,
    is_same_repository,
    landing_key,
    require_commit,
    target_of,
    target_write,
)
from mesh.features.landing.repair import is_repair
from mesh.features.landing.revert_records import original_of
from mesh.features.landing.waits import lander_claim, wait_of
from mesh.features.runs.attempt_end import perform_all
from mesh.features.tasks.claiming.claims import require_claim_not_lost
from mesh.features.tasks.finishing.review import (
    claim_delivery,
    closing_checks,
    reject_delivery,
    release_delivery,
)
from mesh.features.tasks.outcomes.returns import is_free, return_write
from mesh.operations.args import (
    LandingAcceptArgs,
    LandingClaimArgs,
    LandingQueueArgs,
    LandingReceiptArgs,
    LandingRejectArgs,
    LandingReleaseArgs,
)
from mesh.operations.context import Context
from mesh.storage import spool
from mesh.worknode.decisions.stops import LANDING
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.review_claims import review_claims
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id

#: Deliveries in one answer.
QUEUE_MAX: Final = 1_000


class QueuedDelivery(WorknodeRef, DeliveredChange):
    """
    A delivery that waits to land.

    Attributes:
        key: Identifies its landing in the target's history. It is the same if two workers did the
            task concurrently.
        check: The check of its worker, if that is known.
        tests: As in `expected_tests`; `tests_reason` is from a reviewer who saw them fail.
        failed_commit: The first commit with which the task has failed the check.
        lander: Who has claimed it; `is_held` means that this is not the caller.
        is_repair: It is meant to make a failing target pass.
        receipts: The commits for which landers have written a receipt.
        below: The pull requests that its own is stacked on, from the bottom. `after` is then empty.
    """

    key: str
    commit: str | None
    by: str
    needs_check: bool
    check: str | None
    protect: list[str]
    tests: list[str]
    tests_reason: str | None
    failed_commit: str | None
    is_held: bool
    lander: str | None
    is_repair: bool
    is_revert: bool
    receipts: list[str]
    below: list[Lower]
    wait: Wait | None


async def list_(context: Context, args: LandingQueueArgs) -> list[QueuedDelivery]:
    """Cost: O(the answer, and the deliveries ahead of its last one that are not the caller's)."""
    replica = context.node.replica
    under = resolve(replica, args["under"]) if args["under"] else replica.store.root
    presence.note_poll(context, args, under)
    stacks = Stacks(context)
    stopped = await stops.with_receipts(context) if args["stopped"] else None
    found = []
    for task_id in islice(_in_order(stacks, args, under, stopped), QUEUE_MAX):
        found.append(listed := _queued(context, task_id))
        if args["pull_request"] and listed["after"]:
            listed["after"], listed["below"] = [], stacks.place(task_id)["lower"]
    return found


def _in_order(
    stacks: Stacks, args: LandingQueueArgs, under: WorknodeId, stopped: list[WorknodeId] | None
) -> Iterator[WorknodeId]:
    context = stacks.context
    node = stacks.context.node

    def is_callers(lane: Lane | None) -> bool:
        """Return whether the caller's kind of lander takes these: one that pushes, or a writer."""
        return (
            lane is not None
            and lane.branch in {args["branch"], args["instead_of"]}
            and (lane.via == role.VIA_MESH) == (args["via"] == role.VIA_MESH)
            and is_same_repository(lane.repository, args["repository"])
            and (
                not lane.is_settled
                if args["pull_request"]
                else not lane.is_marked or lane.branch == args["instead_of"]
            )
        )

    def is_listed(task_id: WorknodeId) -> bool:
        return (
            context.can_see(task_id)
            and under in lineage(node.replica.store, task_id)
            and (not args["pull_request"] or _is_for_writer(stacks, task_id, args["stacks"]))
        )

    if stopped is not None:
        yield from (t for t in stopped if is_callers(lane_of(node.replica, t)) and is_listed(t))
        return
    index = QueueIndex.of(node)
    claims = {t: c.hlc for t in index.claimed(is_callers) if (c := lander_claim(context, t))}
    # In the order of their claims, a later urgent task spoils no prediction.
    for task_id in sorted(claims, key=claims.__getitem__):
        if node.tasks.barrier(task_id, LANDING) is None and is_listed(task_id):
            yield task_id
    if not args["claimed"]:
        unclaimed = (task_id for task_id in index.ranked(is_callers) if task_id not in claims)
        yield from islice(filter(is_listed, unclaimed), min(args["limit"] or QUEUE_MAX, QUEUE_MAX))


def _is_for_writer(stacks: Stacks, task_id: WorknodeId, mode: str | None) -> bool:
    replica = stacks.context.node.replica
    delivery = current_delivery(replica, task_id)
    assert delivery is not None
    record = record_of(replica, task_id)
    is_stacked = record is not None and record["is_stacked"]
    if is_stacked and mode is None:
        return False
    if is_proposed(replica, task_id, delivery):
        # Its turn returns it, if what it is stacked on will not land.
        return is_stacked and bool(delivered_change(stacks.context, task_id, delivery)["stale"])
    if not delivered_change(stacks.context, task_id, delivery)["after"]:
        return True
    may_stack = is_stacked or (record is None and mode == "open")
    return may_stack and not is_empty(replica, task_id, delivery) and stacks.is_ready(task_id)


def _queued(context: Context, task_id: WorknodeId) -> QueuedDelivery:
    replica = context.node.replica
    target = target_of(replica, task_id)
    delivery = current_delivery(replica, task_id)
    assert target is not None and delivery is not None
    claim = lander_claim(context, task_id)
    return {
        **reference(replica, task_id),
        "key": landing_key(task_id, target),
        "commit": commit_in(delivery.document.get("commit")),
        "by": str(delivery.document.get("by")),
        "needs_check": target["checked"],
        "check": target["check"],
        "protect": target["protect"],
        "tests": expected_tests(replica, task_id, delivery.commit),
        "tests_reason": delivery.tests_reason,
        "failed_commit": failed_commit(replica, task_id),
        "is_held": claim is not None and not Caller.of(context).has_made(replica, claim),
        "lander": None if claim is None else holder_name(context, claim),
        **delivered_change(context, task_id, delivery),
        "is_repair": is_repair(replica, task_id, target["branch"]),
        "is_revert": original_of(replica, task_id) is not None,
        "receipts": [receipt["commit"] for receipt in receipts_of(replica, task_id)],
        "below": [],
        "wait": wait_of(context, task_id),
    }


async def claim(context: Context, args: LandingClaimArgs) -> WorkView:
    """
    Claim a task in order to merge its commit.

    Calling this again checks that the caller still has the claim and the commit is still approved.
    """
    task_id = resolve(context.node.replica, args["node"])
    _require_landing(context, task_id, args["commit"])
    if not corrections.may_be_pushed(context.node.replica, task_id):
        await _require_not_taken_back(context, task_id)
    await stops.require_not_stopped(context, task_id)
    await claim_delivery(context, task_id)
    require_claim_not_lost(context, task_id)
    return work_view(context, task_id)


async def receipt(context: Context, args: LandingReceiptArgs) -> WorkView:
    """Check as `claim` does that the delivery may still land, and record the receipt."""
    task_id = resolve(context.node.replica, args["node"])
    require_commit(args["commit"])
    async with context.node.one_entry():
        if args["upload"]:
            try:
                await perform_all(context, [("file_upload", dict(args["upload"]))])
            except MeshError as error:
                context.warn(f"the check's output could not be attached: {error.message}")
                if spool.may_pass(error):
                    save = partial(spool.save_upload, context.node.home.path, dict(args["upload"]))
                    with suppress(OSError):
                        await trio.to_thread.run_sync(save)
            await context.node.settled()
        _require_landing(context, task_id, args["delivered"])
        if not args["found"]:
            await _require_not_taken_back(context, task_id)
        await stops.require_not_stopped(context, task_id)
        await claim_delivery(context, task_id)
        require_claim_not_lost(context, task_id)
        await context.submit([receipt_write(context, task_id, args)])
        has_failed = dict(args["old_check"]).get("outcome") == "failed"
        await changed_checks.note_receipt(context, task_id, has_failed=has_failed)
        return work_view(context, task_id)


async def release(context: Context, args: LandingReleaseArgs) -> WorkView:
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    holder = replica.store.task_state(task_id).holder
    is_mine = holder is not None and Caller.of(context).has_made(replica, holder)
    if is_mine and current_delivery(replica, task_id) is not None:
        await release_delivery(context, task_id)
    elif is_mine and holder is not None:
        # Another machine may have returned the delivery that this claim was to land.
        record = replica.store.worknodes[task_id]
        state = replica.store.task_state(task_id)
        if holder.at in review_claims(record, state):
            await context.submit([ReleaseTask(task_id)])
    return work_view(context, task_id)


async def accept(context: Context, args: LandingAcceptArgs) -> WorkView:
    task_id = resolve(context.node.replica, args["node"])
    branch = args["branch"]
    landing: Landing = {
        "branch": branch,
        "commit": require_commit(args["commit"]),
        "merged": args["merged"] and require_commit(args["merged"]),
        "term": None,
    }
    delivery = stops.pushed_delivery(context, task_id, landing)
    if (target := target_of(context.node.replica, task_id)) is None:
        raise stops.not_landing(context, task_id)
    writes: list[Write] = []
    if landing["merged"]:
        writes.append(AddToSet(task_id, NS_PLAIN, COMMITS, describe(landing)))
    if target["branch"] != branch:
        writes.append(target_write(task_id, {**target, "branch": branch}))
    if target["via"] == role.VIA_MESH:
        landing["term"], write = role.term_and_merge_write(
            context, target["repository"] or "", branch
        )
        writes.append(write)
    await stops.record_landing(context, task_id, delivery.document, landing, *writes)
    return work_view(context, task_id)


async def reject(context: Context, args: LandingRejectArgs) -> WorkView:
    task_id = resolve(context.node.replica, args["node"])
    cause = args["cause"]
    reason = f"Not landed: {args['reason']}"
    delivery = current_delivery(context.node.replica, task_id)
    # A commit that cannot be published returns at once, also from review.
    if not (cause == "refused" and delivery and delivery.document.get("commit") == args["commit"]):
        _require_landing(context, task_id, args["commit"])
    failed = args["commit"] if args["failed_check"] else None
    noted = failure_writes(context.node.replica, task_id, failed)
    await return_delivery(context, task_id, cause, reason, args["files"], *noted)
    return work_view(context, task_id)


async def return_delivery(
    context: Context,
    task_id: WorknodeId,
    cause: str,
    reason: str,
    files: Sequence[str],
    *more: Write,
) -> None:
    """Return a task's delivery to an agent, in one entry with *more*."""
    delivery = await claim_delivery(context, task_id)
    write = return_write(
        context, task_id, delivery.attempt, cause=cause, reason=reason, files=list(files)
    )
    if is_free(context.node.replica, task_id, cause):
        await context.submit([write, *writer_for(context, task_id).withdrawn(), *more])
        if closing := list(closing_checks(context, task_id)):
            await context.submit(closing)
    else:
        await reject_delivery(context, task_id, reason, write, *more)


async def _require_not_taken_back(context: Context, task_id: WorknodeId) -> None:
    """Return a delivery that has missed a `mesh tell --now`, and raise Conflict."""
    if corrections.is_taken_back(context.node.replica, task_id):
        short = short_id(context.node.replica, task_id)
        await return_delivery(
            context, task_id, corrections.CORRECTED, corrections.RETURN_REASON, ()
        )
        raise Conflict(
            f"a person has taken back the delivery of {short}", hint=f"see: mesh show {short}"
        )


def _require_landing(context: Context, task_id: WorknodeId, commit: str | None = None) -> Target:
    """Raise Conflict unless the task waits to be merged and *commit*, if any, is its commit."""
    node = context.node
    short = short_id(node.replica, task_id)
    target = target_of(node.replica, task_id)
    delivery = current_delivery(node.replica, task_id)
    stage = node.tasks.stage(task_id, node.now().wall_ms)
    if stage is not Stage.LANDING or delivery is None or target is None:
        raise stops.not_landing(context, task_id)
    if commit is not None and delivery.document.get("commit") != commit:
        raise Conflict(
            f"{commit[:12]} is not the commit that was submitted for {short}",
            hint=f"see the submitted change: mesh diff {short}",
        )
    return target
