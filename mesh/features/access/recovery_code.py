"""
Revoking with the recovery code, which can also end the grants of a replaced founder.

The recovery key has one log. If two nodes appended to it concurrently, it would fork, and the code
would be used up. So only the node that has recovered the mesh signs, and only after a sync.
"""

from __future__ import annotations

from collections.abc import Collection, Container
from typing import Final, TypedDict

import trio

from capability import permissions
from capability.bodies import CAVEAT_ISSUE_BEFORE, JOIN, MEMBER
from capability.entry import LANE_AUTHORITY
from capability.errors import TicketError
from capability.ids import NodeKey
from capability.keys import SeedSigner
from capability.limits import NEVER_MS
from capability.recovery import recovery_key
from crdt.classes import define, field
from mesh.core.errors import Denied, Precondition, Unavailable, UsageError
from mesh.core.inputs import Revoke, TakeIn
from mesh.features.access.removal import is_in_force
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.authority.reusable import Reusable
from mesh.replica.authority.rotate import sign_revocations
from mesh.replica.replica import Replica
from mesh.replica.transient import current_members
from mesh.worknode.syntax.text import iso
from mesh.worknode.system.node_profile import MemberRef

#: How long the comparison with a peer may take. A guess.
_SYNC_S_MAX: Final = 10.0
_POLL_S: Final = 0.02
_STEWARD_HINT: Final = (
    "a member with the role `steward` can still invite and revoke members; see `mesh roles`"
)


class FounderGrant(MemberRef):
    """A member with a grant that the founder has added, and that grant's permissions."""

    allows: list[str]


class FounderTicket(TypedDict):
    """A ticket of the founder's that has not been used, and still admits a machine."""

    id: str
    role: str
    expires_at: str | None


class FounderLegacy(TypedDict):
    """What a replaced founder has given that only the recovery code can revoke."""

    founder_grants: list[FounderGrant]
    founder_tickets: list[FounderTicket]


@define
class Signing:
    """Lets one call at a time append to the recovery key's log."""

    lock: trio.Lock = field(factory=trio.Lock)


def recovery_signer(replica: Replica, code: str) -> SeedSigner:
    """Derive a signing key from *code*, and check that it may replace the founder's key."""
    genesis = replica.entry_store.ledger.genesis
    assert genesis is not None, "a running node has the genesis entry"
    if not any(genesis.recovery):
        raise Precondition(
            "this mesh was founded without a recovery code, the secret needed to replace its "
            "creator's key",
            hint=_STEWARD_HINT,
        )
    try:
        signer = recovery_key(code)
    except TicketError as error:
        raise UsageError(
            str(error), hint="the recovery code was shown once, by `mesh init`"
        ) from None
    if signer.public in genesis.roots or not genesis.is_root(signer.public):
        raise Denied(
            "this is the recovery code of another mesh",
            hint="`mesh status` shows which mesh this is",
        )
    return signer


def require_unforked(replica: Replica, signer: SeedSigner) -> None:
    if (signer.public, LANE_AUTHORITY) in replica.forked():
        raise Precondition(
            "the recovery code is no longer valid: two machines used it concurrently to take "
            "control of the mesh from its creator",
            hint=_STEWARD_HINT,
        )


def require_leader(replica: Replica, signer: SeedSigner) -> None:
    """Raise unless this node has recovered the mesh, and may still sign with the code."""
    ledger = replica.entry_store.ledger
    require_unforked(replica, signer)
    if ledger.rotation is None:
        raise Precondition(
            "the founder's key has not been replaced, so the recovery code revokes nothing",
            hint="run this on the founder, without the code; if the founder is lost: mesh recover",
        )
    if not ledger.is_keeper(replica.author):
        raise Denied(
            "the recovery code revokes only on the node that has last run `mesh recover`",
            hint="run this there; if that node is lost too, run `mesh recover` here first",
        )
    if replica.writer.blocked:
        raise Precondition(
            f"cannot revoke from a node that may not write: {replica.writer.blocked}",
            hint="run mesh doctor",
        )


async def revoke_with_code(
    context: Context, signer: SeedSigner, request: Revoke, leaving: Collection[NodeKey]
) -> list[bytes]:
    """Sign the revocations with the recovery key, and return their ids."""
    node = context.node
    async with context.services.get(Signing).lock:
        await _sync(node, leaving)
        await node.settled()
        require_leader(node.replica, signer)
        entries, revocations = sign_revocations(node.replica, signer, request, node.now())
        # The next call must find these entries, even if this caller hangs up.
        with trio.CancelScope(shield=True):
            await node.request(lambda number: TakeIn(number, entries))
    context.warn(
        "if a member that is out of reach has run `mesh recover` meanwhile, that recovery and this "
        "revocation both fail, and the code is used up"
    )
    return revocations


async def _sync(node: Node, leaving: Collection[NodeKey]) -> None:
    """Sync with one other member. Do nothing if all other members are *leaving*."""
    others = set(current_members(node.replica, node.hellos())) - {node.node_key, *leaving}
    if not others:
        return
    if others.isdisjoint(node.hellos()):
        raise Precondition(
            "no other member is connected, so this node cannot tell whether one has used the "
            "recovery code meanwhile",
            hint="start another member (mesh up), or drop those that are gone: "
            "mesh forget NAME --everywhere",
        )
    began_ms = node.now().wall_ms
    with trio.move_on_after(_SYNC_S_MAX):
        await node.sync_now()
        while True:
            for link in node.link_syncs():
                is_fresh = (link.compared_ms or 0) >= began_ms
                if link.peer in others and is_fresh and not link.busy and not link.behind:
                    return
            await trio.sleep(_POLL_S)
    raise Unavailable(
        f"nothing was revoked: no other member has synced within {_SYNC_S_MAX:.0f} s",
        hint="run `mesh sync --wait`, and try again",
    )


def founder_legacy(context: Context, ended: Container[bytes]) -> FounderLegacy:
    """List the founder's added grants and unused tickets that are in force and not *ended*."""
    ledger = context.node.replica.entry_store.ledger
    now_ms = context.node.now().wall_ms
    label = context.labels()
    legacy: FounderLegacy = {"founder_grants": [], "founder_tickets": []}
    for act in ledger.links.issued_under(b""):
        is_founders = act.counts and act.header.author in ledger.links.roots
        if not is_founders or act.id in ended or not is_in_force(ledger, act, now_ms):
            continue
        grant = act.grant
        assert grant is not None
        if grant.akind == MEMBER and grant.audience != context.node.node_key:
            allows = [name.lower() for name in permissions.names(grant.perms)]
            legacy["founder_grants"].append(
                {"node_id": grant.audience.hex(), "name": label(grant.audience), "allows": allows}
            )
        # A reusable ticket admits nobody once its founder is replaced.
        elif grant.akind == JOIN and Reusable.of(act) is None:
            before_ms = grant.caveat(CAVEAT_ISSUE_BEFORE)
            until_ms = min(grant.exp_ms, before_ms) if type(before_ms) is int else grant.exp_ms
            if until_ms > now_ms and len(ledger.links.issued_under(act.id)) < act.uses:
                expires_at = iso(until_ms) if until_ms < NEVER_MS else None
                legacy["founder_tickets"].append(
                    {"id": act.id.hex(), "role": grant.label, "expires_at": expires_at}
                )
    return legacy
