"""The machines that a reusable ticket has admitted, and the grants that keep them in the mesh."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from capability.bodies import JOIN, MEMBER
from capability.ids import NodeKey
from capability.ledger import Ledger
from capability.links import AuthorityEntry
from mesh.engine.hello import is_member
from mesh.node.node import Node
from mesh.replica.authority.reusable import Reusable, exchanged_for
from mesh.replica.authority.revoke import may_revoke


class Admission(NamedTuple):
    """A machine, and when it joined: the later of its own timestamp and its admitter's."""

    machine: NodeKey
    hlc: int


def admissions(ledger: Ledger, ticket: Reusable) -> Iterator[Admission]:
    """Yield all admissions with *ticket*, also revoked ones. Cost: O(authority entries)."""
    for use in exchanged_for(ledger, [ticket], with_revoked=True):
        yield from _admitted_with(ledger, use)


def _admitted_with(ledger: Ledger, use: AuthorityEntry) -> Iterator[Admission]:
    for act in ledger.links.issued_under(use.id):
        if act.counts and act.grant is not None and act.grant.akind == MEMBER:
            hlc = max(use.header.hlc, act.header.hlc)
            yield Admission(act.grant.audience, hlc)


def members_from(node: Node, ticket: Reusable) -> set[NodeKey]:
    """Return the machines of *ticket* that still have access, including those that have left."""
    replica = node.replica
    now = node.now()
    machines = {it.machine for it in admissions(replica.entry_store.ledger, ticket)}
    return {machine for machine in machines if is_member(replica, machine, now)}


def machine_grants(node: Node, ticket: Reusable, since_ms: int | None) -> list[bytes]:
    """
    Return the grants that *node* may revoke to remove the machines of *ticket*, except itself.

    These include the ordinary tickets that were issued for it and are still unused. With
    *since_ms*, they include revoked grants, whose cutoff then moves back.
    """
    ledger = node.replica.entry_store.ledger
    now = node.now()
    uses = {use.id: use for use in exchanged_for(ledger, [ticket], with_revoked=True)}
    use_ids = set(uses)
    found = dict[bytes, AuthorityEntry]()
    for use in uses.values():
        machines = [it.machine for it in _admitted_with(ledger, use)]
        if node.node_key in machines:
            continue
        found[use.id] = use
        for machine in machines:
            found.update({act.id: act for act in _added_grants(ledger, machine, use_ids)})

    def is_in_force(act: AuthorityEntry) -> bool:
        assert act.grant is not None
        if since_ms is not None:
            return act.grant.exp_ms > since_ms
        return act.grant.exp_ms > now.wall_ms and not ledger.cuts_of(act.id)

    in_force = filter(is_in_force, found.values())
    return [act.id for act in in_force if may_revoke(node.replica.writer, act.id, now)]


def _added_grants(ledger: Ledger, machine: NodeKey, uses: set[bytes]) -> list[AuthorityEntry]:
    """Return what *machine* was granted besides its ticket, unless it has joined another way."""
    added = [
        act
        for act in ledger.grants_held(machine)
        if act.counts and act.grant and act.grant.akind == MEMBER and act.header.leaf not in uses
    ]
    # A bearer chooses the key that it admits, and could name that of an established member.
    has_other_ticket = any(act.under is not None and act.under.akind == JOIN for act in added)
    if has_other_ticket or machine in ledger.links.roots:
        return []
    return added
