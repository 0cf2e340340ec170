"""The extensions to Raft in Ongaro's dissertation, section by section."""

from __future__ import annotations

import pytest

from mesh.consensus import (
    NotLeader,
    PersistVote,
    RequestVote,
    SendMessage,
    TimeoutNow,
    Vote,
)
from mesh.consensus.election import BEAT_MS, ELECTION_MS_MAX, ELECTION_MS_MIN
from tests.mesh.consensus.group import A, B, C, D, E, Group
from tests.mesh.consensus.single_voter import (
    LATE,
    append,
    leader,
    matching,
    only_message,
    sent_by_voter,
    vote_request,
    voter,
)

# 9.6: a trial before each election (PreVote).


def test_prevote_changes_no_term() -> None:
    raft = voter(1)
    asked = RequestVote(2, 1, 1, True, False)
    assert raft.tick(LATE) == [SendMessage(B, asked), SendMessage(C, asked)]
    assert raft.term == 1
    assert voter(1).handle(B, asked, LATE) == [SendMessage(B, Vote(2, True, True))]


def test_prevote_is_denied_while_a_leader_is_active() -> None:
    raft = voter()
    raft.handle(B, append(1), 0)
    command = vote_request(9, (9, 1), is_prevote=True)
    assert only_message(raft.handle(C, command, ELECTION_MS_MIN - 1)) == Vote(1, False, True)
    assert only_message(raft.handle(C, command, ELECTION_MS_MIN)) == Vote(9, True, True)


def test_prevote_is_denied_to_an_outdated_log() -> None:
    assert only_message(voter(1, 2).handle(B, vote_request(5, (9, 1), is_prevote=True), 0)) == Vote(
        2, False, True
    )


def test_partitioned_voter_causes_no_election() -> None:
    group = Group(A, B, C)
    group.elect(A)
    group.partitioned = {C}
    group.run(5000)
    assert group[C].term == group[A].term and group[C].leader is None
    group.partitioned = set()
    group.run(2000)
    assert group.leaders == [A] and group[A].term == 1 and group[C].leader == A


# 4.2.3: not even a real candidate disturbs a leader that is heard.


def test_vote_requests_are_ignored_while_a_leader_is_active() -> None:
    raft = voter()
    raft.handle(B, append(1), 0)
    assert raft.handle(C, vote_request(5, (9, 1)), 10) == [SendMessage(C, Vote(1, False, False))]
    assert raft.term == 1 and raft.leader == B


# 6.2: a leader without a majority steps down (CheckQuorum).


def test_leader_without_a_quorum_steps_down() -> None:
    raft, _ = leader(voters=(A, B, C, D, E))
    now_ms = LATE
    while raft.is_leader:
        now_ms = raft.deadline
        if now_ms < 2000:
            raft.handle(B, matching(1, 1), now_ms)
            raft.handle(C, matching(1, 1), now_ms)
        assert len(raft.missing(now_ms)) <= 4
        raft.tick(now_ms)
    assert 2000 + ELECTION_MS_MAX - BEAT_MS <= now_ms <= 2000 + ELECTION_MS_MAX + BEAT_MS
    assert raft.leader is None and raft.term == 1


def test_unreachable_voters_are_reported() -> None:
    group = Group(A, B, C)
    group.elect(A)
    group.partitioned = {C}
    group.run(ELECTION_MS_MAX + BEAT_MS)
    assert group[A].missing(group.now) == (C,)
    assert group[B].missing(group.now) == (), "the leader knows"
    group.run(2 * ELECTION_MS_MAX)
    assert group[C].missing(group.now) == (A, B)


# 3.10: handing over.


def test_transfer_target_first_gets_the_whole_log() -> None:
    raft, _ = leader()
    raft.handle(C, matching(1, 1), LATE)
    assert TimeoutNow(1) not in sent_by_voter(raft.transfer_leadership(B, LATE)).values()
    assert sent_by_voter(raft.handle(B, matching(1, 1), LATE))[B] == TimeoutNow(1)


def test_transfer_blocks_proposals_and_times_out() -> None:
    raft, _ = leader()
    raft.transfer_leadership(B, LATE)
    with pytest.raises(NotLeader):
        raft.propose(b"x", LATE)
    for now_ms in range(LATE, LATE + ELECTION_MS_MAX + BEAT_MS + 1, BEAT_MS):
        raft.handle(C, matching(1, 1), now_ms)
        raft.tick(now_ms)
    assert raft.propose(b"x", now_ms)[0] == 2


def test_transfer_target_is_elected_despite_an_active_leader() -> None:
    raft = voter()
    raft.handle(B, append(1), 0)
    asked = RequestVote(2, 0, 0, False, True)
    assert raft.handle(B, TimeoutNow(1), 1) == [
        PersistVote(2, A),
        SendMessage(B, asked),
        SendMessage(C, asked),
    ]
    other = voter()
    other.handle(B, append(1), 0)
    assert only_message(other.handle(C, asked, 1)) == Vote(2, True, False)


def test_leadership_transfer_takes_few_messages() -> None:
    group = Group(A, B, C)
    group.elect(A)
    group.propose(A, b"x")
    group.do(A, group[A].transfer_leadership(C, group.now))
    group.run(10)
    assert group.leaders == [C]
    assert group.nodes[C].decided == [b"", b"x", b""]
