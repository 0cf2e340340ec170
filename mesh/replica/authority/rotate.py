"""
Takeover with the recovery key: the founder's key is retired and this node leads.

The founder's entries that this node has seen stay valid, and existing members remain members. The
recovery key signs locally and is then discarded; its entries are admitted like a peer's.
"""

from __future__ import annotations

from collections.abc import Iterable

from capability.bodies import MEMBER, Grant, PinRow, Scope
from capability.entry import (
    KIND_GRANT,
    KIND_REVOKE,
    KIND_ROTATE,
    LANE_AUTHORITY,
    LANE_DATA,
    Entry,
    make_entry,
)
from capability.ids import ZERO_ID, NodeKey, root_worknode
from capability.keys import Signer
from capability.limits import CHAIN_DEPTH_MAX, NEVER_MS
from capability.links import Act
from capability.permissions import ALL
from capability.reserved import Cut, Rotate
from crdt.classes import frozen
from crdt.hlc import pack
from mesh.core.inputs import Now
from mesh.replica.authority.revoke import below, plan_of, tip_of
from mesh.replica.replica import Replica
from mesh.replica.state.entry_store import EntryStore


@frozen
class Takeover:
    """
    What the recovery key will sign, and the consequences.

    Attributes:
        rows: The last valid entries of each founder key; none for a key that is already retired.
        leaders: The grants of nodes that took over the mesh earlier.
        out: Keys that lose all permissions.
        lost: Local numbers of the stored entries that will become invalid.
    """

    rows: tuple[PinRow, ...]
    leaders: tuple[bytes, ...]
    out: tuple[NodeKey, ...]
    lost: tuple[int, ...]


def takeover_of(held: EntryStore, key: bytes, me: NodeKey, since_ms: int | None) -> Takeover:
    """Plan a takeover with the recovery key *key* from the current state."""
    ledger = held.ledger
    if ledger.rotation is not None:
        made = (act for act in ledger.links.made_by(b"") if act.header.author == key)
        leaders = [a for a in made if a.grant and a.counts and not ledger.cuts_of(a.id)]
        others = tuple(act.id for act in leaders if act.grant and act.grant.audience != me)
        plans = [plan_of(held, grant, since_ms) for grant in others]
        out = dict.fromkeys(author for plan in plans for author in plan.authors)
        lost = {n for plan in plans for n in plan.lost}
        return Takeover((), others, tuple(out), tuple(sorted(lost)))
    before = None if since_ms is None else pack(since_ms, 0)
    founders = sorted(ledger.links.roots)
    rows = []
    for root in founders:
        ends = (tip_of(held, root, lane, before) for lane in (LANE_AUTHORITY, LANE_DATA))
        rows.append(PinRow(root, *ends))
    gone = list(_beyond(held, rows))
    table = held.table
    lost = {n for act in gone for n in table.citing(act.id) if table.counts(n)}
    for row in rows:
        for lane, tip in ((LANE_AUTHORITY, row.auth), (LANE_DATA, row.data)):
            log, last = ledger.lane(row.author, lane), tip[0] if tip is not None else 0
            numbers = (table.number[each] for _, each in (log.held_from(last + 1) if log else ()))
            lost.update(n for n in numbers if table.counts(n))
    let_in = (act.grant.audience for act in gone if act.grant is not None)
    return Takeover(
        tuple(rows), (), tuple(dict.fromkeys([*founders, *let_in])), tuple(sorted(lost))
    )


def _beyond(held: EntryStore, rows: Iterable[PinRow]) -> Iterable[Act]:
    """Return the grants that founders issued after these cutoffs, and their descendants."""
    for row in rows:
        log = held.ledger.lane(row.author, LANE_AUTHORITY)
        last = row.auth[0] if row.auth is not None else 0
        for _, entry_id in log.held_from(last + 1) if log is not None else ():
            yield from below(held, entry_id)


def signed(
    replica: Replica,
    signer: Signer,
    plan: Takeover,
    *,
    since_ms: int | None,
    reason: str,
    now: Now,
) -> tuple[bytes, ...]:
    """Return the entries, signed by the recovery key, with which this node takes over."""
    held, author = replica.held, signer.public
    grant = Grant(
        audience=replica.author,
        akind=MEMBER,
        scopes=(Scope(0, (), root_worknode(replica.mesh_id)),),
        perms=ALL,
        max_depth=CHAIN_DEPTH_MAX,
        nbf_ms=0,
        exp_ms=NEVER_MS,
        caveats=(),
        label=replica.label(replica.author),
    )
    bodies = [(KIND_ROTATE, Rotate((author,), 1, ZERO_ID, plan.rows).encode())] * bool(plan.rows)
    for leader in plan.leaders:
        rows = plan_of(held, leader, since_ms).rows
        bodies.append((KIND_REVOKE, Cut(leader, (), rows, 0, reason).encode()))
    bodies.append((KIND_GRANT, grant.encode()))
    log = held.ledger.lane(author, LANE_AUTHORITY)
    seq, prev = log.tip if log is not None else (0, replica.mesh_id)
    hlc = max(pack(now.wall_ms, 0), held.clock.last)
    made: list[Entry] = []
    for at, (kind, body) in enumerate(bodies, 1):
        entry = make_entry(
            signer,
            mesh_id=replica.mesh_id,
            lane=LANE_AUTHORITY,
            seq=seq + at,
            prev=prev,
            hlc=hlc + at,
            kind=kind,
            leaf=b"",
            body=body,
        )
        made.append(entry)
        prev = entry.id
    return tuple(entry.encode() for entry in made)
