"""The live fields of an agent, derived from claims and heartbeats so that they cost no writes."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.features.agents.claim_views import is_unresponsive
from mesh.features.agents.registry import agent_of, process_of
from mesh.observe.processes import is_running
from mesh.operations.context import Context
from mesh.worknode.items.view import WorknodeView, kind_of
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.syntax.text import Json, id_text
from mesh.worknode.system.node_profile import machine_of


def with_live_fields(context: Context, agent: WorknodeId, view: WorknodeView) -> WorknodeView:
    """
    Add an agent's current status, task and project to the displayed view of its record.

    These are derived from task claims and heartbeats rather than stored.
    """
    node = context.node
    replica = context.node.replica
    if (author := machine_of(replica.store, agent)) is None:
        return view
    claimed = [
        task
        for task, claim in node.tasks.claims_of(author).items()
        if agent_of(replica, author, claim.session) == agent
    ]
    process = process_of(replica, agent) if author == node.node_key else None
    is_gone = is_unresponsive(context, author) or (process is not None and not is_running(process))
    status = "disconnected" if is_gone else "active" if claimed else view["status"] or "idle"
    live: dict[str, Json] = {"status": status, "session_start": view["created"]["at"]}
    if claimed:
        live["current_task"] = id_text(claimed[0])
        for ancestor in reversed(list(ancestors_of(replica.store, claimed[0]))):
            if kind_of(replica.store, ancestor) == "project":
                live["current_project"] = id_text(ancestor)
    return {**view, "status": status, "fields": dict(sorted((view["fields"] | live).items()))}
