"""Progress: reporting it, and listing the agents that are at work."""

from __future__ import annotations

from typing import Literal, TypedDict

from capability.ids import NodeKey, WorknodeId, session_id
from capability.ops import NS_WORK
from mesh.core.inputs import LOCAL, SOFT
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.claim_views import (
    Caller,
    LeaseState,
    TaskRef,
    WorkView,
    claim_view,
    holder_name,
    task_ref,
    work_view,
)
from mesh.features.tasks.claiming.claims import (
    branch_writes,
    note_writes,
    require_claim_not_lost,
)
from mesh.operations.args import (
    AgentsArgs,
    ProgressArgs,
    ProgressManyArgs,
)
from mesh.operations.arguments import check
from mesh.operations.context import Context
from mesh.operations.specs import OPERATIONS
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import short_id
from mesh.worknode.resumption.parts import address_of
from mesh.worknode.syntax.text import Json

AgentState = Literal["working", "away", "silent"]


class AgentView(TypedDict):
    """An agent and one task that it has claimed."""

    agent: str | None
    name: str
    session: str | None
    node: str
    state: AgentState
    task: TaskRef
    region: str | None
    progress: Json
    since: str
    lease: LeaseState


async def progress(context: Context, args: ProgressArgs) -> WorkView:
    """Record a task's percent complete and a note; raise Conflict if the caller lost its claim."""
    task_id = resolve(context.node.replica, args["node"])
    require_claim_not_lost(context, task_id)
    _warn_if_unclaimed(context, task_id)
    address = address_of(context.node.replica.store, task_id)
    writes = [
        *_progress_writes(context, task_id, args["percent"]),
        *note_writes(context, address, args["note"]),
        *branch_writes(context, task_id, args["branch"]),
    ]
    holder = context.node.replica.store.task_state(task_id).holder
    # Peers accept gossiped progress only from the node that holds the task.
    is_own = (
        holder is not None and context.node.replica.author_of(holder.at) == context.node.node_key
    )
    await context.submit(writes, level=SOFT if is_own else LOCAL)
    return work_view(context, task_id)


async def progress_many(context: Context, args: ProgressManyArgs) -> list[str]:
    """Record the percent complete of the caller's tasks, and return those that are not its own."""
    replica = context.node.replica
    caller = Caller.of(context)
    lost = []
    writes: list[Write] = []
    for name, percent in args["percents"]:
        check(OPERATIONS["progress"].arguments, {"node": name, "percent": percent})
        task = resolve(replica, name)
        holder = replica.store.task_state(task).holder
        if holder is not None and caller.has_made(replica, holder):
            writes += _progress_writes(context, task, percent)
        else:
            lost.append(name)
    await context.submit(writes, level=SOFT)
    return lost


def _progress_writes(context: Context, task: WorknodeId, percent: int) -> list[Write]:
    # People read the address. The part's copy tells peers which claim stands behind the report.
    items = dict.fromkeys((task, address_of(context.node.replica.store, task)))
    return [SetRegister(item, NS_WORK, "progress", percent) for item in items]


def _warn_if_unclaimed(context: Context, task_id: WorknodeId) -> None:
    """Warn a caller who may have claimed the task under another session, such as a past shell's."""
    replica = context.node.replica
    state = replica.store.task_state(task_id)
    if not state.claims or (state.holder and Caller.of(context).has_made(replica, state.holder)):
        return
    now = "the last one has ended"
    if state.holder is not None:
        now = f"{holder_name(context, state.holder)} is working on it"
    context.warn(
        f"you have no claim on {short_id(replica, task_id)}: {now}. A claim ends with the shell "
        "that made it, unless MESH_SESSION is set"
    )


async def agents(context: Context, _: AgentsArgs) -> list[AgentView]:
    """List the agents that currently have claimed tasks, one row per task."""
    backlog = context.node.tasks
    nobody = Caller(NodeKey(b""), session_id(""))
    views: list[AgentView] = []
    for task in backlog.claimed():
        held = claim_view(context, task, nobody)
        assert held is not None, "it is claimed"
        author = NodeKey(bytes.fromhex(held["node_id"]))
        beat = context.node.beats.last_beat(author)
        state: AgentState = "away" if held["away"] else "working"
        view = context.view(task)
        views.append(
            {
                "agent": held["agent"],
                "name": held["name"],
                "session": held["session"],
                "node": context.labels()(author) or held["node_id"][:8],
                "state": "silent" if held["lease"] == "silent" else state,
                "task": task_ref(view),
                "region": beat.region if beat is not None else None,
                "progress": view["fields"].get("progress"),
                "since": held["since"],
                "lease": held["lease"],
            }
        )
    return views
