"""Permission expiry: writes whose grant has ended, and grants that expire soon."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, TypedDict

from capability.authority import Authority
from capability.bodies import MEMBER, SESSION
from capability.ids import NodeKey, WorknodeId
from capability.ledger import Ledger
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.transient import lasting_members
from mesh.worknode.lookup.names import path_of
from mesh.worknode.syntax.text import iso

#: `mesh doctor` warns this long before a grant expires. A guess: longer than a weekend.
EXPIRY_WARNING_MS: Final = 7 * 86_400_000


class ExpiringGrant(TypedDict):
    """A grant to or from this node that expires soon, and that no later one replaces."""

    holder: str
    paths: list[str]
    expires_at: str


def grant_end_ms(replica: Replica, entry: int) -> int:
    """Return when the grant that authorized a log entry expires, in Unix ms; 0 if it is revoked."""
    ledger = replica.entry_store.ledger
    author = replica.table.authors[entry]
    leaf = replica.table.leaves[entry]
    used = ledger.authority(leaf, author)
    return (
        0 if used is None or ledger.is_retired_root(author) or ledger.cuts_of(leaf) else used.exp_ms
    )


def has_lost_permission(
    replica: Replica, entry: int, worknode_id: WorknodeId, perms: int, *, at_ms: int
) -> bool:
    """
    Whether the author of the log entry numbered *entry* has since lost its permission.

    That is so if the grant that authorized the entry is revoked or has expired by *at_ms*, and no
    other grant gives the author's node one of *perms* on *worknode_id*. An agent whose own grant
    was revoked does not fall back on its node's permissions.
    """
    ledger = replica.entry_store.ledger
    author = replica.table.authors[entry]
    leaf = replica.table.leaves[entry]
    if at_ms < grant_end_ms(replica, entry):
        return False
    if ledger.is_retired_root(author):
        return True
    used = ledger.authority(leaf, author)
    is_revoked = any(act.cut is not None and act.cut.target == leaf for act in ledger.cuts_of(leaf))
    if used is not None and used.akind == SESSION and is_revoked:
        return True
    return not has_permission(replica, author, worknode_id, perms, at_ms=at_ms)


def was_revoked(replica: Replica, entry: int) -> bool:
    """Whether the grant behind a log entry was revoked, or any membership of the entry's author."""
    ledger = replica.entry_store.ledger
    author = replica.table.authors[entry]
    held = (act for act in ledger.grants_held(author) if act.grant and act.grant.akind == MEMBER)
    return not grant_end_ms(replica, entry) or any(ledger.cuts_of(act.id) for act in held)


def has_permission(
    replica: Replica, author: NodeKey, worknode_id: WorknodeId, perms: int, *, at_ms: int
) -> bool:
    """Whether the node *author* has one of *perms* on an item."""
    ledger = replica.entry_store.ledger
    births = replica.store.authorization_origins()
    return ledger.is_current_root(author) or any(
        grant.perms & perms and births.missing_ancestor(worknode_id, frozenset(grant.scopes))[0]
        for grant in _grants(ledger, author, at_ms)
    )


def _grants(ledger: Ledger, member: NodeKey, at_ms: int) -> Iterator[Authority]:
    """
    Yield the unrevoked grants to the node *member* that are valid at *at_ms*.

    Grants to individual agents on that node are excluded.
    """
    for leaf, grant in ledger.grants_to(member):
        if grant.akind == MEMBER and at_ms < grant.exp_ms and not ledger.cuts_of(leaf):
            yield grant


def expiring_grants(context: Context) -> list[ExpiringGrant]:
    """Return the grants to or from this node that expire within a week, unreplaced."""
    replica = context.node.replica
    now_ms = context.node.now().wall_ms
    ledger = replica.entry_store.ledger
    expiring = []
    for member in lasting_members(replica.entry_store):
        grants = list(_grants(ledger, member, now_ms))
        for grant in grants:
            issuer = ledger.links.acts[grant.leaf].header.author
            if (
                grant.exp_ms < now_ms + EXPIRY_WARNING_MS
                and replica.author in {member, issuer}
                and not any(_replaces(replica, other, grant) for other in grants)
            ):
                expiring.append(
                    ExpiringGrant(
                        holder=context.labels()(member) or member.hex()[:8],
                        paths=[path_of(replica, scope) for scope in grant.scopes],
                        expires_at=iso(grant.exp_ms),
                    )
                )
    return expiring


def _replaces(replica: Replica, other: Authority, grant: Authority) -> bool:
    births = replica.store.authorization_origins()
    scopes = frozenset(other.scopes)
    return (
        other.exp_ms > grant.exp_ms
        and not grant.perms & ~other.perms
        and all(births.missing_ancestor(scope, scopes)[0] for scope in grant.scopes)
    )
