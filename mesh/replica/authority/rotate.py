"""
Takeover with the recovery key: the founder's key is retired and this node leads.

The founder's entries that this node has seen stay valid, and existing members remain members. The
recovery key signs locally and is then discarded; its entries are admitted like a peer's.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import batched

from capability.bodies import MEMBER, Grant, PinRow, Scope, Tip
from capability.entry import (
    KIND_GRANT,
    KIND_KEYS,
    KIND_ROTATE,
    LANE_AUTHORITY,
    LANE_DATA,
    Entry,
    make_entry,
)
from capability.ids import ZERO_ID, NodeKey, root_worknode
from capability.key_shares import Keys, Share
from capability.keys import Signer
from capability.limits import CHAIN_DEPTH_MAX, NEVER_MS, SHARES_MAX
from capability.links import AuthorityEntry
from capability.permissions import ALL
from capability.reserved import Rotate
from crdt.classes import frozen
from crdt.hlc import pack
from mesh.core.inputs import Now, Revoke
from mesh.replica.authority.revoke import delegated_grants, plan_revocation, requested_cut, tip_of
from mesh.replica.replica import Replica
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.keychain import Keychain


@frozen
class Takeover:
    """
    What the recovery key will sign, and the consequences.

    Attributes:
        rows: The last valid entries of each founder key. Empty if an earlier takeover retired them.
        leaders: The grants of nodes that took over the mesh earlier, which will be revoked.
        out: Keys that lose all permissions.
        lost: Numbers of the stored entries that will become invalid.
        grants: The grants that end.
    """

    rows: tuple[PinRow, ...]
    leaders: tuple[bytes, ...]
    out: tuple[NodeKey, ...]
    lost: tuple[int, ...]
    grants: frozenset[bytes]


def plan_takeover(
    entry_store: EntryStore, key: bytes, own_key: NodeKey, since_ms: int | None
) -> Takeover:
    """Plan to replace the founder, or a node that took over earlier, with the recovery *key*."""
    ledger = entry_store.ledger
    if ledger.rotation is not None:
        recovery_grants = (
            issued for issued in ledger.links.issued_under(b"") if issued.header.author == key
        )
        leaders = [a for a in recovery_grants if a.grant and a.counts and not ledger.cuts_of(a.id)]
        others = tuple(
            issued.id for issued in leaders if issued.grant and issued.grant.audience != own_key
        )
        plans = [plan_revocation(entry_store, grant, since_ms) for grant in others]
        excluded = dict.fromkeys(author for plan in plans for author in plan.authors)
        lost = {n for plan in plans for n in plan.lost}
        ended = frozenset(grant for plan in plans for grant in plan.grants)
        return Takeover((), others, tuple(excluded), tuple(sorted(lost)), ended)
    before = None if since_ms is None else pack(since_ms, 0)
    founders = sorted(ledger.links.roots)
    rows = []
    for root in founders:
        tips = (tip_of(entry_store, root, lane, before) for lane in (LANE_AUTHORITY, LANE_DATA))
        rows.append(PinRow(root, *tips))
    late_grants = list(_grants_after(entry_store, rows))
    table = entry_store.table
    lost = {n for issued in late_grants for n in table.citing(issued.id) if table.should_apply(n)}
    for row in rows:
        for lane, tip in ((LANE_AUTHORITY, row.auth), (LANE_DATA, row.data)):
            log, last = ledger.lane(row.author, lane), tip[0] if tip is not None else 0
            numbers = (
                table.number[entry_id] for _, entry_id in (log.stored_from(last + 1) if log else ())
            )
            lost.update(n for n in numbers if table.should_apply(n))
    admitted = (issued.grant.audience for issued in late_grants if issued.grant is not None)
    out = tuple(dict.fromkeys([*founders, *admitted]))
    ended = frozenset(issued.id for issued in late_grants)
    return Takeover(tuple(rows), (), out, tuple(sorted(lost)), ended)


def _grants_after(entry_store: EntryStore, rows: Iterable[PinRow]) -> Iterable[AuthorityEntry]:
    """Yield the grants that authors issued after their cutoffs *rows*, and their descendants."""
    for row in rows:
        log = entry_store.ledger.lane(row.author, LANE_AUTHORITY)
        last = row.auth[0] if row.auth is not None else 0
        for _, entry_id in log.stored_from(last + 1) if log is not None else ():
            yield from delegated_grants(entry_store, entry_id)


def sign_takeover(
    replica: Replica,
    signer: Signer,
    plan: Takeover,
    *,
    since_ms: int | None,
    reason: str,
    now: Now,
) -> tuple[bytes, ...]:
    """
    Return the entries, signed by the recovery key, that give this node control of the mesh.

    The first takeover of a mesh retires its founder's key. A later one instead revokes the nodes
    that took over before. Both then grant this node all permissions.
    """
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
    log = _RecoveryLog(replica, signer, now)
    if plan.rows:
        log.sign(KIND_ROTATE, Rotate((signer.public,), 1, ZERO_ID, plan.rows).encode(), b"")
    log.revoke(Revoke(0, plan.leaders, since_ms, reason))
    log.sign(KIND_GRANT, grant.encode(), b"")
    for keys in _lacking_keys(replica, signer):
        log.sign(KIND_KEYS, keys.encode(), b"")
    return log.encoded()


def _lacking_keys(replica: Replica, signer: Signer) -> Iterator[Keys]:
    """Yield the root keys that the recovery key has, and this node lacks as a restricted member."""
    entry_store = replica.entry_store
    held = Keychain.of(entry_store.ledger, signer).all_keys()
    lacking = (it for it in held if not entry_store.keychain.covers(it.tree.epoch, [it.path]))
    shares = (Share.of(it.tree, it.scope, replica.author, replica.mesh_id) for it in lacking)
    for some in batched(shares, SHARES_MAX, strict=False):
        yield Keys.of(some[0].epoch, (), some)


def sign_revocations(
    replica: Replica, signer: Signer, request: Revoke, now: Now
) -> tuple[tuple[bytes, ...], list[bytes]]:
    """Return the entries by which the recovery key revokes grants, and the revocations' ids."""
    log = _RecoveryLog(replica, signer, now)
    revocations = log.revoke(request)
    return log.encoded(), revocations


class _RecoveryLog:
    """New entries of the recovery key, which follow those that this node has."""

    def __init__(self, replica: Replica, signer: Signer, now: Now) -> None:
        self._replica = replica
        self._signer = signer
        entry_store = replica.entry_store
        log = entry_store.ledger.lane(signer.public, LANE_AUTHORITY)
        self._tip: Tip = log.tip if log is not None else (0, replica.mesh_id)
        self._hlc = max(pack(now.wall_ms, 0), entry_store.clock.last)
        self._entries: list[Entry] = []

    def sign(self, kind: int, body: bytes, leaf: bytes) -> Tip:
        seq, prev = self._tip
        self._hlc += 1
        entry = make_entry(
            self._signer,
            mesh_id=self._replica.mesh_id,
            lane=LANE_AUTHORITY,
            seq=seq + 1,
            prev=prev,
            hlc=self._hlc,
            kind=kind,
            leaf=leaf,
            body=body,
        )
        self._entries.append(entry)
        self._tip = (seq + 1, entry.id)
        return self._tip

    def revoke(self, request: Revoke) -> list[bytes]:
        entry_store = self._replica.entry_store
        root = entry_store.ledger.links.root
        return [
            requested_cut(entry_store, request, grant, self._signer.public, root).sign(self.sign)
            for grant in request.grants
        ]

    def encoded(self) -> tuple[bytes, ...]:
        return tuple(entry.encode() for entry in self._entries)
