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
from capability.entry import KIND_REVOKE, LANE_AUTHORITY, LANE_DATA
from capability.errors import CapabilityError
from capability.ids import NodeKey
from capability.limits import PIN_ROWS_MAX
from capability.links import Act
from capability.reserved import Cut
from crdt.classes import frozen
from crdt.hlc import pack
from mesh.core.effects import Effect
from mesh.core.errors import Denied, Precondition, UsageError
from mesh.core.inputs import Now, Revoke
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.grants import session_of
from mesh.replica.write.writer import Writer


@frozen
class Plan:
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


def membership_of(held: EntryStore, author: NodeKey) -> list[bytes]:
    """
    Return the grants to revoke in order to end the membership of *author*.

    For a single-use ticket this is the ticket's grant, because its key could otherwise admit
    another node.
    """
    found = []
    for act in held.ledger.grants_held(author):
        is_member = act.counts and act.grant is not None and act.grant.akind == MEMBER
        if is_member and not held.ledger.cuts_of(act.id):
            by = act.under
            single = by is not None and by.akind == JOIN and by.grant is not None
            uses = by.grant.caveat(CAVEAT_GRANTS) if single and by and by.grant else None
            found.append(act.header.leaf if uses == 1 else act.id)
    return list(dict.fromkeys(found))


def session_grants_of(held: EntryStore, author: NodeKey, session: bytes) -> list[bytes]:
    """Return the grants to revoke so that a named session of *author* can no longer write."""
    return [
        act.id
        for act in held.ledger.grants_held(author)
        if act.counts
        and act.grant is not None
        and act.header.author == author
        and session_of(act.grant) == session
        and not held.ledger.cuts_of(act.id)
    ]


def plan_of(held: EntryStore, grant: bytes, since_ms: int | None) -> Plan:
    """Plan the revocation of a stored grant from the current state. Cost: O(delegated grants)."""
    made = list(below(held, grant))
    authors = {act.grant.audience: act.grant.akind for act in made if act.grant is not None}
    rows: dict[NodeKey, PinRow] = {}
    for author, akind in authors.items():
        # Members admitted by a ticket must stay known, or peers would drop their entries.
        before = None if since_ms is None or akind == JOIN else pack(since_ms, 0)
        tips = (tip_of(held, author, lane, before) for lane in (LANE_AUTHORITY, LANE_DATA))
        rows[author] = PinRow(author, *tips)
    void: set[bytes] = set()
    lost: list[int] = []
    table = held.table
    for act in made:
        for n in table.citing(act.id):
            tip = (rows[table.authors[n]].auth, rows[table.authors[n]].data)[table.lanes[n]]
            is_lost = act.id in void or tip is None or table.seqs[n] > tip[0]
            if is_lost and table.counts(n):
                lost.append(n)
                void.add(table.ids[n])
    named = tuple(
        rows[author] for author in sorted(rows) if rows[author] != PinRow(author, None, None)
    )
    grants = frozenset(act.id for act in made)
    return Plan(grant, named, tuple(authors), grants, tuple(sorted(lost)))


def below(held: EntryStore, grant: bytes) -> Iterator[Act]:
    """Yield the grant and the valid grants delegated from it, parents first."""
    queue = [grant]
    for here in queue:
        act = held.ledger.links.acts.get(here)
        if act is not None and act.counts and act.passes is not None:
            yield act
            queue += [made.id for made in held.ledger.links.made_by(here)]


def tip_of(held: EntryStore, author: NodeKey, lane: int, before: int | None) -> Tip | None:
    """Return a lane's last required entry with a timestamp below *before*."""
    covered, log = held.ledger.covered(author, lane), held.ledger.lane(author, lane)
    if covered is None or log is None:
        return None
    path, table = held.ledger.pinned(author, lane), held.table

    def at(seq: int) -> bytes:
        return (path.beyond_trunk(seq) if path is not None else None) or log.at(seq)

    seq = covered[0]
    if before is not None:
        seq = bisect_left(range(1, seq + 1), before, key=lambda n: table.hlcs[table.number[at(n)]])
    return (seq, at(seq)) if seq else None


def may_revoke(writer: Writer, grant: bytes, now: Now) -> Authority | None:
    """Return the authority under which this node can revoke a grant, or None."""
    act = writer.held.ledger.links.acts.get(grant)
    if act is None or act.passes is None:
        return None
    mine = writer.standing.candidates(b"", now)
    return next((by for by in mine if not by.bars_acts() and may_cut(by, act.passes)), None)


def revocable(writer: Writer, grant: bytes, whom: NodeKey | None, now: Now) -> list[bytes]:
    """
    Return what this node can revoke so that *whom* loses a stored grant.

    This is the grant itself or, for a ticket issued by a node of equal rank, the grants that the
    ticket's key has issued.
    """
    if may_revoke(writer, grant, now):
        return [grant]
    made = writer.held.ledger.links.made_by(grant)
    theirs = [act.id for act in made if act.grant is not None and act.grant.audience == whom]
    return [each for each in theirs if may_revoke(writer, each, now)]


def revoke(writer: Writer, request: Revoke, now: Now) -> tuple[list[Effect], tuple[bytes, ...]]:
    """
    Revoke grants. Return the effects and the ids of the revocations.

    Raises:
        Denied: This node cannot revoke one of the grants. Nothing was changed.
    """
    writer.may_write(LANE_AUTHORITY)
    effects = writer.seal()
    bodies = []
    for grant in request.grants:
        by = may_revoke(writer, grant, now)
        if by is None:
            raise Denied(
                "cannot revoke that grant: this node is neither its issuer nor above the issuer",
                hint="ask the node that invited that member, or the founder of the mesh",
            )
        rows = plan_of(writer.held, grant, request.since_ms).rows
        if len(rows) > PIN_ROWS_MAX:
            raise Precondition(
                f"{len(rows)} keys have written under this grant, one revocation names at most "
                f"{PIN_ROWS_MAX}",
                hint="first revoke some of the members that it admitted",
            )
        try:
            bodies.append((Cut(grant, (), rows, 0, request.reason).encode(), by.leaf))
        except CapabilityError as error:
            raise UsageError(str(error)) from error
    ids = []
    for body, leaf in bodies:
        more, entry_id = writer.issue(KIND_REVOKE, body, leaf, now)
        effects += more
        ids.append(entry_id)
    return effects, tuple(ids)
