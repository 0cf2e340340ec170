"""Figure 2 of the Raft paper, clause by clause, and figure 13 (snapshots)."""

from __future__ import annotations

import pytest

from mesh.consensus import (
    Append,
    Appended,
    Entry,
    Install,
    Installed,
    PersistLog,
    PersistSnapshot,
    PersistVote,
    RequestVote,
    Restored,
    SendMessage,
    Snapshot,
    Vote,
    log,
)
from mesh.consensus.election import BEAT_MS, ELECTION_MS_MAX, ELECTION_MS_MIN
from tests.mesh.consensus.group import A, B, C, D, E
from tests.mesh.consensus.single_voter import (
    LATE,
    append,
    candidate,
    committed,
    entries,
    leader,
    matching,
    only_message,
    persisted,
    sent_by_voter,
    vote_request,
    voter,
)

# State: term, vote and log are persisted before any response.


def test_vote_is_persisted_before_it_is_sent() -> None:
    effects = voter().handle(B, vote_request(1, (0, 0)), 0)
    assert effects == [PersistVote(1, B), SendMessage(B, Vote(1, True, False))]


def test_entries_are_persisted_before_they_are_acknowledged() -> None:
    effects = voter(term=1).handle(B, append(1, 1), 0)
    assert effects == [PersistLog(entries(1)), SendMessage(B, matching(1, 1))]


# AppendEntries, as it is received.


def test_1_entries_of_an_earlier_term_are_refused() -> None:
    raft = voter(1, 2)
    assert only_message(raft.handle(B, append(1, 1, after=(1, 1)), 0)) == Appended(
        2, 1, False, 0, 0
    )
    assert raft.leader is None


def test_1_late_message_from_an_earlier_leader_is_no_violation() -> None:
    raft = voter(1, 2)
    raft.handle(B, append(2, after=(2, 2), commit=2), 0)
    assert persisted(raft.handle(C, append(1, 1, after=(1, 1)), 0)) == []


def test_2_entries_are_refused_without_their_predecessor() -> None:
    raft = voter(1, 1)
    assert only_message(raft.handle(B, append(2, 2, after=(5, 2)), 0)) == Appended(
        2, 1, False, 2, 1
    )
    assert only_message(raft.handle(B, append(2, 2, after=(2, 2)), 0)) == Appended(
        2, 1, False, 2, 1
    )


def test_3_conflicting_entry_and_its_successors_are_dropped() -> None:
    raft = voter(1, 2, 2, 2)
    effects = raft.handle(B, append(3, 3, after=(1, 1)), 0)
    assert persisted(effects) == [(2, 3)]
    assert raft._log.last == 2


def test_4_only_new_entries_are_appended() -> None:
    raft = voter(1, 1)
    assert persisted(raft.handle(B, append(1, 1, 1, 1), 0)) == [(3, 1)]
    late = raft.handle(B, append(1, 1), 0)
    assert persisted(late) == [] and raft._log.last == 3, "a late message drops nothing"


def test_5_commit_index_does_not_pass_the_matched_entries() -> None:
    raft = voter(1, 1, 1)
    assert committed(raft.handle(B, append(2, after=(1, 1), commit=3), 0)) == [1]
    assert committed(raft.handle(B, append(2, 2, after=(2, 1), commit=9), 0)) == [2, 3]


# RequestVote, as it is received.


def test_1_no_vote_for_an_earlier_term() -> None:
    assert only_message(voter(term=3).handle(B, vote_request(2, (9, 2)), 0)) == Vote(
        3, False, False
    )


def test_2_one_vote_in_each_term_also_after_a_restart() -> None:
    raft = voter(term=2, vote=B)
    assert only_message(raft.handle(C, vote_request(2, (0, 0)), 0)) == Vote(2, False, False)
    assert only_message(raft.handle(B, vote_request(2, (0, 0)), 0)) == Vote(2, True, False)
    assert only_message(raft.handle(C, vote_request(3, (0, 0)), 0)) == Vote(3, True, False)


