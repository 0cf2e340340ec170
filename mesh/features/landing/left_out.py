"""What people gave a task, in git or on a forge, that its landed work does not have."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT, NS_WORK
from mesh.core.writes import Append
from mesh.features.agents.usage import runs_of
from mesh.features.policy.authorship import reviewer_writes
from mesh.operations.args import LandingLeftOutArgs, LandingPushArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.reading import log
from mesh.worknode.syntax.text import Json, from_json, to_json

#: In a comment, the commit or review that it is about. As a comment, it reaches the next agent.
_KEY: Final = "left_out"
_DIVERGES: Final = "diverges"
#: A log of the commits that workers have pushed to the task's branches.
_PUSHED: Final = "_pushed"


async def record_push(context: Context, args: LandingPushArgs) -> None:
    """Record that a commit is an agent's, which nothing in git tells."""
    replica = context.node.replica
    task = resolve(replica, args["node"])
    if args["commit"] not in _agents_commits(replica, task):
        await context.submit([Append(task, NS_WORK, _PUSHED, args["commit"])])


async def record(context: Context, args: LandingLeftOutArgs) -> bool:
    """Return whether this is news."""
    replica = context.node.replica
    task = resolve(replica, args["node"])
    noted = [note[_KEY] for _, note in _notes(replica, task)]
    if args["key"] in noted or args["key"] in _agents_commits(replica, task):
        return False
    stored = {_KEY: args["key"], _DIVERGES: args["diverges"], "text": args["text"]}
    comment = Append(task, NS_COMMENT, "comments", from_json(stored))
    await context.submit([comment, *reviewer_writes(task, args["reviewers"])])
    return True


def left_out_of(replica: Replica, task: WorknodeId) -> list[tuple[int, str]]:
    """Return the time and first line of each note since the task's latest delivery."""
    notes = list(_notes(replica, task))
    if not notes or (latest := history_of(replica.store, task).latest) is None:
        return []
    # A commit may turn out to be an agent's from across a partition.
    own = _agents_commits(replica, task)
    # Runs of 0.5.0 or earlier have recorded no pushes, so a diverging commit may be from any of
    # them.
    known = {latest.fact.author, *(signer for _, signer, _ in log(replica, task, NS_WORK, _PUSHED))}
    has_rival = any(
        not run.is_delivered and replica.author_of(run.claim.at) not in known
        for run in runs_of(replica, task)
    )
    news = {
        str(it[_KEY]): (hlc, str(it.get("text")).partition("\n")[0])
        for hlc, it in notes
        if hlc > latest.hlc and it[_KEY] not in own and not (has_rival and it.get(_DIVERGES))
    }
    return list(news.values())


def _agents_commits(replica: Replica, task: WorknodeId) -> list[object]:
    pushed = (commit for _, _, commit in log(replica, task, NS_WORK, _PUSHED))
    deliveries = history_of(replica.store, task).deliveries.values()
    return [*pushed, *(delivery.commit for delivery in deliveries)]


def _notes(replica: Replica, task: WorknodeId) -> Iterator[tuple[int, Json]]:
    for hlc, _, value in log(replica, task, NS_COMMENT, "comments"):
        if isinstance(comment := to_json(value), dict) and _KEY in comment:
            yield hlc, comment
