"""
Authorization of one operation: permission, scope and origin path (log format rules 6, 8).

The entry has already passed the chain, revocation and fork checks. Each operation is authorized
separately, so rejecting one does not affect the others. The result depends only on the operation,
the authority of the cited grant and immutable origins; never on the current tree, a clock or
arrival order.
"""

from __future__ import annotations

from typing import Final

from capability.authority import Authority
from capability.ids import TRASH, NodeKey, WorknodeId, names_author
from capability.ops import (
    NS_APPROVAL,
    NS_COMMENT,
    NS_CONFIG,
    NS_PLAIN,
    NS_PLAN,
    NS_SELF,
    NS_WORK,
    STRICT,
    Claim,
    Create,
    EmitEvent,
    Move,
    Op,
    Register,
    Release,
    Reserved,
    Result,
)
from capability.permissions import (
    ADMIN,
    APPROVE,
    ARCHIVE,
    CLAIM,
    COMMENT,
    CREATE,
    OWN,
    PLAN,
    WRITE,
    names,
)
from capability.verdict import Reason, Verdict
from crdt.classes import frozen
from mesh.replica.state.run_writes import is_of_run
from mesh.worknode.state.store import Origins

#: The permission that each field namespace requires on the item's origin path.
NAMESPACE_PERMS: Final = {
    NS_PLAIN: WRITE,
    NS_WORK: WRITE,
    NS_COMMENT: COMMENT,
    NS_PLAN: PLAN,
    NS_APPROVAL: APPROVE,
    NS_SELF: OWN,
    NS_CONFIG: ADMIN,
}
#: Namespaces that OWN covers on an item whose own-class key names the author.
_OWNED: Final = frozenset({NS_PLAIN, NS_WORK, NS_COMMENT, NS_SELF})


@frozen
class Authorization:
    """The verdict on one operation, the reason, and any item whose origin is `missing`."""

    verdict: Verdict
    reason: str = ""
    missing: WorknodeId | None = None


VALID: Final = Authorization(Verdict.COUNTS)
_ORIGIN_UNKNOWN: Final = "the item, or an ancestor of it, is not known on this node"


def _permission_names(perms: int) -> str:
    return " or ".join(names(perms)).lower()


def _rejected(reason: str) -> Authorization:
    return Authorization(Verdict.VOID, reason)


def _within(origins: Origins, authority: Authority, node: WorknodeId) -> Authorization:
    if origins.is_within(node, authority.scopes):
        return VALID
    _, missing = origins.missing_ancestor(node, frozenset(authority.scopes))
    if missing is None:
        return _rejected("outside the grant's scope")
    return Authorization(Verdict.UNDECIDED, _ORIGIN_UNKNOWN, missing)


def _field(
    origins: Origins, authority: Authority, op: Op, ns: int, author: NodeKey
) -> Authorization:
    needed = NAMESPACE_PERMS.get(ns)
    if needed is None:
        return _rejected(f"unknown namespace {ns}")
    owner = authority.perms & OWN and ns in _OWNED
    if ns != NS_SELF and authority.perms & needed:
        return _within(origins, authority, op.node)
    if not owner:
        return _rejected(f"permission to {_permission_names(needed)} is not granted")
    if not origins.knows(op.node):
        return Authorization(Verdict.UNDECIDED, _ORIGIN_UNKNOWN, op.node)
    found = _within(origins, authority, op.node)
    # The fold checks a waiting operation again only when its whole path is known. An earlier
    # rejection would make the set of waiting operations depend on the order of arrival.
    if found.verdict is Verdict.UNDECIDED or origins.owned_by(op.node, author):
        return found
    return _rejected("the Worknode's birth key does not name the author")


def _create(
    origins: Origins, authority: Authority, payload: Create, author: NodeKey
) -> Authorization:
    own = names_author(payload.key_class, payload.key, author)
    needed = CREATE if own else WRITE
    if not authority.perms & needed:
        return _rejected(
            "permission to create is not granted"
            if own
            else "a key that is not the author's own needs WRITE on the parent"
        )
    return _within(origins, authority, payload.parent)


def _move(origins: Origins, authority: Authority, op: Op, payload: Move) -> Authorization:
    if op.node == origins.root:
        # The trash is not below the root, so the cycle check alone would allow this move.
        return _rejected("the root Worknode does not move")
    if payload.parent == TRASH:
        if not authority.perms & ARCHIVE:
            return _rejected("permission to archive is not granted")
        return _within(origins, authority, op.node)
    if not authority.perms & WRITE:
        return _rejected("permission to move is not granted")
    for node in (op.node, payload.parent):
        found = _within(origins, authority, node)
        if found is not VALID:
            return found
    return VALID


def authorize_op(
    op: Op, *, authority: Authority, author: NodeKey, session: bytes, seq: int, origins: Origins
) -> Authorization:
    """
    Authorize one well-formed operation of a valid entry.

    Returns:
        COUNTS, VOID with a reason, or UNDECIDED with the item whose origin is missing. A reserved
            operation is VOID: it is stored but has no effect.

    Cost: O(depth of the origin path).
    """
    if op.code in STRICT and op.age != 0:
        return _rejected("a strict operation is stamped at sealing")
    if not authority.caveats and authority.denied is None:
        return _permitted(origins, authority, op, author)
    name = getattr(op.payload, "name", None)
    denied = authority.denies(op_code=op.code, field=name, session=session, seq=seq)
    if denied is not None:
        return _rejected(str(denied))
    found = _permitted(origins, authority, op, author)
    # This comes last, since it needs the origins that the test of the scope has waited for.
    if found is VALID and authority.runs_only and not is_of_run(op, authority, author, origins):
        return _rejected(str(Reason.CAVEAT_RUNS))
    return found


def _permitted(origins: Origins, authority: Authority, op: Op, author: NodeKey) -> Authorization:
    match op.payload:
        # Most operations are registers, and each pattern before theirs would cost them time.
        case Register() as payload:
            return _field(origins, authority, op, payload.ns, author)
        case Create() as payload:
            return _create(origins, authority, payload, author)
        case Move() as payload:
            return _move(origins, authority, op, payload)
        case Claim() | Release() | Result():
            if not authority.perms & CLAIM:
                return _rejected("permission to claim is not granted")
            return _within(origins, authority, op.node)
        case Reserved() | EmitEvent():
            return _rejected("inert in this version")
        case payload:
            return _field(origins, authority, op, payload.ns, author)
