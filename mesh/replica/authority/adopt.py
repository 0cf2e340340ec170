"""
Adoption: making a member's invalid entries valid under this node's authority.

The entries keep their author and their place in the log. An adopted operation is valid if this node
could have written it.
"""

from __future__ import annotations

from collections.abc import Iterable

from capability.authority import Authority
from capability.entry import KIND_ADOPT, LANE_AUTHORITY, LANE_DATA
from capability.forks import is_above
from capability.ids import NodeKey, WorknodeId
from capability.limits import ADOPTS_MAX
from capability.reserved import Adopt as Body
from capability.reserved import Adoption
from capability.verdict import Verdict
from mesh.core.effects import Effect
from mesh.core.errors import Denied, Precondition
from mesh.core.inputs import Adopt, Now
from mesh.replica.repair.undone import copied_entries, voided_entries
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.writer import Writer


def adoptable_entries(
    entry_store: EntryStore, author: NodeKey, node: WorknodeId | None
) -> list[int]:
    """Return the numbers of *author*'s adoptable entries, ascending; only on *node* if given."""
    table = entry_store.table
    lane = entry_store.ledger.lane(author, LANE_DATA)
    covered = entry_store.ledger.covered(author, LANE_DATA)
    if lane is None or covered is None:
        return []
    touching = None if node is None else set(entry_store.touching(node))
    copied = copied_entries(entry_store, author, voided_entries(entry_store, author))
    numbers = (table.number[entry_id] for _, entry_id in lane.stored_from(1))
    return [
        n
        for n in numbers
        if table.verdicts[n] != Verdict.COUNTS
        and table.required[n]
        and n not in copied
        and (touching is None or n in touching)
    ]


def may_adopt(writer: Writer, author: NodeKey, now: Now) -> Authority | None:
    """
    Return the authority under which this node can adopt entries of *author*, or None.

    It must have a lower rank than one of the author's grants, and either be its ancestor or allow
    revocation on everything that it covers.
    """
    granted = [passes for _, passes in writer.entry_store.ledger.grants_to(author)]
    candidates = (
        authority
        for authority in writer.session_grants.candidates(b"", now)
        if not authority.bars_authority_entries()
    )
    return next(
        (
            authority
            for authority in candidates
            if any(is_above(authority, passes) for passes in granted)
        ),
        None,
    )


def ranges_of(entry_store: EntryStore, entries: Iterable[int]) -> list[Adoption]:
    """Return the fewest ranges that cover the data entries with these numbers, in order."""
    table = entry_store.table
    ranges = list[Adoption]()
    for author, seq, n in sorted((table.authors[n], table.seqs[n], n) for n in entries):
        is_next = ranges and (ranges[-1].author, ranges[-1].last_seq) == (author, seq - 1)
        first = ranges.pop().first_seq if is_next else seq
        ranges.append(Adoption(author, first, seq, table.ids[n]))
    return ranges


def adopt(writer: Writer, request: Adopt, now: Now) -> tuple[list[Effect], bytes]:
    """
    Make another member's invalid entries valid. Return the effects and the adoption's id.

    Raises:
        Denied: This node neither delegated the author's grant nor may revoke it. Nothing was
            changed.
    """
    writer.may_write(LANE_AUTHORITY)
    by = may_adopt(writer, request.author, now)
    if by is None:
        raise Denied(
            "cannot make these rejected writes valid again: this node did not admit their "
            "author to the mesh, directly or through other members",
            hint="run this on the node that invited the author, or on the mesh's founder",
        )
    ranges = ranges_of(writer.entry_store, request.entries)
    if len(ranges) > ADOPTS_MAX:
        raise Precondition(
            "cannot make this member's rejected writes valid again in one step: they are in "
            f"{len(ranges)} separate ranges of its log, and the limit is {ADOPTS_MAX}",
            hint="use --on to restore the writes to one item at a time",
        )
    return writer.issue(KIND_ADOPT, Body(tuple(ranges)).encode(), by.leaf, now)
