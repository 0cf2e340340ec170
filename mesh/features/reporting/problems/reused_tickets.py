"""Ordinary tickets with which two machines have joined, which voids the work of one or both."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.entry import LANE_AUTHORITY, LANE_DATA
from crdt.hlc import milliseconds
from mesh.core.status_texts import TICKET_REUSED, TICKET_REUSED_REMEDY
from mesh.core.waits import new_wait
from mesh.features.reporting.waiting.waits import Found
from mesh.operations.context import Context
from mesh.worknode.syntax.text import iso

#: No state ends this cause, so it lasts for a week from the machines' last known entry.
REPORTED_MS: Final = 7 * 86_400_000
_NAMED_MAX: Final = 3


def reused_tickets(context: Context) -> Iterator[Found]:
    """Yield a cause for each such ticket. A node may have the proof without the voided entries."""
    replica = context.node.replica
    ledger = replica.entry_store.ledger
    for key, lane in replica.forked() if context.can_see(replica.store.root) else ():
        proof = replica.port.fork_proof(key, lane)
        if lane != LANE_AUTHORITY or proof is None or not ledger.join_keys.is_join_key(key):
            continue
        used_hlc = last_hlc = max(half.header.hlc for half in proof)
        voided = []
        for act in ledger.links.issued_under(proof[0].header.leaf):
            if act.grant and not act.counts and (log := ledger.lane(act.grant.audience, LANE_DATA)):
                entries = "1 entry" if len(log) == 1 else f"{len(log)} entries"
                voided.append(f"{entries} of {act.grant.label}")
                last_hlc = max(last_hlc, log.facts(len(log))[0])
        if milliseconds(last_hlc) + REPORTED_MS > context.node.now().wall_ms:
            known = f", including {', '.join(voided[:_NAMED_MAX])}" if voided else ""
            since = iso(milliseconds(used_hlc))
            wait = new_wait(
                "ticket_reused", TICKET_REUSED + known, TICKET_REUSED_REMEDY, since=since
            )
            yield Found(wait, key.hex())