@pytest.mark.parametrize(
    ("last", "is_granted"),
    [((3, 1), False), ((1, 2), False), ((2, 2), True), ((3, 2), True), ((1, 3), True)],
)
def test_2_no_vote_for_an_outdated_log(last: tuple[int, int], is_granted: bool) -> None:
    assert only_message(voter(1, 2).handle(B, vote_request(4, last), 0)) == Vote(
        4, is_granted, False
    )


# All servers.


def test_committed_entries_are_delivered_once_and_in_order() -> None:
    raft = voter()
    assert committed(raft.handle(B, append(1, 1, 1, 1, commit=2), 0)) == [1, 2]
    assert committed(raft.handle(B, append(1, after=(3, 1), commit=3), 0)) == [3]
    assert committed(raft.handle(B, append(1, after=(3, 1), commit=2), 0)) == []


def test_later_term_makes_a_voter_a_follower() -> None:
    raft, _ = leader()
    assert raft.handle(B, Appended(7, 1, False, 0, 0), LATE) == [PersistVote(7, b"")]
    assert not raft.is_leader and raft.term == 7


# Followers.


def test_heartbeats_reset_the_election_timer() -> None:
    raft = voter()
    for now_ms in range(0, 3000, ELECTION_MS_MIN - 1):
        assert raft.tick(now_ms) == []
        raft.handle(B, append(1), now_ms)
    last = now_ms
    assert last + ELECTION_MS_MIN <= raft.deadline <= last + ELECTION_MS_MAX


def test_granting_a_vote_resets_the_election_timer() -> None:
    raft = voter()
    raft.handle(B, vote_request(1, (0, 0)), 299)
    assert raft.deadline >= 299 + ELECTION_MS_MIN


# Candidates.


def test_candidate_votes_for_itself_and_requests_all_votes() -> None:
    raft, effects = candidate(1)
    assert raft.term == 2 and not raft.is_leader
    command = RequestVote(2, 1, 1, False, False)
    assert effects == [PersistVote(2, A), SendMessage(B, command), SendMessage(C, command)]


def test_majority_elects_the_candidate() -> None:
    raft, _ = candidate(voters=(A, B, C, D, E))
    raft.handle(B, Vote(1, True, False), LATE)
    raft.handle(B, Vote(1, True, False), LATE)
    assert not raft.is_leader, "a duplicate vote counts once"
    raft.handle(C, Vote(1, False, False), LATE)
    raft.handle(D, Vote(0, True, False), LATE)
    raft.handle(b"stranger", Vote(1, True, False), LATE)
    assert not raft.is_leader
    raft.handle(E, Vote(1, True, False), LATE)
    assert raft.is_leader


def test_candidate_follows_the_leader_of_its_term() -> None:
    raft, _ = candidate()
    raft.handle(C, append(1, 1), LATE)
    assert raft.leader == C
    assert raft.handle(B, Vote(1, True, False), LATE) == [] and not raft.is_leader


def test_candidate_retries_without_a_majority() -> None:
    raft, _ = candidate()
    again = raft.tick(raft.deadline)
    assert sent_by_voter(again)[C] == RequestVote(2, 0, 0, True, False)


# Leaders.


def test_new_leader_immediately_appends_an_entry_of_its_term() -> None:
    _, effects = leader(1)
    first = Entry(2, 2, b"")
    message = Append(2, 0, 1, 1, (first,), 0)
    assert effects == [SendMessage(B, message), SendMessage(C, message), PersistLog((first,))]


def test_idle_leader_sends_heartbeats() -> None:
    raft, _ = leader()
    raft.handle(B, matching(1, 1), LATE)
    assert raft.deadline == LATE + BEAT_MS
    assert sent_by_voter(raft.tick(LATE + BEAT_MS))[B] == Append(1, 1, 1, 1, (), 1)


