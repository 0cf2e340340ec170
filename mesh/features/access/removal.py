"""
Whom a revocation is meant to remove, and who stays in spite of it.

A member has an *admission*, the grant that it got from its ticket, and may have *added grants* from
`mesh grant`. Any one of these grants keeps the member in the mesh. Revoking an inviter ends its
invitees' admissions, but not the grants that other members have added for them.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable

from capability.bodies import JOIN, MEMBER
from capability.ids import NodeKey
from capability.ledger import Ledger
from capability.links import AuthorityEntry
from capability.reserved import REASON_ONE_ITEM
from crdt.classes import define, field
from mesh.features.agents.principals import display_name
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.authority.reusable import Reusable, exchanged_for
from mesh.replica.authority.revoke import delegated_grants, may_revoke
from mesh.worknode.system.node_profile import MemberRef


class StayingMember(MemberRef):
    """A member that keeps its access. `hint` says why, and how to remove it."""

    hint: str


@define
class Reach:
    """
    The members that have joined through certain grants, directly or through another such member.

    Attributes:
        added: The added grants of those invitees that have joined in no other way.
    """

    invitees: set[NodeKey] = field(factory=set)
    added: list[AuthorityEntry] = field(factory=list)


def memberships(ledger: Ledger, member: NodeKey) -> list[AuthorityEntry]:
    """Return a member's admissions and added grants, also revoked and expired ones."""
    held = ledger.grants_held(member)
    return [act for act in held if act.counts and act.grant and act.grant.akind == MEMBER]


def is_admission(act: AuthorityEntry) -> bool:
    return act.under is not None and act.under.akind == JOIN


def is_in_force(ledger: Ledger, act: AuthorityEntry, now_ms: int) -> bool:
    return act.grant is not None and act.grant.exp_ms > now_ms and not ledger.cuts_of(act.id)


def issuer_of(ledger: Ledger, act: AuthorityEntry) -> NodeKey:
    """Return the member that has issued a grant or, for an admission, has issued the ticket."""
    return (ledger.links.acts[act.header.leaf] if is_admission(act) else act).header.author


def reach_of(node: Node, grants: Iterable[bytes]) -> Reach:
    """
    Find the members that have joined through *grants*, following tickets and added grants.

    Cost: O(authority entries) for each generation of invitations.
    """
    entry_store = node.replica.entry_store
    ledger = entry_store.ledger
    reach = Reach()
    covered: dict[bytes, AuthorityEntry] = {}
    pending = list(grants)
    while pending:
        found = {act.id: act for grant in pending for act in delegated_grants(entry_store, grant)}
        new = [act for act in found.values() if act.id not in covered]
        covered |= found
        reach.invitees.update(it.grant.audience for it in new if it.grant and is_admission(it))
        added = [
            act
            for invitee in sorted(reach.invitees - {node.node_key})
            if _has_joined_only_by(ledger, invitee, covered)
            for act in memberships(ledger, invitee)
            if act.id not in covered
        ]
        reach.added += added
        uses = exchanged_for(ledger, filter(None, map(Reusable.of, new)), with_revoked=True)
        pending = [act.id for act in (*added, *uses)]
    return reach


def _has_joined_only_by(ledger: Ledger, member: NodeKey, grants: Container[bytes]) -> bool:
    # A ticket's bearer chooses the key that it admits, and could name an established member's.
    admissions = filter(is_admission, memberships(ledger, member))
    return member not in ledger.links.roots and all(act.id in grants for act in admissions)


def worth_revoking(
    node: Node, grants: Iterable[AuthorityEntry], since_ms: int | None, *, as_root: bool
) -> list[bytes]:
    """
    Return those of *grants* that are in force and that *node* may revoke.

    With *as_root*, the recovery key signs, and may revoke any grant. With *since_ms*, revoked
    grants are included, since their cutoff then moves back.
    """
    ledger = node.replica.entry_store.ledger
    now = node.now()
    found = []
    for act in grants:
        assert act.grant is not None
        if since_ms is None:
            has_effect = is_in_force(ledger, act, now.wall_ms)
        else:
            has_effect = act.grant.exp_ms > since_ms
        if has_effect and (as_root or may_revoke(node.replica.writer, act.id, now)):
            found.append(act.id)
    return found


def staying_members(
    context: Context, members: Collection[NodeKey], revoked: Container[bytes] = ()
) -> list[StayingMember]:
    """Return those of *members* that have a grant in force besides those in *revoked*."""
    ledger = context.node.replica.entry_store.ledger
    now_ms = context.node.now().wall_ms
    label = context.labels()
    staying: list[StayingMember] = []
    for member in sorted(members):
        held = (act for act in memberships(ledger, member) if act.id not in revoked)
        if grants := [act for act in held if is_in_force(ledger, act, now_ms)]:
            hint = removal_hint(context, member.hex()[:8], grants)
            staying.append({"node_id": member.hex(), "name": label(member), "hint": hint})
    return staying


def removal_hint(context: Context, name: str, grants: Collection[AuthorityEntry]) -> str:
    """Say who has issued *grants*, and where `mesh revoke` ends them."""
    ledger = context.node.replica.entry_store.ledger
    issuers = {issuer_of(ledger, act) for act in grants}
    if ledger.rotation is not None and ledger.rotation.header.author in issuers:
        return "it has recovered the mesh; to replace it, run `mesh recover` on another member"
    keepers = [member for member in ledger.members() if ledger.is_keeper(member)]
    names = ", ".join(sorted(display_name(context, issuer) for issuer in issuers))
    what = "ticket" if all(map(is_admission, grants)) else "grant"
    where = f"on {display_name(context, keepers[0])}" if keepers else "there"
    if any(map(ledger.is_retired_root, issuers)):
        return f"it has a {what} from {names}; {where}, run: mesh revoke {name} --recovery-code -"
    if keepers and keepers[0] not in issuers:
        where = f"there or {where}"
    return f"it has a {what} from {names}; {where}, run: mesh revoke {name}"


def leftovers(ledger: Ledger) -> set[NodeKey]:
    """
    Return the members whose admissions were all revoked, and those whom only they have invited.

    Such a member still has access if it has an added grant that the revoker had not seen, or was
    not allowed to revoke. Authority entries do not say what their authors had seen, so the two
    cases look alike.

    Cost: O(grants) for each generation of invitations.
    """
    sound = {*ledger.links.roots, *filter(ledger.is_keeper, ledger.members())}
    inviters = {member: _inviters(ledger, member) for member in ledger.members()}
    while admitted := {it for it in inviters.keys() - sound if inviters[it] & sound}:
        sound |= admitted
    return inviters.keys() - sound


def _inviters(ledger: Ledger, member: NodeKey) -> set[NodeKey]:
    """Return the issuers of a member's admissions that no removal has ended."""
    grants = memberships(ledger, member)
    # `mesh revoke --on` may end an admission, and is meant to leave the member's other grants.
    cuts = (cut.cut for act in grants for cut in ledger.cuts_of(act.id))
    was_removed = any(cut is not None and cut.reason != REASON_ONE_ITEM for cut in cuts)
    return {
        issuer_of(ledger, act)
        for act in filter(is_admission, grants)
        if not was_removed or not ledger.cuts_of(act.id)
    }
