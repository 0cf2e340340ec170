"""Permission checks that tell what the caller may do before it attempts a write."""

from __future__ import annotations

from collections.abc import Callable

from capability.bodies import CAVEAT_FIELDS, CAVEAT_OPS
from capability.ids import WorknodeId, session_id
from mesh.core import sessions
from mesh.operations.context import Context

#: Programs whose sessions are agents, when a session is named after its process.
_AGENT_PROGRAMS = ("worker-", "claude", "codex", "cursor", "gemini", "opencode")


def permission_filter(context: Context, perms: int) -> Callable[[WorknodeId], bool]:
    """Return a test of whether one of the caller's grants gives all of *perms* on a Worknode."""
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
    """Return whether the caller has *perms* on any part of the tree."""
    standing = context.node.replica.writer.session_grants
    grants = standing.candidates(session_id(context.session), context.node.now())
    return any(not perms & ~grant.perms for grant in grants)


def is_restricted_to_fields(context: Context) -> bool:
    """Return whether a grant of the caller allows only certain fields or operations."""
    standing = context.node.replica.writer.session_grants
    grants = standing.candidates(session_id(context.session), context.node.now())
    return any(key in {CAVEAT_FIELDS, CAVEAT_OPS} for grant in grants for key, _ in grant.caveats)


def is_agent(context: Context) -> bool:
    """
    Return whether the caller is recognisably a worker, a coding agent or a program with a token.

    This prevents mistakes, not deception: a process can give itself any session name.
    """
    if context.token is not None or context.outer_operation == "mcp":
        return not context.is_person
    name = context.session.removeprefix(sessions.DETECTED_PREFIX)
    return sessions.is_detected(context.session) and (
        "=" in name or (":" in name and name.startswith(_AGENT_PROGRAMS))
    )
