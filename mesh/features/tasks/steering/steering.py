"""The operations by which a worker learns of corrections, and records that its agent has them."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from capability.permissions import WRITE
from mesh.core.errors import Conflict, Precondition
from mesh.core.writes import Append, Write
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.claim_views import Caller
from mesh.features.policy.edits import TEXTS
from mesh.features.tasks.outcomes.early_result import expect_commit, has_result
from mesh.features.tasks.steering.instructions import (
    SEEN,
    Correction,
    Version,
    corrections_of,
    unseen_by,
    version_of,
)
from mesh.features.tasks.steering.trust import Trust
from mesh.operations.args import WorkerInstructionsArgs, WorkerSeenArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import from_json


class NewCorrection(TypedDict):
    """A correction for a prompt. An edit has no `text`, but the names of its `fields`."""

    key: str
    kind: str
    by: str
    text: str
    fields: list[str]
    is_now: bool
    is_inherited: bool


class Instructions(TypedDict):
    """
    A task's instructions, as far as the worker trusts their authors.

    Attributes:
        fields: The present text of the fields that a prompt quotes.
        left_out: The keys of the untrusted corrections.
    """

    corrections: list[NewCorrection]
    fields: dict[str, str]
    left_out: list[str]
    is_exclusive: bool


async def instructions(context: Context, args: WorkerInstructionsArgs) -> Instructions:
    replica = context.node.replica
    label = context.labels()
    task = resolve(replica, args["node"])
    names = args["trust"]
    doubted = Trust.of(context, names).doubted(task) if names else []
    fields = [name for name in TEXTS if all(text.what != name for text in doubted)]
    trusts = Trust.signers(context, names)
    comments = {(t.hlc, t.signer) for t in doubted}

    def is_trusted(one: Correction) -> bool:
        if one.kind == "edit":
            return set(fields).issuperset(one.fields)
        return one[:2] not in comments if one.kind == "comment" else trusts(one.signer)

    corrections = corrections_of(replica, task)
    reader = read_fields(replica, task)
    return {
        "corrections": [
            {
                "key": one.key,
                "kind": one.kind,
                "by": one.by or label(one.signer),
                "text": one.text,
                "fields": list(one.fields),
                "is_now": one.is_now,
                "is_inherited": one.is_inherited,
            }
            for one in filter(is_trusted, corrections)
        ],
        "fields": {name: str(reader.register(NS_PLAIN, name) or "") for name in fields},
        "left_out": [one.key for one in corrections if not is_trusted(one)],
        "is_exclusive": task in replica.store.worknodes
        and replica.store.worknodes[task].is_exclusive,
    }


async def seen(context: Context, args: WorkerSeenArgs) -> None:
    """Record which corrections a run of this node has been given. A repetition writes nothing."""
    replica = context.node.replica
    attempt = args["attempt"]
    task = resolve(replica, args["node"])
    claim = replica.store.task_state(task).claims.get((replica.author, attempt))
    if claim is None:
        short = short_id(replica, task)
        raise Conflict(
            f"attempt {attempt} at task {short} is not this node's", hint=f"see: mesh show {short}"
        )
    recorded = version_of(replica, task, claim)
    known = recorded or Version()
    keys = {one.key for one in corrections_of(replica, task)}
    news = {
        "seen": sorted(keys.intersection(args["seen"]) - known.seen),
        "left_out": sorted(keys.intersection(args["left_out"]) - known.left_out),
        "commit": args["commit"] != known.commit and args["commit"],
    }
    is_new = recorded is None or any(news.values()) or args["turns_left"] != known.turns_left
    if is_new and permission_filter(context, WRITE)(task):
        record = {"attempt": attempt, "turns_left": args["turns_left"], **news}
        value = from_json({name: value for name, value in record.items() if value})
        writes: list[Write] = [Append(task, NS_WORK, SEEN, value)]
        if news["seen"] and args["turns_left"] < known.turns_left and not args["commit"]:
            # A result from an earlier turn follows the old instructions, so discard it.
            writes += [expect_commit(task, claim)] if has_result(context, task) else []
        await context.submit(writes)


def require_up_to_date(context: Context, task: WorknodeId) -> None:
    """Refuse an agent's own `mesh done` while its worker has a correction to give it."""
    replica = context.node.replica
    claim = replica.store.task_state(task).holder
    version = claim and version_of(replica, task, claim)
    if not (claim and version and version.turns_left):
        return
    is_behind = any(one.key not in version.left_out for one in unseen_by(replica, task, claim))
    if is_behind and Caller.of(context).has_made(replica, claim):
        raise Precondition(
            f"a person has corrected task {short_id(replica, task)} since this turn began",
            hint="end your turn with its final message; the correction then follows",
        )
