"""Requests from nodes to voters: latency and results."""

from __future__ import annotations

from capability.permit import Permit, Voters, verify_permit
from mesh.consensus.effects import Append, Appended
from mesh.consensus.messages import ClaimRequest, OutcomeSignature, VoterBatch
from mesh.core.errors import Unavailable
from tests.mesh.consensus.voters import Cluster

LOT, OTHER = b"l" * 16, b"m" * 16


def lose(cluster: Cluster, kind: type) -> None:
    """Drop all in-flight messages of this class."""
    for at, (sender, to, ballot) in enumerate(cluster.in_flight):
        heard = tuple(message for message in ballot.messages if not isinstance(message, kind))
        cluster.in_flight[at] = sender, to, VoterBatch(ballot.voters, heard)


def test_decision_takes_one_round_plus_a_round_trip_to_the_leader() -> None:
    cluster = Cluster.of(4)
    voters = cluster.voters(0, 1, 2)
    cluster.timed_request(3, voters)
    leader = cluster.leader(voters)
    assert cluster.timed_request(leader, voters, OTHER) == 2
    # A previous requester already knows the leader.
    assert cluster.timed_request(3, voters, b"o" * 16) == 4


def test_idle_voters_decide_quickly() -> None:
    cluster = Cluster.of(4)
    assert cluster.timed_request(3, cluster.voters(0, 1, 2)) <= 30


def test_permit_is_valid_and_issued_on_commit() -> None:
    cluster = Cluster.of(3)
    voters = cluster.voters(0, 1, 2)
    cluster.timed_request(0, voters)
    leader = cluster.leader(voters)
    # Wait until no heartbeat is in flight.
    cluster.run(10)
    request = cluster.request(leader, voters, OTHER)
    cluster.run(1)
    # The followers have persisted and signed it, but their acknowledgements are lost.
    lose(cluster, Appended)
    assert [type(message) for _, _, ballot in cluster.in_flight for message in ballot.messages] == [
        OutcomeSignature
    ] * 2
    cluster.run(2)
    assert request not in cluster.nodes[leader].replies, "the commit is not known yet"
    cluster.run(100)  # The next heartbeat is acknowledged.
    permit = cluster.nodes[leader].replies[request].value
    assert isinstance(permit, bytes)
    group = Voters(OTHER, voters).encode()
    assert verify_permit(group, permit, cluster.key(leader), b"") == Permit.decode(permit).index


def test_request_repeated_in_flight_is_decided_once() -> None:
    cluster = Cluster.of(3)
    voters = cluster.voters(0, 1, 2)
    cluster.timed_request(0, voters)
    leader = cluster.leader(voters)
    requester = (leader + 1) % 3
    request = cluster.request(requester, voters, OTHER)
    cluster.sent.clear()
    for _ in range(250):
        # Simulate slow disks.
        cluster.run(1)
        lose(cluster, Appended)
    cluster.run(250)
    assert cluster.nodes[requester].replies[request].error is None
    entries = [
        entry.index
        for _, _, ballot in cluster.sent
        for message in ballot.messages
        if isinstance(message, Append)
        for entry in message.entries
    ]
    assert len(set(entries)) == 1


def test_requester_connects_to_the_leader() -> None:
    # Each of four requesters is linked to at most two voters.
    apart = frozenset({(0, 3), (1, 3), (2, 3), (0, 4), (1, 4), (0, 5), (2, 5), (1, 6), (2, 6)})
    cluster = Cluster.of(7, apart=apart)
    voters = cluster.voters(0, 1, 2)
    for requester in range(3, 7):
        assert cluster.timed_request(requester, voters, bytes([requester]) * 16) < 150


def test_unconnected_voters_connect_to_each_other() -> None:
    cluster = Cluster.of(4, apart=frozenset({(0, 1), (1, 2), (0, 2)}))
    assert cluster.timed_request(3, cluster.voters(0, 1, 2)) < 900


def test_partitioned_leader_is_replaced_and_the_minority_gets_an_error() -> None:
    cluster = Cluster.of(4)
    voters = cluster.voters(0, 1, 2)
    cluster.timed_request(3, voters)
    leader = cluster.leader(voters)
    cluster.partition(leader)
    alone = cluster.request(leader, voters, OTHER)
    assert cluster.timed_request(3, voters, OTHER) < 1_500
    cluster.run(1_000)
    assert isinstance(cluster.nodes[leader].replies[alone].error, Unavailable)


def test_stopping_leader_transfers_leadership_first() -> None:
    cluster = Cluster.of(4)
    voters = cluster.voters(0, 1, 2)
    cluster.timed_request(3, voters)
    leader = cluster.leader(voters)
    cluster.run(200)
    cluster.do(leader, cluster.nodes[leader].voting.leave(99, cluster.now))
    cluster.run(1)
    cluster.partition(leader)
    assert cluster.timed_request(3, voters, OTHER) <= 20


def test_a_voter_that_comes_back_causes_no_election() -> None:
    cluster = Cluster.of(4)
    voters = cluster.voters(0, 1, 2)
    cluster.timed_request(3, voters)
    leader = cluster.leader(voters)
    term = cluster.nodes[leader].voting.groups[voters].raft.term
    away = next(number for number in range(3) if number != leader)
    cluster.partition(away)
    cluster.run(3_000)
    cluster.restart(away)
    assert cluster.timed_request(3, voters, OTHER) <= 5
    cluster.run(2_000)
    groups = [node.voting.groups[voters].raft for node in cluster.nodes[:3]]
    assert {(raft.leader, raft.term, raft.commit) for raft in groups} == {
        (cluster.key(leader), term, 3)
    }


def test_voter_relays_when_there_is_no_direct_link() -> None:
    cluster = Cluster.of(4)
    voters = cluster.voters(0, 1, 2)
    cluster.timed_request(0, voters)
    leader = cluster.leader(voters)
    other = (leader + 1) % 3
    cluster.partition(3)
    cluster.cut.discard((other, 3))
    cluster.link(3, other)
    cluster.link(other, 3)
    assert cluster.timed_request(3, voters, OTHER) <= 10


def test_only_voters_may_relay_for_others() -> None:
    cluster = Cluster.of(5)
    voters = cluster.voters(0, 1, 2)
    cluster.timed_request(0, voters)
    leader = cluster.leader(voters)
    ask = ClaimRequest(1, OTHER, b"n" * 16, b"", is_alone=True)
    for to in range(3):
        # Node 3 forwards a request in the name of node 4.
        passed = cluster.nodes[4].voting.router.wrap(cluster.key(leader), ask)
        cluster.do(
            to, cluster.nodes[to].voting.handle(3, VoterBatch(voters, (passed,)), cluster.now)
        )
    cluster.run(20)
    assert OTHER not in cluster.nodes[leader].voting.groups[voters].state.holdings.held
