"""The writes that members who stay have lost to a revocation; see `mesh.replica.repair.undone`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.entry import LANE_DATA
from capability.ids import NodeKey
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.waits import new_wait
from mesh.engine.hello import is_member
from mesh.features.agents.principals import display_name
from mesh.features.reporting.waiting.waits import Found
from mesh.operations.context import Context
from mesh.replica.repair.undone import Undone, undone_entries
from mesh.worknode.syntax.text import iso

#: A revoker may have meant it, so the loss is named only for this long. A guess.
NAMED_MS: Final = 30 * 86_400_000


@define(eq=False)
class _Known:
    """By member: the state of the ledger and of its log, and its undone entries in that state."""

    by_member: dict[NodeKey, tuple[object, list[Undone]]] = field(factory=dict)


def undone_writes(context: Context) -> Iterator[Found]:
    node = context.node
    entry_store = node.replica.entry_store
    ledger = entry_store.ledger
    if entry_store.is_behind or not context.can_see(node.replica.store.root):
        return
    now = node.now()
    for member in sorted(ledger.members()) if ledger.has_cuts else ():
        has_lost_grant = any(ledger.cuts_of(it.id) for it in ledger.grants_held(member))
        if not (has_lost_grant and is_member(node.replica, member, now)):
            continue
        undone = _undone_of(context, member)
        stamps = (max(it.cut.header.hlc, entry_store.table.hlcs[it.n]) for it in undone)
        at_ms = milliseconds(max(stamps, default=0))
        if now.wall_ms - at_ms < NAMED_MS:
            writes = "a write" if len(undone) == 1 else f"{len(undone):,} writes"
            message = f"a revocation has undone {writes} of {display_name(context, member)}"
            short = member.hex()[:8]
            hint = f"see mesh audit {short}; to restore that, the founder runs: mesh adopt {short}"
            yield Found(new_wait("undone_writes", message, hint, since=iso(at_ms)), member.hex())


def _undone_of(context: Context, member: NodeKey) -> list[Undone]:
    entry_store = context.node.replica.entry_store
    ledger = entry_store.ledger
    lane = ledger.lane(member, LANE_DATA)
    state = id(entry_store), ledger.authority_version, len(lane or ()), lane and lane.floor
    known = context.services.get(_Known).by_member
    if member not in known or known[member][0] != state:
        known[member] = state, undone_entries(entry_store, member)
    return known[member][1]
