"""Permission checks that tell what the caller may do before it attempts a write."""

from __future__ import annotations

from collections.abc import Callable

from capability.bodies import CAVEAT_FIELDS, CAVEAT_OPS
from capability.ids import WorknodeId, session_id
from mesh.core import sessions
from mesh.operations.context import Context

#: Programs whose sessions are agents, when a session is named after its process.
AGENT_PROGRAMS = ("worker-", "claude", "codex", "cursor", "gemini", "opencode")


def permission_filter(context: Context, perms: int) -> Callable[[WorknodeId], bool]:
    """Return a predicate for whether the caller has all the permissions *perms* on an item."""
    replica = context.node.replica
    grants = replica.writer.session_grants.candidates(
        session_id(context.session), context.node.now()
    )
    scopes = frozenset(
        scope for grant in grants if not perms & ~grant.perms for scope in grant.scopes
    )
    if replica.store.root in scopes:
        return lambda _: True
    births = replica.store.authorization_origins()
    return lambda worknode_id: bool(scopes) and births.missing_ancestor(worknode_id, scopes)[0]


def has_anywhere(context: Context, perms: int) -> bool:
    """Return whether the caller has all the permissions *perms* on at least one subtree."""
    session_grants = context.node.replica.writer.session_grants
    grants = session_grants.candidates(session_id(context.session), context.node.now())
    return any(not perms & ~grant.perms for grant in grants)


def is_restricted_to_fields(context: Context) -> bool:
    """Return whether any of the caller's grants is limited to certain fields or kinds of write."""
    session_grants = context.node.replica.writer.session_grants
    grants = session_grants.candidates(session_id(context.session), context.node.now())
    return any(key in {CAVEAT_FIELDS, CAVEAT_OPS} for grant in grants for key, _ in grant.caveats)


def is_agent(context: Context) -> bool:
    """
    Return whether the caller appears to be an automated agent rather than a person.

    It recognizes task workers, coding agents and programs that use an API token. This prevents
    mistakes, not deception: a process can choose the name by which it is judged.
    """
    if context.token is not None or context.outer_operation == "mcp":
        return not context.is_person
    name = context.session.removeprefix(sessions.DETECTED_PREFIX)
    return sessions.is_detected(context.session) and (
        "=" in name or (":" in name and name.startswith(AGENT_PROGRAMS))
    )
