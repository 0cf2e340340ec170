"""
An agent's own `mesh done` in a worktree, before its worker has committed the work.

The task must not be completed or reviewed without its commit, and must not be stuck if the worker
dies before making it. So such a `done` only stores the result and leaves the claim in place. The
worker's `done`, which names the commit, then finishes the task with that result.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.errors import UsageError
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.claim_views import Caller
from mesh.operations.context import Context
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.task_state import Step
from mesh.worknode.syntax.text import from_json, to_json

#: The register that names the claim whose commit is awaited, and the agent's result, if any.
_PENDING: Final = "_awaits_commit"
#: The limit on the result and the worker's notes together, so that they fit in one field.
RESULT_CHARACTERS_MAX: Final = 15_000


def expect_commit(task_id: WorknodeId, claim: Step, result: str | None = None) -> Write:
    """
    Return the write that defers a task's completion until its worker has made a git commit.

    The worker is the process that runs the coding agent and afterwards commits its changes. The
    write applies to the given *claim*. *result* is the text that the agent has reported so far, if
    any.
    """
    return SetRegister(
        task_id, NS_PLAIN, _PENDING, from_json({"claim": claim.hlc, "result": result})
    )


async def hold(context: Context, task_id: WorknodeId, result: str | None) -> bool:
    """
    Save an agent's *result* for later if its changes have yet to be committed to git.

    The worker process that runs the agent commits them after it exits. Returns True in that case;
    the task then stays claimed until the worker reports the commit.
    """
    claim = context.node.replica.store.task_state(task_id).holder
    if claim is None or not is_commit_expected(context, task_id):
        return False
    if result and len(result) > RESULT_CHARACTERS_MAX:
        raise UsageError(
            f"the result has {len(result):,} characters, and the limit in a worktree is "
            f"{RESULT_CHARACTERS_MAX:,}",
            hint="shorten it, and attach the rest with `mesh attach`",
        )
    await context.submit([expect_commit(task_id, claim, result or "")])
    context.warn("the worker commits and submits the work when this command exits with 0")
    return True


def is_commit_expected(context: Context, task_id: WorknodeId) -> bool:
    """Return whether the caller holds a task whose work a worker has yet to commit."""
    replica = context.node.replica
    claim = replica.store.task_state(task_id).holder
    if claim is None or not Caller.of(context).has_made(replica, claim):
        return False
    return _stored(context, task_id, claim) is not None


def held_result(context: Context, task_id: WorknodeId) -> str | None:
    """
    Return the result text that an agent reported before its changes were committed to git.

    The text is kept until the worker process that runs the agent has made the commit, and the task
    can be finished. Returns None if there is none.
    """
    replica = context.node.replica
    claim = Caller.of(context).last_claim(replica, replica.store.task_state(task_id))
    return (claim and _stored(context, task_id, claim)) or None


def has_result(context: Context, task_id: WorknodeId) -> bool:
    """Return whether the agent that holds the task has run `mesh done`, with or without a text."""
    claim = context.node.replica.store.task_state(task_id).holder
    stored = to_json(read_fields(context.node.replica, task_id).register(NS_PLAIN, _PENDING))
    match stored:
        case {"claim": hlc, "result": str()}:
            return claim is not None and hlc == claim.hlc
    return False


def notes_writes(
    context: Context, task_id: WorknodeId, claim: Step, notes: str | None
) -> list[Write]:
    """
    Return the write that appends *notes* to the result text that a coding agent reported.

    The notes come from the worker process that ran the agent and then committed its changes to git.
    Returns no write if the agent reported no result, or if it already ends with these notes.
    """
    result = _stored(context, task_id, claim)
    if not result or not notes or result.endswith(notes):
        return []
    text = f"{result[: RESULT_CHARACTERS_MAX - len(notes)]}\n\n{notes}"
    return [expect_commit(task_id, claim, text)]


def _stored(context: Context, task_id: WorknodeId, claim: Step) -> str | None:
    """
    Return the result text that the agent with *claim* reported ahead of its git commit.

    The worker process that runs the agent commits after the agent exits, and only then finishes the
    task. Returns an empty string if no text is saved yet, and None if no commit is expected.
    """
    stored = to_json(read_fields(context.node.replica, task_id).register(NS_PLAIN, _PENDING))
    if not isinstance(stored, dict) or stored.get("claim") != claim.hlc:
        return None
    return str(stored.get("result") or "")
