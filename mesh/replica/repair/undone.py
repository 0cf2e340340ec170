"""
The writes of a member who stays, which a revocation of one of its grants has undone.

An entry stands or falls with the one grant that it cites. If its author has another grant that
covers it, the author's node writes it again when the revocation arrives. An adoption would spare
that copy, but no later revocation could undo it.

Nothing links a copy to its original. Every node recognizes it by its operations and their times.
"""

from __future__ import annotations

from collections import defaultdict, deque
from typing import Final, NamedTuple

from capability.bodies import SESSION
from capability.entry import LANE_DATA
from capability.ids import NodeKey
from capability.links import AuthorityEntry
from capability.verdict import Verdict
from mesh.core.effects import Effect, Log
from mesh.core.inputs import Now
from mesh.replica.repair.reissue import Rewriter, identity_of
from mesh.replica.repair.rekeyed_rows import SealedRowFilter
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.writer import Writer

#: The entries that one revocation has written again, in one commit of about half a second.
REWRITTEN_MAX: Final = 1_000
#: Copies are looked for, and written, only this far behind the last undone entry. A guess.
_DISTANCE_MAX: Final = 5_000


class Undone(NamedTuple):
    """A data entry that is invalid, by its local number, and the first revocation to undo it."""

    n: int
    cut: AuthorityEntry


def voided_entries(entry_store: EntryStore, author: NodeKey) -> list[Undone]:
    """Return *author*'s entries behind a cutoff, in order. Cost: O(entries of revoked grants)."""
    ledger = entry_store.ledger
    table = entry_store.table
    found = []
    for grant in ledger.grants_held(author):
        cuts = sorted(ledger.cuts_of(grant.id), key=lambda cut: cut.header.hlc)
        for n in table.citing(grant.id) if cuts else ():
            is_void = table.verdicts[n] == Verdict.VOID and table.lanes[n] == LANE_DATA
            if is_void and table.authors[n] == author:
                ending = (cut for cut in cuts if _last_seq(cut, author) < table.seqs[n])
                if (cut := next(ending, None)) is not None:
                    found.append(Undone(n, cut))
    return sorted(found, key=lambda it: table.seqs[it.n])


def _last_seq(cut: AuthorityEntry, author: NodeKey) -> int:
    return (cut.tip(author, LANE_DATA) or (0,))[0]


def undone_entries(entry_store: EntryStore, author: NodeKey) -> list[Undone]:
    """Return those of `voided_entries` that were not meant for one session, and have no copy."""
    lane = entry_store.ledger.lane(author, LANE_DATA)
    table = entry_store.table
    # A pruning may have removed the copy of an older entry.
    voided = [
        it
        for it in voided_entries(entry_store, author)
        if lane is not None and table.seqs[it.n] > lane.floor and table.required[it.n]
    ]
    copied = copied_entries(entry_store, author, voided)
    return [it for it in voided if it.n not in copied and not _ends_session(entry_store, it.cut)]


def copied_entries(entry_store: EntryStore, author: NodeKey, voided: list[Undone]) -> set[int]:
    """Return the numbers of those *voided* entries that *author* has written again."""
    lane = entry_store.ledger.lane(author, LANE_DATA)
    if lane is None or not voided:
        return set()
    table = entry_store.table
    waiting: defaultdict[object, deque[Undone]] = defaultdict(deque)
    for it in voided:
        waiting[identity_of(entry_store, it.n)].append(it)
    copied = set[int]()
    last_seq = min(len(lane), table.seqs[voided[-1].n] + _DISTANCE_MAX)
    first_hlc = min(it.cut.header.hlc for it in voided)
    for seq in lane.seqs(table.seqs[voided[0].n] + 1, last_seq):
        n = table.number[lane.at(seq)]
        if table.hlcs[n] > first_hlc and table.leaves[n] != table.leaves[voided[0].n]:
            originals = waiting.get(identity_of(entry_store, n))
            if originals and table.seqs[originals[0].n] < seq:
                copied.add(originals.popleft().n)
        if len(copied) == len(voided):
            break
    return copied


def _ends_session(entry_store: EntryStore, cut: AuthorityEntry) -> bool:
    target = entry_store.ledger.links.acts.get(cut.cut.target) if cut.cut else None
    return target is not None and target.grant is not None and target.grant.akind == SESSION


def write_again(writer: Writer, now: Now) -> list[Effect]:
    """Copy the own entries that revocations have undone since the start, if a grant covers them."""
    entry_store = writer.entry_store
    table = entry_store.table
    if not writer.session_grants.candidates(b"", now):
        return []
    undone = undone_entries(entry_store, writer.author)
    recent = [it.n for it in undone if table.number[it.cut.id] > entry_store.startup_n]
    if not recent:
        return []
    written_since = writer.session_grants.tip(LANE_DATA)[0] - table.seqs[undone[-1].n]
    room = max(0, min(REWRITTEN_MAX, _DISTANCE_MAX - written_since))
    entries = [entry_store.read(n) for n in recent[:room]]
    rewriter = Rewriter(entry_store, writer, entries, SealedRowFilter(entry_store))
    effects: list[Effect] = []
    count = 0
    for entry in entries:
        if rewriter.is_covered(entry, now):
            effects += rewriter.write(entry, now)[1]
            count += 1
    return [*effects, Log("info", "entries.rewritten", (("entries", count),))] if count else []
