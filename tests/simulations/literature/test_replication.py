"""The published replication algorithms, clause by clause: what each sends and buffers."""

import pytest

from crdt.sets import GSet
from simulations.literature.replication import (
    ALGORITHMS,
    Ack,
    DeltaGroups,
    Deltas,
    FullState,
    Group,
    Matrix,
    Scuttlebutt,
)


def gset(*values: str) -> GSet:
    state = GSet()
    for value in values:
        state = state.join(state.add(value))
    return state


def new_replica(*, back_propagation: bool = True, redundant: bool = True) -> DeltaGroups:
    """Return a delta-based replica for node 0, whose neighbours are nodes 1 and 2."""
    return DeltaGroups(0, (1, 2), GSet(), not back_propagation, not redundant)


def test_a_state_is_sent_whole_to_every_neighbour() -> None:
    replica = ALGORITHMS["state"](0, (1, 2), GSet(), 3)
    replica.update(gset("a"))
    assert replica.receive(1, FullState(gset("b"))) == []
    message = FullState(gset("a", "b"))
    assert replica.synchronize() == [(1, message), (2, message)]


def test_a_group_is_the_join_of_what_came_since() -> None:
    replica = new_replica()
    replica.update(gset("a"))
    replica.update(gset("b"))
    group = Group(2, gset("a", "b"))
    assert replica.synchronize() == [(1, group), (2, group)]


def test_classic_delta_sends_a_group_back_to_its_origin() -> None:
    replica = new_replica()
    assert replica.receive(1, Group(7, gset("a"))) == [(1, Ack(7))]
    group = Group(1, gset("a"))
    assert replica.synchronize() == [(1, group), (2, group)]


def test_bp_does_not_send_a_group_back_to_its_origin() -> None:
    replica = new_replica(back_propagation=False)
    replica.receive(1, Group(7, gset("a")))
    assert replica.synchronize() == [(2, Group(1, gset("a")))]


@pytest.mark.parametrize("redundant", [True, False])
def test_rr_keeps_only_what_was_new_of_a_group(*, redundant: bool) -> None:
    replica = new_replica(redundant=redundant)
    replica.update(gset("a"))
    replica.receive(1, Ack(1))
    replica.receive(2, Ack(1))
    replica.receive(1, Group(7, gset("a", "b")))
    kept = gset("a", "b") if redundant else gset("b")
    assert replica.synchronize() == [(1, Group(2, kept)), (2, Group(2, kept))]


@pytest.mark.parametrize("redundant", [True, False])
def test_redundant_group_is_acknowledged_and_dropped(*, redundant: bool) -> None:
    replica = new_replica(redundant=redundant)
    replica.receive(1, Group(7, gset("a", "b")))
    assert replica.receive(2, Group(9, gset("b"))) == [(2, Ack(9))]
    assert list(replica.buffer) == [0]


def test_a_group_is_sent_until_it_is_acknowledged() -> None:
    replica = new_replica()
    replica.update(gset("a"))
    first = replica.synchronize()
    replica.receive(1, Ack(1))
    replica.update(gset("b"))
    assert replica.synchronize() == [(1, Group(2, gset("b"))), (2, Group(2, gset("a", "b")))]
    assert first == [(1, Group(1, gset("a"))), (2, Group(1, gset("a")))]


def test_what_all_have_acknowledged_leaves_the_buffer() -> None:
    replica = new_replica()
    replica.update(gset("a"))
    before = replica.overhead()
    replica.receive(1, Ack(1))
    assert replica.overhead() == before
    replica.receive(2, Ack(1))
    assert replica.overhead() == before - 1
    assert replica.synchronize() == []


def test_scuttlebutt_responds_with_what_the_requester_lacks() -> None:
    replica = Scuttlebutt(0, (1,), GSet(), 2)
    assert replica.synchronize() == []
    replica.update(gset("a"))
    replica.update(gset("b"))
    assert replica.synchronize() == [(1, Matrix(((2, 0), (0, 0))))]
    answer = replica.receive(1, Matrix(((0, 0), (1, 0))))
    assert answer == [(1, Deltas((((0, 2), gset("b")),)))]


def test_scuttlebutt_prunes_deltas_known_to_all_nodes() -> None:
    replica = Scuttlebutt(0, (1,), GSet(), 2)
    replica.update(gset("a"))
    replica.receive(1, Deltas((((1, 1), gset("b")),)))
    assert replica.state == gset("a", "b")
    replica.receive(1, Matrix(((1, 0), (1, 1))))
    assert replica.deltas == {}


def test_scuttlebutt_takes_a_delta_once() -> None:
    replica = Scuttlebutt(0, (1, 2), GSet(), 3)
    deltas = Deltas((((2, 1), gset("c")),))
    replica.receive(1, deltas)
    replica.receive(2, deltas)
    assert replica.rows[0] == [0, 0, 1]
