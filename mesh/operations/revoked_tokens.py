"""
The revocations of a node's HTTP tokens, as its profile records them.

A backup has the tokens of its day. The log brings their later revocations back from the peers, so a
restored node accepts those tokens only once it has caught up. A record is dropped when its token
would have expired anyway. An observer has no records, nor had a restricted member before 0.13.0, so
a restore ends all their tokens.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from capability.ops import NS_SELF
from capability.permissions import CREATE, OWN
from crdt.cells import SET, DotCell
from mesh.core.errors import Unavailable
from mesh.core.writes import AddToSet, RemoveFromSet, Write
from mesh.operations.tokens import Token
from mesh.worknode.system.node_profile import profile_id

if TYPE_CHECKING:
    from mesh.node.node import Node

#: A set on the profile. Its members are `DIGEST EXPIRY`, with only the start of the digest.
_REVOKED: Final = "_revoked_tokens"
_DIGEST_CHARACTERS: Final = 16
#: The expired records that one revocation drops.
_DROPPED_MAX: Final = 100


def _record_of(token: Token) -> str:
    return f"{token.digest[:_DIGEST_CHARACTERS]} {abs(token.expires_ms)}"


def _records(node: Node) -> set[str]:
    store = node.replica.store
    cell = store.cell(profile_id(store, node.node_key), (NS_SELF, _REVOKED, SET))
    members = cell.dots.values() if isinstance(cell, DotCell) else ()
    return {member for _, member in members if isinstance(member, str)}


def revoked_among(node: Node, tokens: list[Token]) -> list[Token]:
    """Return those of *tokens* whose revocation is in the log, or may have been lost."""
    records = _records(node) if tokens else set()
    return [it for it in tokens if _record_of(it) in records or _may_lack_record(node, it)]


def _is_restored(node: Node, token: Token) -> bool:
    return token.created_ms < node.replica.recovery.restored_ms


def _may_lack_record(node: Node, token: Token) -> bool:
    if not _is_restored(node, token) or node.replica.recovery.is_active:
        return False
    grants = node.replica.writer.session_grants.candidates(b"", node.now())
    whole = (grant for grant in grants if node.replica.store.root in grant.scopes)
    return not any(grant.perms & CREATE and grant.perms & OWN for grant in whole)


def revocation_writes(node: Node, token: Token) -> list[Write]:
    """Return the writes that record the revocation of *token* in the profile, which must exist."""
    profile = profile_id(node.replica.store, node.node_key)
    now_ms = node.now().wall_ms
    expired = sorted(it for it in _records(node) if int(it.partition(" ")[2]) <= now_ms)
    return [
        *(RemoveFromSet(profile, NS_SELF, _REVOKED, it) for it in expired[:_DROPPED_MAX]),
        AddToSet(profile, NS_SELF, _REVOKED, _record_of(token)),
    ]


def is_revoked(node: Node, token: Token) -> bool:
    """
    Whether *token* counts as revoked, although the home's file still has it.

    Raises:
        Unavailable: The token is from a backup, and the restored node cannot tell yet.
    """
    if _is_restored(node, token) and node.replica.recovery.is_active:
        raise Unavailable(
            "this node was restored, and does not know yet whether the token was revoked since",
            hint="wait until it has caught up with its peers; see: mesh status",
        )
    return bool(revoked_among(node, [token]))
