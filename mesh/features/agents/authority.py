"""Permission checks that tell what the caller may do before it attempts a write."""

from __future__ import annotations

from collections.abc import Callable

from capability.bodies import CAVEAT_FIELDS, CAVEAT_OPS
from capability.ids import NodeKey, WorknodeId, session_id
from capability.permissions import CLAIM
from mesh.core import sessions
from mesh.core.errors import Denied, Precondition
from mesh.operations.context import Context
from mesh.replica.rights import may_read
from mesh.replica.write.borders import strayed
from mesh.replica.write.grants import revoked_by
from mesh.replica.write.session_grants import REVOKED_HINT
from mesh.worknode.lookup.names import path_of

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
    entry_store = replica.entry_store
    if perms & CLAIM and entry_store.ledger.links.has_restricted and (gone := strayed(entry_store)):
        # This node cannot see the pauses, gates and limits of their new place.
        return lambda it: (
            births.missing_ancestor(it, scopes)[0] and not births.missing_ancestor(it, gone)[0]
        )
    return lambda worknode_id: bool(scopes) and births.missing_ancestor(worknode_id, scopes)[0]


def granted_within(context: Context, perms: int, item: WorknodeId) -> list[WorknodeId]:
    """Return *item* if the caller has *perms* on it, or else the subtrees in it where it has."""
    replica = context.node.replica
    grants = replica.writer.session_grants.candidates(
        session_id(context.session), context.node.now()
    )
    scopes = {scope for grant in grants if not perms & ~grant.perms for scope in grant.scopes}
    if replica.store.root in scopes or replica.store.authorization_origins().is_within(
        item, tuple(scopes)
    ):
        return [item]
    return sorted(scope for scope in scopes if item in replica.store.ancestors(scope))


def require_not_revoked(context: Context) -> None:
    """Raise Denied, naming the revocation, if the caller's grant is revoked."""
    replica = context.node.replica
    if (cut := replica.writer.session_grants.revocation(session_id(context.session))) is not None:
        raise Denied.of_grants(revoked_by(replica.entry_store.ledger, cut), hint=REVOKED_HINT)


def require_reader(context: Context, member: NodeKey, item: WorknodeId, duty: str) -> None:
    """Raise Precondition unless *member* may read *item*, for which it is to be *duty*."""
    replica = context.node.replica
    if not may_read(replica, member, item, context.node.now().wall_ms):
        name = context.labels()(member) or member.hex()[:8]
        place = "the whole mesh" if item == replica.store.root else path_of(replica, item)
        raise Precondition(
            f"{name} cannot be {duty}, since it may not read {place}",
            hint="choose another machine; to see what each one reads: mesh peers",
        )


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


def is_person(context: Context, *, surely: bool = False) -> bool:
    """
    Return whether the caller is a person.

    The web UI is a person. Workers, coding agents, MCP clients and other programs with a token are
    not. This prevents mistakes, not deception: a process can choose the name by which it is judged.

    A caller that shows no sign of either, such as a shell script, acts for the person who runs it.
    With *surely*, it does not count: a sign such as a terminal is required.
    """
    if context.outer_operation == "mcp":
        return context.is_person
    if context.token is not None:
        return context.is_person or context.token.is_browser
    if _is_agents_session(context.session):
        return False
    return not surely or context.is_person or sessions.is_person(context.session)


def _is_agents_session(session: str) -> bool:
    if sessions.has_program_id(session):
        return True
    name = session.removeprefix(sessions.DETECTED_PREFIX)
    return sessions.is_detected(session) and ":" in name and name.startswith(AGENT_PROGRAMS)


def refuse_limited_token(context: Context, action: str) -> None:
    """Refuse a token without `--may all`, which could otherwise change limits through `update`."""
    token = context.token
    if token is not None and not token.is_browser and "all" not in token.may:
        raise Denied(
            f"the token {token.name!r} may not {action}",
            hint="create another: mesh token create --may all",
        )
