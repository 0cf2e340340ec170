"""A Raft group as a black box: it commits commands and survives failures."""

from __future__ import annotations

import pytest

from mesh.consensus import NotLeader, log
from mesh.consensus.election import BEAT_MS
from tests.mesh.consensus.group import A, B, C, Group


def test_three_voters_elect_a_leader_and_agree() -> None:
    group = Group(A, B, C)
    group.run(1000)
    (leader,) = group.leaders
    group.propose(leader, b"one")
    group.propose(leader, b"two")
    group.run(10)
    assert [node.decided for node in group.nodes.values()] == [[b"", b"one", b"two"]] * 3


def test_single_voter_commits_immediately() -> None:
    group = Group(A)
    group.run(600)
    group.propose(A, b"one")
    assert group.nodes[A].decided == [b"", b"one"]


def test_only_the_leader_accepts_proposals_and_others_redirect() -> None:
    group = Group(A, B, C)
    with pytest.raises(NotLeader) as unknown:
        group[B].propose(b"one", group.now)
    assert unknown.value.leader is None
    group.elect(A)
    with pytest.raises(NotLeader) as known:
        group[B].propose(b"one", group.now)
    assert known.value.leader == A


def test_failed_leader_is_replaced_without_losing_commits() -> None:
    group = Group(A, B, C)
    group.elect(A)
    group.propose(A, b"one")
    group.run(5)
    group.partitioned = {A}
    group.run(1500)
    (leader,) = group.leaders
    assert leader != A
    group.propose(leader, b"two")
    group.partitioned = set()
    group.run(1000)
    assert group.leaders == [leader], "a returning voter causes no election"
    assert group.nodes[A].decided == [b"", b"one", b"", b"two"]


def away(group: Group) -> None:
    """Partition C while ten commands commit and some are compacted, then reconnect it."""
    group.elect(A)
    group.run(BEAT_MS)
    group.partitioned = {C}
    for number in range(10):
        group.propose(A, b"%d" % number)
    group.run(20)
    group.do(A, group[A].compact(8, b"state" * 50_000))
    group.partitioned = set()
    group.run(700)


def test_long_absent_follower_gets_a_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "RETAINED_BYTES_MAX", 0)
    group = Group(A, B, C)
    away(group)
    assert group.nodes[C].restored == [b"state" * 50_000]
    assert group.nodes[C].decided == [b"", b"7", b"8", b"9"]


def test_briefly_absent_follower_gets_the_missed_entries() -> None:
    group = Group(A, B, C)
    away(group)
    assert group.nodes[C].restored == []
    assert group.nodes[C].decided == [b"", *(b"%d" % number for number in range(10))]


def test_snapshot_in_transit_completes_despite_a_newer_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(log, "RETAINED_BYTES_MAX", 2_000)
    group = Group(A, B, C)
    group.elect(A)
    group.partitioned = {C}
    for number in range(40):
        group.propose(A, b"%d" % number)
    group.run(700)
    group.do(A, group[A].compact(41, b"state" * 50_000))
    group.partitioned = set()
    for number in range(40, 80):
        group.propose(A, b"%d" % number)
        group.run(2)
        group.do(A, group[A].compact(group[A].commit, b"%d" % number * 50_000))
    group.run(700)
    assert group[C].commit == group[A].commit
    assert len(group.nodes[C].restored) == 1
