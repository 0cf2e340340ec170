"""
Derived event types: narrower names for some `node.created` and `node.updated` events.

A subscriber receives one only if it asks for it by type, so an unfiltered stream shows each change
once. A status is read when the event is delivered, so a subscriber that resumes late misses a state
that has since ended.
"""

from __future__ import annotations

from capability.ops import NS_SELF
from mesh.core.events import Event
from mesh.worknode.reading import Readable, read_fields
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.store import STATUS
from mesh.worknode.view import kind_of


def derived_type(replica: Readable, event: Event) -> str | None:
    """
    Return a more specific type for a generic create or update event, or None.

    For example, a `node.created` event for a task gives `task.created`.
    """
    kind, fields = kind_of(replica.store, event.node), read_fields(replica, event.node)
    if event.type == "node.created":
        about = fields.register(NS_SELF, "about") if kind == "alert" else None
        if isinstance(about, str) and about.startswith("plan "):
            return "security.violation"
        if kind in CLAIMABLE:
            return "task.created"
        return {"agent": "agent.connected", "decision": "decision.made"}.get(kind)
    changed = event.data if event.type == "node.updated" and isinstance(event.data, tuple) else ()
    status = fields.register(*STATUS)
    if kind == "agent" and "status" in changed:
        return "agent.disconnected" if status == "disconnected" else "agent.connected"
    if kind in CLAIMABLE and "status" in changed and status == "blocked":
        return "task.blocked"
    return "task.progress" if kind in CLAIMABLE and "progress" in changed else None
