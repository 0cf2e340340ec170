"""Machines that have joined with a reusable ticket after its revocation."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ledger import Ledger
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.waits import new_wait
from mesh.engine.hello import is_member
from mesh.features.access.ticket_machines import Admission, admissions
from mesh.features.agents.principals import display_name
from mesh.features.reporting.waiting.waits import Found
from mesh.operations.context import Context
from mesh.replica.authority.reusable import reusable_tickets
from mesh.worknode.syntax.text import iso

_NAMED_MAX: Final = 3


@define
class _Cache:
    """The late admissions by ticket id, as of one digest of the authority lanes."""

    root: bytes = b""
    late: dict[bytes, list[Admission]] = field(factory=dict)


def late_machines(context: Context) -> Iterator[Found]:
    """Yield a cause for each such ticket, while one of those machines has access."""
    replica = context.node.replica
    now = context.node.now()
    if not context.can_see(replica.store.root):
        return
    cache = context.services.get(_Cache)
    if (root := replica.port.roots()[0]) != cache.root:
        cache.root, cache.late = root, dict(_late_admissions(replica.entry_store.ledger))
    for ticket, admitted in cache.late.items():
        late = [it for it in admitted if is_member(replica, it.machine, now)]
        if not late:
            continue
        names = ", ".join(display_name(context, it.machine) for it in late[:_NAMED_MAX])
        if len(late) > _NAMED_MAX:
            names += f" and {len(late) - _NAMED_MAX} more"
        short = ticket.hex()[:8]
        wait = new_wait(
            "joined_after_revocation",
            f"{names} joined with the ticket {short} after it was revoked",
            f"remove all its machines: mesh revoke {short} --machines; "
            f"or keep them: mesh revoke {short}",
            since=iso(milliseconds(min(it.hlc for it in late))),
        )
        yield Found(wait, ticket.hex())


def _late_admissions(ledger: Ledger) -> Iterator[tuple[bytes, list[Admission]]]:
    for ticket in reusable_tickets(ledger):
        grant = ticket.act.id
        # The machines of a revoked inviter need no person, since their admitters revoke them.
        cuts = [act for act in ledger.cuts_of(grant) if act.cut and act.cut.target == grant]
        if cuts:
            # Each revocation has shown a person the machines that stay, so the last one counts.
            revoked_hlc = max(act.header.hlc for act in cuts)
            yield grant, [it for it in admissions(ledger, ticket) if it.hlc > revoked_hlc]
