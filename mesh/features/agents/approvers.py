"""
The members whose yes counts for a confirmation that needs an approver.

Needing an approver is an option of the call, because the default role lacks APPROVE, and anyone
with COMMENT can write a stored question. Whether a yes counts after a move is derived on read, from
the moves and the grants of their time, since a guard on moves would miss concurrent ones.
Timestamps order a yes and a move, because their causal order is costly to find and a pruning
forgets it.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from capability.authority import Authority
from capability.bodies import MEMBER
from capability.ids import NodeKey, WorknodeId, session_id
from capability.ledger import Ledger
from capability.permissions import APPROVE, COMMENT, attenuates
from crdt.classes import define, field
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.places import Place
from mesh.features.agents.principals import display_name
from mesh.operations.context import Context

#: An answer and its approval record are written in one entry, so one grant must allow both.
_NEEDED: Final = APPROVE | COMMENT
#: How many approvers a question names.
NAMED_MAX: Final = 10


@define
class _Grants:
    """The unrevoked grants with APPROVE, by member, as of one digest of the authority lanes."""

    root: bytes = b""
    by_member: dict[NodeKey, list[Authority]] = field(factory=dict)


class Approvers(NamedTuple):
    """The first members, by name, that may approve on a task."""

    names: list[str]
    #: Whether the task's place has other approvers than the place at which it was created.
    differ_by_place: bool


def may_sign_approval(context: Context, task: WorknodeId) -> bool:
    """Whether replicas accept the caller's approval, which depends on where *task* was created."""
    return permission_filter(context, _NEEDED)(task)


def is_approver(context: Context, task: WorknodeId) -> bool:
    """Whether the caller's approval would count: it also has APPROVE where *task* is now."""
    node = context.node
    grants = node.replica.writer.session_grants.candidates(session_id(context.session), node.now())
    place = Place.of(node.replica, task)
    return may_sign_approval(context, task) and (not place.is_moved or place.is_reached_by(grants))


def approvers_of(context: Context, task: WorknodeId) -> Approvers:
    replica = context.node.replica
    grants = context.services.get(_Grants)
    if (root := replica.port.roots()[0]) != grants.root:
        grants.root = root
        grants.by_member = _approving_grants(replica.entry_store.ledger)
    now_ms = context.node.now().wall_ms
    origins = replica.store.authorization_origins()
    place = Place.of(replica, task)
    at_origin = set()
    at_place = set()
    for member, granted in grants.by_member.items():
        valid = [grant for grant in granted if now_ms < grant.exp_ms]
        signing = (frozenset(grant.scopes) for grant in valid if attenuates(_NEEDED, grant.perms))
        if any(origins.missing_ancestor(task, scopes)[0] for scopes in signing):
            at_origin.add(member)
        if place.is_reached_by(valid):
            at_place.add(member)
    members = at_origin & at_place if place.is_moved else at_origin
    names = sorted(display_name(context, member) for member in members)
    return Approvers(names[:NAMED_MAX], differ_by_place=place.is_moved and at_origin != at_place)


def keeper_name(context: Context) -> str:
    """Name the member that can give any role: the founder, or the one that recovered the mesh."""
    ledger = context.node.replica.entry_store.ledger
    keeper = next(filter(ledger.is_keeper, ledger.members()), None)
    return "a coordinator" if keeper is None else display_name(context, keeper)


def _approving_grants(ledger: Ledger) -> dict[NodeKey, list[Authority]]:
    by_member = {}
    for member in ledger.members():
        grants = [grant for leaf, grant in ledger.grants_to(member) if not ledger.cuts_of(leaf)]
        if ledger.is_current_root(member):
            grants.append(ledger.links.root)
        if approving := [it for it in grants if it.akind == MEMBER and it.perms & APPROVE]:
            by_member[member] = approving
    return by_member
