"""What people gave a task, in git or on a forge, that its landed work does not have."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT
from mesh.core.writes import Append
from mesh.features.agents.usage import runs_of
from mesh.features.policy.authorship import reviewer_writes
from mesh.operations.args import LandingLeftOutArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.reading import log
from mesh.worknode.resolve import resolve
from mesh.worknode.text import Json, from_json, to_json

#: In a comment, the commit or review that it is about. As a comment, it reaches the next agent.
_KEY: Final = "left_out"
_DIVERGES: Final = "diverges"


async def record(context: Context, args: LandingLeftOutArgs) -> bool:
    """Return whether this is news."""
    replica = context.node.replica
    task = resolve(replica, args["node"])
    if args["key"] in (*_delivered(replica, task), *(it[_KEY] for _, it in _notes(replica, task))):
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
    # A commit may turn out to be an agent's from across a partition, which nothing in git tells.
    own = _delivered(replica, task)
    has_rival = any(
        not run.is_delivered and replica.author_of(run.claim.at) != latest.fact.author
        for run in runs_of(replica, task)
    )
    news = {
        str(it[_KEY]): (hlc, str(it.get("text")).partition("\n")[0])
        for hlc, it in notes
        if hlc > latest.hlc and it[_KEY] not in own and not (has_rival and it.get(_DIVERGES))
    }
    return list(news.values())


def _delivered(replica: Replica, task: WorknodeId) -> list[object]:
    return [delivery.commit for delivery in history_of(replica.store, task).deliveries.values()]


def _notes(replica: Replica, task: WorknodeId) -> Iterator[tuple[int, Json]]:
    for hlc, _, value in log(replica, task, NS_COMMENT, "comments"):
        if isinstance(comment := to_json(value), dict) and _KEY in comment:
            yield hlc, comment
