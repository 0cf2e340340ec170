"""Helpers for testing a single Raft voter with a scripted log and messages."""

from __future__ import annotations

from random import Random

from mesh.consensus import (
    Append,
    Appended,
    Committed,
    Effect,
    Entry,
    PersistLog,
    Raft,
    RaftMessage,
    RequestVote,
    Saved,
    SendMessage,
    Snapshot,
    Vote,
)
from mesh.consensus.election import ELECTION_MS_MAX
from tests.mesh.consensus.group import A, B, C

#: Later than any initial election timeout.
LATE = ELECTION_MS_MAX


def entries(*terms: int, after: int = 0) -> tuple[Entry, ...]:
    """Return entries with these terms and distinct commands."""
    numbered = enumerate(terms, start=after + 1)
    return tuple(Entry(index, term, b"%d of term %d" % (index, term)) for index, term in numbered)


def voter(
    *terms: int,
    term: int = 0,
    vote: bytes = b"",
    voters: tuple[bytes, ...] = (A, B, C),
    snapshot: Snapshot | None = None,
) -> Raft:
    """The voter A, whose log has entries of these terms."""
    start = snapshot or Snapshot(0, 0, voters, b"")
    log = entries(*terms, after=start.index)
    saved = Saved(start, max(term, *terms, start.term), vote, log)
    return Raft.load(A, saved, Random(1), 0)


def append(
    term: int, *terms: int, after: tuple[int, int] = (0, 0), commit: int = 0, number: int = 1
) -> Append:
    """Return a leader's `Append` with entries of these terms, after (index, term)."""
    return Append(term, number, *after, entries(*terms, after=after[0]), commit)


def vote_request(
    term: int, last: tuple[int, int], *, is_prevote: bool = False, is_transfer: bool = False
) -> RequestVote:
    """A request for votes; *last* is (index, term) of the candidate's last entry."""
    return RequestVote(term, *last, is_prevote, is_transfer)


def only_message(effects: list[Effect]) -> RaftMessage:
    """Return the only message that *effects* send."""
    (tell,) = (effect for effect in effects if isinstance(effect, SendMessage))
    return tell.message


def sent_by_voter(effects: list[Effect]) -> dict[bytes, RaftMessage]:
    """Return the last message that *effects* send to each voter."""
    return {effect.to: effect.message for effect in effects if isinstance(effect, SendMessage)}


def committed(effects: list[Effect]) -> list[int]:
    return [effect.entry.index for effect in effects if isinstance(effect, Committed)]


def persisted(effects: list[Effect]) -> list[tuple[int, int]]:
    """Return (index, term) of the entries that *effects* persist."""
    logs = [effect.entries for effect in effects if isinstance(effect, PersistLog)]
    return [(entry.index, entry.term) for log in logs for entry in log]


def matching(term: int, index: int, *, number: int = 1) -> Appended:
    return Appended(term, number, True, index, 0)


def candidate(*terms: int, voters: tuple[bytes, ...] = (A, B, C)) -> tuple[Raft, list[Effect]]:
    """Return voter A after it has won the PreVote, and its resulting effects."""
    raft = voter(*terms, voters=voters)
    raft.tick(LATE)
    effects: list[Effect] = []
    for other in voters[1 : len(voters) // 2 + 1]:
        effects = raft.handle(other, Vote(raft.term + 1, True, True), LATE)
    return raft, effects


def leader(*terms: int, voters: tuple[bytes, ...] = (A, B, C)) -> tuple[Raft, list[Effect]]:
    """Return voter A after a bare majority has elected it, and its resulting effects."""
    raft, effects = candidate(*terms, voters=voters)
    for other in voters[1 : len(voters) // 2 + 1]:
        effects = raft.handle(other, Vote(raft.term, True, False), LATE)
    assert raft.is_leader
    return raft, effects
