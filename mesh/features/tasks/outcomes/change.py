"""The change that `done` checks against plans and delivers: recorded by a worker, or measured."""

from __future__ import annotations

from fnmatch import fnmatchcase
from itertools import pairwise
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, OP_RELEASE, OP_RESULT
from crdt.classes import frozen
from crdt.hlc import milliseconds
from mesh.features.agents.assignment import names_of
from mesh.features.agents.claim_views import Caller
from mesh.features.policy import commits
from mesh.features.policy.plans import plans_over
from mesh.features.tasks.outcomes import early_result
from mesh.operations.args import DoneArgs
from mesh.operations.context import Context
from mesh.worknode.lifecycle.delivery import reopened_hlc
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import Json, to_json

#: The register in which a worker records the latest commit of a task, with its bases.
CHANGE: Final = "_change"
#: Claims on one task whose commits are measured. A guess: more than any limit of retries.
_CLAIMS_MAX: Final = 32


@frozen
class Submitted:
    """
    What a caller of `done` has changed.

    Attributes:
        bases: Empty unless a worker has recorded them.
        names: The caller's names to which a plan refers, for the lander's check of that plan.
    """

    commit: str | None
    files: list[str]
    bases: list[str]
    names: list[str]


async def submitted(context: Context, task_id: WorknodeId, args: DoneArgs) -> Submitted:
    """Return the change that *args* name, or else measure it in the caller's folder."""
    commit = args["commit"]
    files = list(args["files"])
    folder = args["folder"]
    recorded = _mapping(context, task_id, CHANGE)
    bases = []
    if commit is not None and recorded.get("commit") == commit:
        bases = _texts(recorded.get("bases") or [recorded.get("base")])
        if folder and not files:
            # The changed files may be too many for a request, so ask git for them.
            files = await commits.changed_files(folder, str(recorded.get("base")), commit)
    elif folder and not files:
        branch = read_fields(context.node.replica, task_id).register(NS_PLAIN, "branch")
        name = branch if isinstance(branch, str) else None
        spans = _spans(context, task_id)
        if commit is None and early_result.is_commit_expected(context, task_id):
            # The worker has merged other tasks' work here, and will measure the whole change.
            tip, files = await commits.measure(folder, name, spans[-1:], (), with_merged=False)
        else:
            tip, files = await commits.measure(
                folder, name, spans, _rejected_files(context, task_id)
            )
        commit = commit or tip
    scopes = [scope for plan in plans_over(context.node.replica, task_id) for scope in plan.agents]
    names = names_of(context, Caller.of(context)) if scopes else ()
    named = [name for name in names if any(fnmatchcase(name, scope.name) for scope in scopes)]
    return Submitted(commit, files, bases, sorted(named))


def _spans(context: Context, task_id: WorknodeId) -> list[commits.Span]:
    """
    Return the periods in which this node's agents held the task.

    Without such a claim, return the whole period since the task was created or last reopened.
    """
    replica = context.node.replica
    caller = Caller.of(context)
    state = replica.store.task_state(task_id)
    creation = replica.store.creation(task_id)
    assert creation is not None, "it was looked up"
    since = max(creation[1].hlc, reopened_hlc(state))
    claims = (claim for (author, _), claim in state.claims.items() if author == caller.author)
    starts = sorted(claim.hlc for claim in claims if claim.hlc > since)[-_CLAIMS_MAX:] or [since]
    steps = replica.store.worknodes[task_id].steps
    ends = [step.hlc for step in steps if step.code in {OP_RELEASE, OP_RESULT}]
    spans = [
        commits.Span(_second(start), _second(min([*(end for end in ends if end >= start), next_])))
        for start, next_ in pairwise(starts)
    ]
    return [*spans, commits.Span(_second(starts[-1]), None)]


def _second(hlc: int) -> int:
    return milliseconds(hlc) // 1_000


def _rejected_files(context: Context, task_id: WorknodeId) -> list[str]:
    """Return the files of the last delivery, unless the task was completed with it."""
    history = history_of(context.node.replica.store, task_id)
    last = history.latest
    return (
        _texts(last.document.get("files")) if last and history.is_of_this_round(last.fact) else []
    )


def _mapping(context: Context, task_id: WorknodeId, name: str) -> dict[str, Json]:
    value = to_json(read_fields(context.node.replica, task_id).register(NS_PLAIN, name))
    return value if isinstance(value, dict) else {}


def _texts(value: Json) -> list[str]:
    return [item for item in value if isinstance(item, str)] if isinstance(value, list) else []
