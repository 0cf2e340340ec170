"""
Revocation of grants: choosing the cutoff and finding the entries that become invalid.

A plan is computed from this node's entries and can be shown before anything is signed. It names the
last entry of every author who acts under the grant or under one delegated from it. Entries seen so
far stay valid, and later ones are invalid whatever their timestamp.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator

from capability.authority import Authority
from capability.bodies import CAVEAT_GRANTS, JOIN, MEMBER, PinRow, Tip
from capability.cuts import may_cut
from capability.entry import LANE_AUTHORITY, LANE_DATA
from capability.errors import CapabilityError
from capability.ids import NodeKey
from capability.links import AuthorityEntry
from crdt.classes import frozen
from crdt.hlc import pack
from mesh.core.effects import Effect
from mesh.core.errors import Denied, UsageError
from mesh.core.inputs import Now, Revoke
from mesh.replica.authority.cutting import PreparedCut, prepare_cut
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.grants import session_of
from mesh.replica.write.writer import Writer


@frozen
class RevocationPlan:
    """
    The content and consequences of revoking one grant.

    Attributes:
        rows: The last valid entry of each author.
        authors: The authors who lose the grant, starting with its audience.
        grants: The grant and all grants delegated from it.
        lost: Local numbers of the stored entries that will become invalid.
    """

    grant: bytes
    rows: tuple[PinRow, ...]
    authors: tuple[NodeKey, ...]
    grants: frozenset[bytes]
    lost: tuple[int, ...]


def membership_of(
    entry_store: EntryStore, author: NodeKey, *, with_revoked: bool = False
) -> list[bytes]:
    """
    Return the grants to revoke in order to remove the member *author* from the mesh.

    If it joined with a single-use ticket, this is the ticket's own grant, because anyone with the
    ticket could otherwise admit another node with it.
    """
    grants = []
    for issued in entry_store.ledger.grants_held(author):
        is_member = issued.counts and issued.grant is not None and issued.grant.akind == MEMBER
        if is_member and (with_revoked or not entry_store.ledger.cuts_of(issued.id)):
            by = issued.under
            single = by is not None and by.akind == JOIN and by.grant is not None
            uses = by.grant.caveat(CAVEAT_GRANTS) if single and by and by.grant else None
            grants.append(issued.header.leaf if uses == 1 else issued.id)
    return list(dict.fromkeys(grants))


def session_grants_of(
    entry_store: EntryStore, author: NodeKey, session: bytes, *, with_revoked: bool = False
) -> list[bytes]:
    """Return the grants to revoke so that a named session of *author* can no longer write."""
    return [
        issued.id
        for issued in entry_store.ledger.grants_held(author)
        if issued.counts
        and issued.grant is not None
        and issued.header.author == author
        and session_of(issued.grant) == session
        and (with_revoked or not entry_store.ledger.cuts_of(issued.id))
    ]


def plan_revocation(entry_store: EntryStore, grant: bytes, since_ms: int | None) -> RevocationPlan:
    """
    Plan a grant's revocation: each author's last valid entry, and the writes lost.

    With *since_ms*, writes from that time on are invalidated too. Cost: O(delegated grants).
    """
    delegated = list(delegated_grants(entry_store, grant))
    authors = {
        issued.grant.audience: issued.grant.akind
        for issued in delegated
        if issued.grant is not None
    }
    rows: dict[NodeKey, PinRow] = {}
    for author, akind in authors.items():
        # Members admitted by a ticket must stay known, or peers would drop their entries.
        before = None if since_ms is None or akind == JOIN else pack(since_ms, 0)
        tips = (tip_of(entry_store, author, lane, before) for lane in (LANE_AUTHORITY, LANE_DATA))
        rows[author] = PinRow(author, *tips)
    void: set[bytes] = set()
    lost: list[int] = []
    table = entry_store.table
    for issued in delegated:
        for n in table.citing(issued.id):
            tip = (rows[table.authors[n]].auth, rows[table.authors[n]].data)[table.lanes[n]]
            is_lost = issued.id in void or tip is None or table.seqs[n] > tip[0]
            if is_lost and table.should_apply(n) and n not in table.adopted:
                lost.append(n)
                void.add(table.ids[n])
    cutoffs = tuple(
        rows[author] for author in sorted(rows) if rows[author] != PinRow(author, None, None)
    )
    grants = frozenset(issued.id for issued in delegated)
    return RevocationPlan(grant, cutoffs, tuple(authors), grants, tuple(sorted(lost)))


def delegated_grants(entry_store: EntryStore, grant: bytes) -> Iterator[AuthorityEntry]:
    """Yield the grant and the valid grants delegated from it, parents first."""
    queue = [grant]
    for grant_id in queue:
        issued = entry_store.ledger.links.acts.get(grant_id)
        if issued is not None and issued.counts and issued.confers is not None:
            yield issued
            queue += [child.id for child in entry_store.ledger.links.issued_under(grant_id)]


def tip_of(entry_store: EntryStore, author: NodeKey, lane: int, before: int | None) -> Tip | None:
    """
    Return the (seq, id) at which a cut should end a lane, or None.

    That is its last required entry; with *before*, the last older than that timestamp.
    """
    covered = entry_store.ledger.covered(author, lane)
    log = entry_store.ledger.lane(author, lane)
    if covered is None or log is None:
        return None
    path = entry_store.ledger.pinned(author, lane)
    table = entry_store.table

    def at(seq: int) -> bytes:
        return (path.beyond_trunk(seq) if path is not None else None) or log.at(seq)

    seq = covered[0]
    if before is not None:
        seqs = [*log.seqs(1, seq)] if log.floor else range(1, seq + 1)
        count = bisect_left(seqs, before, key=lambda n: table.hlcs[table.number[at(n)]])
        seq = seqs[count - 1] if count else 0
    return (seq, at(seq)) if seq else None


def may_revoke(writer: Writer, grant: bytes, now: Now) -> Authority | None:
    """Return a grant of this node that entitles it to revoke *grant*, or None."""
    issued = writer.entry_store.ledger.links.acts.get(grant)
    if issued is None or issued.confers is None:
        return None
    candidates = writer.session_grants.candidates(b"", now)
    return next(
        (
            by
            for by in candidates
            if not by.bars_authority_entries() and may_cut(by, issued.confers)
        ),
        None,
    )


def revocable(writer: Writer, grant: bytes, member: NodeKey | None, now: Now) -> list[bytes]:
    """
    Return the ids of grants that this node can revoke so that *member* loses *grant*.

    This is *grant* itself if possible. If it is a ticket's grant that this node cannot revoke, the
    result is those of *member*'s grants under it that this node can.
    """
    if may_revoke(writer, grant, now):
        return [grant]
    children = writer.entry_store.ledger.links.issued_under(grant)
    member_grants = [
        issued.id
        for issued in children
        if issued.grant is not None and issued.grant.audience == member
    ]
    return [grant_id for grant_id in member_grants if may_revoke(writer, grant_id, now)]


def requested_cut(
    entry_store: EntryStore, request: Revoke, grant: bytes, revoker: NodeKey, by: Authority
) -> PreparedCut:
    """Prepare the revocation of one of the request's grants."""
    plan = plan_revocation(entry_store, grant, request.since_ms)
    try:
        return prepare_cut(
            entry_store, plan, revoker, by, request.reason, is_for_one_item=request.is_for_one_item
        )
    except CapabilityError as error:
        raise UsageError(str(error)) from error


def revoke(writer: Writer, request: Revoke, now: Now) -> tuple[list[Effect], tuple[bytes, ...]]:
    """
    Sign a revocation for each requested grant. Return the effects and the revocations' ids.

    Raises:
        Denied: This node cannot revoke one of the grants. Nothing was changed.
    """
    writer.may_write(LANE_AUTHORITY)
    effects = writer.seal()
    cuts = []
    for grant in request.grants:
        by = may_revoke(writer, grant, now)
        if by is None:
            raise Denied(
                "cannot revoke that grant: this node did not issue it, directly or through other "
                "members",
                hint="ask the node that invited that member, or the founder of the mesh",
            )
        cuts.append(requested_cut(writer.entry_store, request, grant, writer.author, by))

    def sign(kind: int, body: bytes, leaf: bytes) -> Tip:
        effects.extend(writer.issue(kind, body, leaf, now)[0])
        return writer.session_grants.tip(LANE_AUTHORITY)

    return effects, tuple(cut.sign(sign) for cut in cuts)
