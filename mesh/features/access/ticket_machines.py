"""The machines that a reusable ticket has admitted, and the grants that keep them in the mesh."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from capability.bodies import MEMBER
from capability.ids import NodeKey
from capability.ledger import Ledger
from capability.links import AuthorityEntry
from mesh.features.access.removal import reach_of, worth_revoking
from mesh.node.node import Node
from mesh.replica.authority.reusable import Reusable, exchanged_for, reusable_tickets


class Admission(NamedTuple):
    """A machine, and when it joined: the later of its own timestamp and its admitter's."""

    machine: NodeKey
    hlc: int


def admissions(ledger: Ledger, ticket: Reusable) -> Iterator[Admission]:
    """Yield all admissions with *ticket*, also revoked ones. Cost: O(authority entries)."""
    for use in exchanged_for(ledger, [ticket], with_revoked=True):
        yield from _admitted_with(ledger, use)


def fleet_machines(ledger: Ledger) -> set[NodeKey]:
    """Return all machines that have joined with a reusable ticket. Cost: O(authority entries)."""
    uses = exchanged_for(ledger, reusable_tickets(ledger), with_revoked=True)
    return {admission.machine for use in uses for admission in _admitted_with(ledger, use)}


def _admitted_with(ledger: Ledger, use: AuthorityEntry) -> Iterator[Admission]:
    for act in ledger.links.issued_under(use.id):
        if act.counts and act.grant is not None and act.grant.akind == MEMBER:
            hlc = max(use.header.hlc, act.header.hlc)
            yield Admission(act.grant.audience, hlc)


def machine_grants(
    node: Node, ticket: Reusable, since_ms: int | None, *, as_root: bool = False
) -> list[bytes]:
    """
    Return the grants that *node* may revoke to remove the machines of *ticket*, except itself.

    These include the ordinary tickets that were issued for it and are still unused. For
    *since_ms* and *as_root*, see `worth_revoking`.
    """
    ledger = node.replica.entry_store.ledger
    uses = [
        use
        for use in exchanged_for(ledger, [ticket], with_revoked=True)
        if all(it.machine != node.node_key for it in _admitted_with(ledger, use))
    ]
    added = reach_of(node, [use.id for use in uses]).added
    return worth_revoking(node, [*uses, *added], since_ms, as_root=as_root)
