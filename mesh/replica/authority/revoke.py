"""
Taking grants back: what a revocation names, and what stops counting by it.

The plan is made from what this node holds, and shown before anything is signed. It names the last
entry of everybody who acts under the grant, or under one that was passed on from it, so that what
was seen by then goes on counting and nothing that is written later, under whatever date, ever does.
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
from mesh.replica.state.entry_store import Held
from mesh.replica.write.grants import session_of
from mesh.replica.write.writer import Writer


@frozen
class Plan:
    """
    What the revocation of one grant says and does.

    Attributes:
        rows: The last entries that count, of each author.
        authors: Who can do nothing more by it, the grant's own audience first.
        grants: It, and all that were passed on from it.
        lost: Numbers of the held entries that count now and will not.
    """

    grant: bytes
    rows: tuple[PinRow, ...]
    authors: tuple[NodeKey, ...]
    grants: frozenset[bytes]
    lost: tuple[int, ...]


def membership_of(held: Held, author: NodeKey) -> list[bytes]:
    """
    The grants to take back so that *author* is no member any more.

    Who came by a ticket of one use loses that: its key could else sign for another.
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


def session_grants_of(held: Held, author: NodeKey, session: bytes) -> list[bytes]:
    """The grants to take back so that a named session of *author* writes no more."""
    return [
        act.id
        for act in held.ledger.grants_held(author)
        if act.counts
        and act.grant is not None
        and act.header.author == author
        and session_of(act.grant) == session
        and not held.ledger.cuts_of(act.id)
    ]


def plan_of(held: Held, grant: bytes, since_ms: int | None) -> Plan:
    """What the revocation of a held grant would say, with all that is held now. Cost: O(below)."""
    made = list(below(held, grant))
    authors = {act.grant.audience: act.grant.akind for act in made if act.grant is not None}
    rows: dict[NodeKey, PinRow] = {}
    for author, akind in authors.items():
        # Whom a ticket let in stays known, or nobody would keep what he wrote.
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


def below(held: Held, grant: bytes) -> Iterator[Act]:
    """The grant and those that were passed on from it and count, parents first."""
    queue = [grant]
    for here in queue:
        act = held.ledger.links.acts.get(here)
        if act is not None and act.counts and act.passes is not None:
            yield act
            queue += [made.id for made in held.ledger.links.made_by(here)]


def tip_of(held: Held, author: NodeKey, lane: int, before: int | None) -> Tip | None:
    """The last required entry of a lane, of those with a stamp below *before*."""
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
    """The authority by which this node may take back a grant, None if it has none."""
    act = writer.held.ledger.links.acts.get(grant)
    if act is None or act.passes is None:
        return None
    mine = writer.standing.candidates(b"", now)
    return next((by for by in mine if not by.bars_acts() and may_cut(by, act.passes)), None)


def revocable(writer: Writer, grant: bytes, whom: NodeKey | None, now: Now) -> list[bytes]:
    """
    What this node may take back so that *whom* has nothing more by a held grant.

    That is the grant; or, where it is a ticket of somebody who ranks as this node does, what the
    ticket's key made of it.
    """
    if may_revoke(writer, grant, now):
        return [grant]
    made = writer.held.ledger.links.made_by(grant)
    theirs = [act.id for act in made if act.grant is not None and act.grant.audience == whom]
    return [each for each in theirs if may_revoke(writer, each, now)]


def revoke(writer: Writer, request: Revoke, now: Now) -> tuple[list[Effect], tuple[bytes, ...]]:
    """
    Take grants back: effects and the ids of the revocations.

    Raises:
        Denied: One of them is not this node's to take back; nothing changed.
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