def test_command_commits_when_a_majority_has_it() -> None:
    raft, _ = leader(voters=(A, B, C, D, E))
    index, effects = raft.propose(b"x", LATE)
    assert persisted(effects) == [(index, 1)] and committed(effects) == []
    assert committed(raft.handle(B, matching(1, index), LATE)) == []
    assert committed(raft.handle(B, matching(1, index), LATE)) == []
    assert committed(raft.handle(C, matching(1, index), LATE)) == [1, index]


def test_leader_backtracks_to_the_matching_index() -> None:
    raft, _ = leader(1, 1, 2, 2, 3)
    # B has 1 1 1 1: one answer for each term, not for each entry.
    message = sent_by_voter(raft.handle(B, Appended(4, 0, False, 4, 1), LATE))[B]
    assert isinstance(message, Append)
    assert (message.index, message.log_term, len(message.entries)) == (2, 1, 4)
    done = raft.handle(B, matching(4, 6, number=message.number), LATE)
    assert committed(done) == [1, 2, 3, 4, 5, 6]


def test_entries_of_earlier_terms_are_not_counted() -> None:
    """Figure 8: a majority has the entry of term 2, and it can still be lost."""
    raft, _ = leader(1, 2)
    assert committed(raft.handle(B, matching(3, 2), LATE)) == []
    assert committed(raft.handle(B, matching(3, 3), LATE)) == [1, 2, 3]


# Snapshots: figure 13.

STATE = Snapshot(3, 2, (A, B, C), b"state")


def install(term: int, state: bytes, *, offset: int = 0, last: bool = True) -> Install:
    return Install(term, 1, Snapshot(3, 2, (A, B, C), state), offset, last)


def test_1_a_snapshot_of_an_earlier_term_is_refused() -> None:
    assert only_message(voter(term=5).handle(B, install(4, b"state"), 0)) == Appended(
        5, 1, False, 0, 0
    )


def test_2_to_5_chunks_are_assembled_in_order() -> None:
    raft = voter()
    assert only_message(raft.handle(B, install(2, b"ate", offset=2), 0)) == Installed(2, 1, 3, 0)
    first = install(2, b"st", last=False)
    assert only_message(raft.handle(B, first, 0)) == Installed(2, 1, 3, 2)
    assert only_message(raft.handle(B, first, 0)) == Installed(2, 1, 3, 2)
    whole = raft.handle(B, install(2, b"ate", offset=2), 0)
    assert whole == [PersistSnapshot(STATE), Restored(STATE), SendMessage(B, matching(2, 3))]


def test_6_log_with_the_snapshots_last_entry_is_kept() -> None:
    raft = voter(1, 1, 2, 2)
    effects = raft.handle(B, install(2, b"state"), 0)
    assert committed(effects) == [1, 2, 3] and raft._log.last == 4
    assert only_message(effects) == matching(2, 3)


def test_7_and_8_conflicting_log_is_discarded_and_state_is_reset() -> None:
    raft = voter(1, 1, 1, 1)
    effects = raft.handle(B, install(2, b"state"), 0)
    # A crash between these effects leaves no conflicting entry on disk.
    assert effects[1] == PersistLog((Entry(3, 0, b""),))
    assert effects[2:4] == [PersistSnapshot(STATE), Restored(STATE)]
    assert (raft._log.last, raft.commit) == (3, 3)


def test_follower_diverging_before_the_snapshot_receives_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(log, "RETAINED_BYTES_MAX", 0)
    raft, _ = leader(1, 2, 2)
    raft.handle(B, matching(3, 4), LATE)
    raft.compact(3, b"state")
    # C has an entry of term 1 at the snapshot's index.
    message = sent_by_voter(raft.handle(C, Appended(3, 0, False, 3, 1), LATE))[C]
    assert message == Install(3, 1, Snapshot(3, 2, (A, B, C), b"state"), 0, True)


def test_voter_resumes_from_disk() -> None:
    raft = voter(2, 3, snapshot=STATE)
    assert (raft.commit, raft.term, raft.voters) == (3, 3, (A, B, C))
    effects = raft.handle(B, append(3, after=(5, 3), commit=5), 0)
    assert committed(effects) == [4, 5]
