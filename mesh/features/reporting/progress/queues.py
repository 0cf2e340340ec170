"""The merge queues for people: the order, what is being checked where, and each target's state."""

from __future__ import annotations

from typing import Final, TypedDict

from capability.ids import WorknodeId
from mesh.core.waits import Wait
from mesh.features.index.subtrees import inside
from mesh.features.landing import queue
from mesh.features.landing.pull_requests import PullRequestView, pull_request_of
from mesh.features.landing.records import Target, target_of
from mesh.features.landing.repair import is_repair
from mesh.features.landing.role import VIA_MESH
from mesh.features.landing.target_state import Finding, Repair, target_state, target_states
from mesh.features.reporting.causes import target_problems
from mesh.features.reporting.waiting.waits import Waits
from mesh.operations.args import LandingQueueArgs
from mesh.operations.arguments import defaults
from mesh.operations.context import Context
from mesh.operations.specs import OPERATIONS
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.syntax.text import id_text

#: Deliveries that are listed for one target; all are counted.
LISTED_MAX: Final = 200
#: A repository, a branch, and whether commits travel through the mesh.
_Key = tuple[str, str, bool]


class QueueItem(WorknodeRef):
    """
    A delivery in a queue, which waits for the open tasks in `after`.

    With the code `checking`, its wait says who has it and since when.
    """

    after: list[str]
    is_repair: bool
    wait: Wait | None
    pull_request: PullRequestView | None


class Queue(TypedDict):
    """The deliveries for one target, in the order in which landers take them."""

    repository: str | None
    branch: str
    failing: Finding | None
    repair: Repair | None
    problems: list[Wait]
    count: int
    tasks: list[QueueItem]


async def queues(context: Context, root: WorknodeId) -> list[Queue]:
    """Return the queue of each target that has deliveries below *root*, or a problem."""
    node = context.node
    await refresh_backlog(node, TimeSlices(node))
    is_inside = inside(node.replica.store, root)
    waiting = dict[_Key, list[WorknodeId]]()
    for task in filter(is_inside, node.tasks.parked(Stage.LANDING)):
        if (target := target_of(node.replica, task)) is not None:
            waiting.setdefault(_key(target), []).append(task)
    for state in target_states(context):
        name = state["repository"], state["branch"]
        if (state["failing"] or state["paused"]) and not any(key[:2] == name for key in waiting):
            waiting[*name, False] = []
    return [await _queue(context, key, tasks) for key, tasks in sorted(waiting.items())]


def _key(target: Target) -> _Key:
    return target["repository"] or "", target["branch"], target["via"] == VIA_MESH


async def _queue(context: Context, key: _Key, tasks: list[WorknodeId]) -> Queue:
    replica = context.node.replica
    waits = Waits(context)
    slices = TimeSlices(context.node)
    repository, branch, is_mesh = key
    args: LandingQueueArgs = defaults(OPERATIONS["landing_queue"].arguments)
    args.update({"branch": branch, "repository": repository or None})
    args["via"] = VIA_MESH if is_mesh else None
    places = {item["id"]: place for place, item in enumerate(await queue.list_(context, args))}
    # What landers are not offered, such as a paused task, comes last.
    tasks.sort(key=lambda task: places.get(id_text(task), len(places)))
    items: list[QueueItem] = []
    for task in tasks[:LISTED_MAX]:
        found = waits.of(task)
        repairs = is_repair(replica, task, branch)
        wait = None if found is None else found.wait
        named = reference(replica, task)
        pull = pull_request_of(replica, task)
        after = list(map(id_text, context.node.tasks.links.prerequisites(task)))
        items.append(
            {**named, "after": after, "is_repair": repairs, "wait": wait, "pull_request": pull}
        )
        await slices.next()
    state = target_state(context, repository, branch)
    return {
        "repository": repository or None,
        "branch": branch,
        "failing": state["failing"],
        "repair": state["repair"],
        "problems": [found.wait for found in target_problems(state)],
        "count": len(tasks),
        "tasks": items,
    }
