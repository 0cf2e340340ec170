"""Event type names, in a module of their own because every command imports them at start-up."""

from typing import Final

EVENT_TYPES: Final = (
    "node.created",
    "node.updated",
    "node.moved",
    "node.archived",
    "task.claimed",
    "task.released",
    "task.completed",
    "task.failed",
    # These are derived from the first two on delivery; see `mesh.features.events.watch`.
    "task.created",
    "task.progress",
    "task.blocked",
    "agent.connected",
    "agent.disconnected",
    "decision.made",
    "security.violation",
)
