"""Bodies of the grants that this node issues to a ticket's join key and to its sessions."""

from __future__ import annotations

from collections.abc import Sequence

from capability.authority import Authority
from capability.bodies import CAVEAT_SESSION, JOIN, MEMBER, SESSION, Grant, Scope
from capability.ids import NodeKey, WorknodeId
from capability.ledger import Ledger
from capability.links import AuthorityEntry
from capability.permissions import DELEGATE
from capability.reserved import REASON_ONE_ITEM
from crdt.hlc import milliseconds
from mesh.core.inputs import IssueGrant
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import iso

#: A session grant's label is the session name, truncated to a length that fits in any script.
LABEL_CHARACTERS = 16


def may_issue(authority: Authority, perms: int) -> bool:
    """Whether the holder of a grant (*authority*) may delegate the permissions *perms*."""
    return (
        not perms & ~authority.perms
        and bool(authority.perms & DELEGATE)
        and authority.rank < authority.max_depth
        and authority.bars_authority_entries() is None
    )


def grant_under(authority: Authority, request: IssueGrant, store: Store) -> Grant | None:
    """Build the requested grant as a delegation of *authority*; None if it would exceed that."""
    scopes = scopes_under(authority, request.scopes, store)
    if scopes is None or not may_issue(authority, request.perms):
        return None
    return Grant(
        audience=request.audience,
        akind=request.akind,
        scopes=scopes,
        perms=request.perms,
        max_depth=min(request.max_depth, authority.max_depth),
        nbf_ms=authority.nbf_ms,
        exp_ms=min(request.exp_ms, authority.exp_ms),
        caveats=tuple(sorted(request.caveats)),  # type: ignore[arg-type]
        label=request.label,
    )


def scopes_under(
    authority: Authority, nodes: Sequence[WorknodeId], store: Store
) -> tuple[Scope, ...] | None:
    """
    Return the scopes of a new grant on *nodes*, relative to its parent grant *authority*.

    Their steps follow origins, not later moves. None if a subtree is outside the parent grant.
    """
    scopes = []
    for node in nodes:
        steps: list[tuple[int, bytes]] = []
        ancestor = node
        while ancestor not in authority.scopes:
            origin = store.origins.get(ancestor)
            if origin is None:
                return None
            steps.append((origin.key_class, origin.key))
            ancestor = origin.parent
        scopes.append(Scope(authority.scopes.index(ancestor), tuple(reversed(steps)), node))
    return tuple(sorted(scopes, key=lambda scope: scope.id))


def session_grant(authority: Authority, audience: NodeKey, session: bytes, name: str) -> Grant:
    """Return a grant that gives a session its node's permissions, except delegation."""
    order = sorted(enumerate(authority.scopes), key=lambda item: item[1])
    return Grant(
        audience=audience,
        akind=SESSION,
        scopes=tuple(Scope(index, (), scope) for index, scope in order),
        perms=authority.perms & ~DELEGATE,
        max_depth=authority.max_depth,
        nbf_ms=authority.nbf_ms,
        exp_ms=authority.exp_ms,
        caveats=((CAVEAT_SESSION, session),),
        label=name[:LABEL_CHARACTERS],
    )


def label_of(ledger: Ledger, author: NodeKey) -> str:
    """Return a member's name from its first valid membership grant, or an empty string."""
    # Any member can issue a later grant, which must not rename the author.
    granted = (issued.grant for issued in ledger.grants_held(author) if issued.counts)
    return next((grant.label for grant in granted if grant and grant.akind == MEMBER), "")


def revoked_by(ledger: Ledger, revocation: AuthorityEntry) -> str:
    """Describe who revoked a grant, when and why, for its former holder."""
    author = revocation.header.author
    name = label_of(ledger, author) or ("the founder" if author in ledger.links.roots else "")
    revoker = f"{name} ({author.hex()[:8]})" if name else author.hex()[:8]
    if is_by_recovery_code(ledger, revocation):
        revoker = "the holder of this mesh's recovery code"
    why = revocation.cut.text.replace("\n", " ") if revocation.cut is not None else ""
    at = iso(milliseconds(revocation.header.hlc))
    summary = f"{revoker} revoked {_what_ends(ledger, revocation)} at {at}"
    return f"{summary}: {why}" if why else summary


def _what_ends(ledger: Ledger, revocation: AuthorityEntry) -> str:
    cut = revocation.cut
    target = None if cut is None else ledger.links.acts.get(cut.target)
    if cut is not None and target is not None and target.grant is not None:
        if is_unused_ticket(ledger, target):
            return f"the ticket {target.id.hex()[:8]}"
        # An agent reads with the grant of its node, and a member with any grant that it has left.
        if target.grant.akind == SESSION or cut.reason == REASON_ONE_ITEM:
            return "write access"
    return "read and write access"


def is_by_recovery_code(ledger: Ledger, act: AuthorityEntry) -> bool:
    author = act.header.author
    return ledger.links.is_root(author) and author not in ledger.links.roots


def is_unused_ticket(ledger: Ledger, act: AuthorityEntry) -> bool:
    """Whether *act* is the grant of a ticket under which this node knows no member."""
    is_ticket = act.grant is not None and act.grant.akind == JOIN
    return is_ticket and not ledger.links.issued_under(act.id)


def session_of(grant: Grant) -> bytes:
    """Return the id of the session that a grant is restricted to; empty if there is none."""
    caveat = grant.caveat(CAVEAT_SESSION)
    return caveat if isinstance(caveat, bytes) else b""
