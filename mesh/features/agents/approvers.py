"""The members whose yes counts for a confirmation that needs an approver."""

from __future__ import annotations

from typing import Final

from capability.bodies import MEMBER
from capability.ids import NodeKey, WorknodeId
from capability.ledger import Ledger
from capability.permissions import APPROVE, COMMENT, attenuates
from crdt.classes import define, field
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.principals import display_name
from mesh.operations.context import Context

#: An answer and its approval record are written in one entry, so one grant must allow both.
_NEEDED: Final = APPROVE | COMMENT
#: How many approvers a question names.
NAMED_MAX: Final = 10


@define
class _Grants:
    """The unrevoked grants that let a member approve, as of one digest of the authority lanes."""

    root: bytes = b""
    #: The member, the grant's expiry and its scopes.
    rows: list[tuple[NodeKey, int, frozenset[WorknodeId]]] = field(factory=list)


def may_approve(context: Context, task: WorknodeId) -> bool:
    return permission_filter(context, _NEEDED)(task)


def approver_names(context: Context, task: WorknodeId) -> list[str]:
    """Return the first members, by name, that may approve on *task*."""
    replica = context.node.replica
    grants = context.services.get(_Grants)
    if (root := replica.port.roots()[0]) != grants.root:
        grants.root = root
        grants.rows = _approving_grants(replica.entry_store.ledger)
    now_ms = context.node.now().wall_ms
    origins = replica.store.authorization_origins()
    members = {
        member
        for member, exp_ms, scopes in grants.rows
        if now_ms < exp_ms and origins.missing_ancestor(task, scopes)[0]
    }
    return sorted(display_name(context, member) for member in members)[:NAMED_MAX]


def keeper_name(context: Context) -> str:
    """Name the member that can give any role: the founder, or the one that recovered the mesh."""
    ledger = context.node.replica.entry_store.ledger
    keeper = next(filter(ledger.is_keeper, ledger.members()), None)
    return "a coordinator" if keeper is None else display_name(context, keeper)


def _approving_grants(ledger: Ledger) -> list[tuple[NodeKey, int, frozenset[WorknodeId]]]:
    rows = []
    for member in ledger.members():
        grants = [grant for leaf, grant in ledger.grants_to(member) if not ledger.cuts_of(leaf)]
        if ledger.is_current_root(member):
            grants.append(ledger.links.root)
        rows += [
            (member, grant.exp_ms, frozenset(grant.scopes))
            for grant in grants
            if grant.akind == MEMBER and attenuates(_NEEDED, grant.perms)
        ]
    return rows
