"""Requests from nodes to voters: latency and results."""

from __future__ import annotations

from capability.permit import Permit, Voters, verify_permit
from mesh.consensus.effects import Append, Appended
from mesh.consensus.messages import ClaimRequest, OutcomeSignature, VoterBatch
from mesh.core.errors import Unavailable
from tests.mesh.consensus.voters import Room

LOT, OTHER = b"l" * 16, b"m" * 16


def lose(room: Room, kind: type) -> None:
    """Drop all in-flight messages of this class."""
    for at, (sender, to, ballot) in enumerate(room.flying):
        heard = tuple(said for said in ballot.messages if not isinstance(said, kind))
        room.flying[at] = sender, to, VoterBatch(ballot.voters, heard)


def test_decision_takes_one_round_plus_a_round_trip_to_the_leader() -> None:
    room = Room.of(4)
    voters = room.voters(0, 1, 2)
    room.answer(3, voters)
    leader = room.leader(voters)
    assert room.answer(leader, voters, OTHER) == 2
    # A previous requester already knows the leader.
    assert room.answer(3, voters, b"o" * 16) == 4


def test_idle_voters_decide_quickly() -> None:
    room = Room.of(4)
    assert room.answer(3, room.voters(0, 1, 2)) <= 30


def test_permit_is_valid_and_issued_on_commit() -> None:
    room = Room.of(3)
    voters = room.voters(0, 1, 2)
    room.answer(0, voters)
    leader = room.leader(voters)
    # Wait until no heartbeat is in flight.
    room.run(10)
    request = room.ask(leader, voters, OTHER)
    room.run(1)
    # The followers have persisted and signed it, but their acknowledgements are lost.
    lose(room, Appended)
    assert [type(said) for _, _, ballot in room.flying for said in ballot.messages] == [
        OutcomeSignature
    ] * 2
    room.run(2)
    assert request not in room.nodes[leader].replies, "nobody knows yet that it is decided"
    room.run(100)  # The next heartbeat is acknowledged.
    permit = room.nodes[leader].replies[request].value
    assert isinstance(permit, bytes)
    group = Voters(OTHER, voters).encode()
    assert verify_permit(group, permit, room.key(leader), b"") == Permit.decode(permit).index


def test_request_repeated_in_flight_is_decided_once() -> None:
    room = Room.of(3)
    voters = room.voters(0, 1, 2)
    room.answer(0, voters)
    leader = room.leader(voters)
    asker = (leader + 1) % 3
    request = room.ask(asker, voters, OTHER)
    room.said.clear()
    for _ in range(250):
        # Simulate slow disks.
        room.run(1)
        lose(room, Appended)
    room.run(250)
    assert room.nodes[asker].replies[request].error is None
    entries = [
        entry.index
        for _, _, ballot in room.said
        for said in ballot.messages
        if isinstance(said, Append)
        for entry in said.entries
    ]
    assert len(set(entries)) == 1


def test_requester_connects_to_the_leader() -> None:
    # Each of four requesters is linked to at most two voters.
    apart = frozenset({(0, 3), (1, 3), (2, 3), (0, 4), (1, 4), (0, 5), (2, 5), (1, 6), (2, 6)})
    room = Room.of(7, apart=apart)
    voters = room.voters(0, 1, 2)
    for asker in range(3, 7):
        assert room.answer(asker, voters, bytes([asker]) * 16) < 150


def test_unconnected_voters_connect_to_each_other() -> None:
    room = Room.of(4, apart=frozenset({(0, 1), (1, 2), (0, 2)}))
    assert room.answer(3, room.voters(0, 1, 2)) < 900


def test_partitioned_leader_is_replaced_and_the_minority_gets_an_error() -> None:
    room = Room.of(4)
    voters = room.voters(0, 1, 2)
    room.answer(3, voters)
    leader = room.leader(voters)
    room.part(leader)
    alone = room.ask(leader, voters, OTHER)
    assert room.answer(3, voters, OTHER) < 1_500
    room.run(1_000)
    assert isinstance(room.nodes[leader].replies[alone].error, Unavailable)


def test_stopping_leader_transfers_leadership_first() -> None:
    room = Room.of(4)
    voters = room.voters(0, 1, 2)
    room.answer(3, voters)
    leader = room.leader(voters)
    room.run(200)
    room.do(leader, room.nodes[leader].voting.leave(99, room.now))
    room.run(1)
    room.part(leader)
    assert room.answer(3, voters, OTHER) <= 20


def test_a_voter_that_comes_back_causes_no_election() -> None:
    room = Room.of(4)
    voters = room.voters(0, 1, 2)
    room.answer(3, voters)
    leader = room.leader(voters)
    term = room.nodes[leader].voting.groups[voters].raft.term
    away = next(number for number in range(3) if number != leader)
    room.part(away)
    room.run(3_000)
    room.restart(away)
    assert room.answer(3, voters, OTHER) <= 5
    room.run(2_000)
    groups = [node.voting.groups[voters].raft for node in room.nodes[:3]]
    assert {(raft.leader, raft.term, raft.commit) for raft in groups} == {
        (room.key(leader), term, 3)
    }


def test_voter_relays_when_there_is_no_direct_link() -> None:
    room = Room.of(4)
    voters = room.voters(0, 1, 2)
    room.answer(0, voters)
    leader = room.leader(voters)
    other = (leader + 1) % 3
    room.part(3)
    room.cut.discard((other, 3))
    room.link(3, other)
    room.link(other, 3)
    assert room.answer(3, voters, OTHER) <= 10


def test_only_voters_may_relay_for_others() -> None:
    room = Room.of(5)
    voters = room.voters(0, 1, 2)
    room.answer(0, voters)
    leader = room.leader(voters)
    ask = ClaimRequest(1, OTHER, b"n" * 16, b"", is_alone=True)
    for to in range(3):
        # Node 3 forwards a request in the name of node 4.
        passed = room.nodes[4].voting.router.wrap(room.key(leader), ask)
        room.do(to, room.nodes[to].voting.handle(3, VoterBatch(voters, (passed,)), room.now))
    room.run(20)
    assert OTHER not in room.nodes[leader].voting.groups[voters].state.holdings.held
