"""Membership: dialling, one link per pair of nodes, and stored peer records."""

from __future__ import annotations

from random import Random

import pytest

from mesh.core.effects import Connect, Disconnect, Effect, Persist
from mesh.core.inputs import DialFailed, Found, LinkClosed, Tick
from mesh.core.limits import (
    ADDRESSES_MAX,
    LINKS_MAX,
    PEERS_MAX,
    REDIAL_MS_MAX,
    REDIAL_MS_MIN,
)
from mesh.core.records import PutPeer
from mesh.gossip.limits import (
    DIAL_MS_MAX,
    DIALS_MAX,
    HINTS_MAX,
    OWN_ADDRESSES_MAX,
    PEER_BYTES_MAX,
    SIMULTANEOUS_DIAL_MS_MAX,
)
from mesh.gossip.membership import Membership
from mesh.gossip.targets import Target, decode_target
from tests.mesh.gossip.overlays import (
    HERE,
    HIGH,
    LOW,
    ME,
    THERE,
    Even,
    address,
    at,
    membership,
    opened,
    remembered,
)


def states(machine: Membership) -> list[str]:
    return [view.state for view in machine.peers_view()]


def test_known_peers_are_dialled_at_start() -> None:
    machine = membership(remembered(LOW, HERE), remembered(HIGH, THERE))
    assert machine.deadline == 0
    assert machine.handle(Tick(), at(0)) == [Connect(HERE, LOW), Connect(THERE, HIGH)]
    assert machine.handle(Tick(), at(0)) == []
    assert states(machine) == ["dialing", "dialing"]


def test_backoff_doubles_to_its_limit_and_retries_forever() -> None:
    machine = membership(remembered(LOW, HERE))
    now, pauses = 0, []
    for _ in range(9):
        assert machine.handle(Tick(), at(now)) == [Connect(HERE, LOW)]
        assert machine.handle(DialFailed(HERE, "refused"), at(now)) == []
        assert machine.deadline is not None
        pauses.append(machine.deadline - now)
        now = machine.deadline
    assert pauses == [500, 1000, 2000, 4000, 5000, 5000, 5000, 5000, 5000]
    assert machine.peers_view()[0].last_error == "refused"


def test_jitter_stays_within_a_quarter() -> None:
    target = Target(LOW, 0, failures=100)
    random = Random(1)
    pauses = []
    for _ in range(500):
        target.pause(0, random)
        pauses.append(target.next_ms)
    assert min(pauses) >= REDIAL_MS_MAX * 3 // 4
    assert max(pauses) <= REDIAL_MS_MAX * 5 // 4
    assert len(set(pauses)) > 100


def test_every_address_is_tried_before_a_pause() -> None:
    machine = membership(remembered(LOW, HERE, THERE))
    assert machine.handle(Tick(), at(0)) == [Connect(HERE, LOW)]
    assert machine.handle(DialFailed(HERE, "refused"), at(3)) == [Connect(THERE, LOW)]
    assert machine.handle(DialFailed(THERE, "refused"), at(6)) == []
    assert machine.deadline == 6 + REDIAL_MS_MIN


def test_the_address_that_worked_is_tried_first() -> None:
    machine = membership(remembered(LOW, HERE, THERE))
    machine.handle(Tick(), at(0))
    machine.handle(DialFailed(HERE, "refused"), at(0))
    machine.handle(opened(1, LOW, outbound=True, address=THERE), at(1))
    machine.accepted(1, (), "low", at(2))
    machine.handle(LinkClosed(1, "silence"), at(3))
    assert machine.handle(Tick(), at(3 + REDIAL_MS_MIN)) == [Connect(THERE, LOW)]


def test_success_resets_the_backoff_and_a_refused_hello_does_not() -> None:
    machine = membership(remembered(LOW, HERE))
    now = 0
    for link in range(3):
        machine.handle(Tick(), at(now))
        machine.handle(opened(link, LOW, outbound=True, address=HERE), at(now))
        machine.handle(LinkClosed(link, "not a member"), at(now))
        assert machine.deadline is not None
        now = machine.deadline
    assert now == 500 + 1000 + 2000
    machine.handle(Tick(), at(now))
    machine.handle(opened(9, LOW, outbound=True, address=HERE), at(now))
    machine.accepted(9, (), "", at(now))
    assert states(machine) == ["connected"]
    assert machine.deadline is None
    machine.handle(LinkClosed(9, "gone"), at(now))
    assert machine.deadline == now + REDIAL_MS_MIN


def test_fresh_hint_ends_the_backoff_but_is_rate_limited() -> None:
    machine = membership(remembered(LOW, HERE))
    now = 0
    for _ in range(8):
        machine.handle(Tick(), at(now))
        machine.handle(DialFailed(HERE, "refused"), at(now))
        tried, now = now, machine.deadline or 0
    assert now - tried == REDIAL_MS_MAX
    assert machine.handle(Found(HERE, "mdns", LOW), at(tried + 1)) == []
    assert machine.deadline == tried + REDIAL_MS_MIN
    assert machine.handle(Found(HERE, "mdns", LOW), at(tried + 600)) == [Connect(HERE, LOW)]
    machine.handle(DialFailed(HERE, "refused"), at(tried + 600))
    assert machine.deadline == tried + 600 + REDIAL_MS_MIN


def refuse(machine: Membership, link: int, now_ms: int) -> int:
    """Accept a peer's hello, let it refuse this node, and return the redial delay."""
    machine.handle(Tick(), at(now_ms))
    machine.handle(opened(link, LOW, outbound=True, address=HERE), at(now_ms))
    machine.accepted(link, (HERE,), "low", at(now_ms))
    machine.refused(link)
    machine.handle(LinkClosed(link, "goodbye"), at(now_ms))
    assert machine.deadline is not None
    return machine.deadline - now_ms


def test_known_hints_do_not_speed_up_dialling_a_refusing_peer() -> None:
    machine = membership(remembered(LOW, HERE))
    now, pauses = 0, []
    for link in range(6):
        pauses.append(refuse(machine, link, now))
        due = now + pauses[-1]
        # Each node that admits the peer gossips its address, which reaches this node.
        assert machine.learned(LOW, [HERE], at(due - 1)) == []
        assert machine.handle(Found(HERE, "mdns", None), at(due - 1)) == []
        assert machine.deadline == due
        now = due
    assert pauses == [500, 1000, 2000, 4000, 5000, 5000]
    # Only a new address ends the backoff.
    assert machine.learned(LOW, [THERE], at(now - 1)) == [Connect(HERE, LOW)]


def test_peer_admitted_since_its_refusal_is_dialled_on_a_hint() -> None:
    machine = membership(remembered(LOW, HERE))
    now = 0
    for link in range(5):
        now += refuse(machine, link, now)
    machine.handle(Tick(), at(now))
    machine.handle(opened(9, LOW, outbound=True, address=HERE), at(now))
    machine.accepted(9, (HERE,), "low", at(now))
    machine.handle(LinkClosed(9, "silence"), at(now))
    for _ in range(5):
        now = machine.deadline or 0
        machine.handle(Tick(), at(now))
        machine.handle(DialFailed(HERE, "unreachable"), at(now))
    assert machine.learned(LOW, [HERE], at(now + REDIAL_MS_MIN)) == [Connect(HERE, LOW)]


def test_unknown_address_is_assigned_to_the_answering_peer() -> None:
    machine = membership()
    assert machine.handle(Found(HERE, "ticket"), at(0)) == [Connect(HERE, None)]
    assert machine.handle(opened(1, LOW, outbound=True, address=HERE), at(1)) == []
    (view,) = machine.peers_view()
    assert (view.node, view.addresses, view.state, view.link) == (LOW, (HERE,), "dialing", 1)
    # Found again while connected: nothing to do.
    assert machine.handle(Found(HERE, "mdns"), at(2)) == []
    assert machine.handle(Found(HERE, "mdns", LOW), at(2)) == []
    assert len(machine.peers_view()) == 1


@pytest.mark.parametrize(("peer", "mine_stays"), [(HIGH, True), (LOW, False)])
def test_simultaneous_open_keeps_the_lower_initiators_link(peer: bytes, mine_stays: bool) -> None:
    mine = opened(1, peer, outbound=True, address=HERE)
    theirs = opened(2, peer)
    loser = 2 if mine_stays else 1
    for first, second in ((mine, theirs), (theirs, mine)):
        machine = membership(remembered(peer, HERE))
        machine.handle(Tick(), at(0))
        assert machine.handle(first, at(1)) == []
        assert machine.handle(second, at(2)) == [Disconnect(loser, "duplicate link")]
        assert (machine.is_in_use(1), machine.is_in_use(2)) == (mine_stays, not mine_stays)
        assert machine.link_of(peer) == 3 - loser
        # Closing the duplicate is not a failure and changes nothing.
        assert machine.handle(LinkClosed(loser, "duplicate link"), at(3)) == []
        assert machine.peers_view()[0].link == 3 - loser
        assert machine.deadline is None


def test_both_sides_of_a_simultaneous_open_keep_the_same_link() -> None:
    low = Membership(LOW, [remembered(HIGH, THERE)], Even())
    high = Membership(HIGH, [remembered(LOW, HERE)], Even())
    # Link 1 is dialled by the low node, link 2 by the high one; they come up in opposite orders.
    low.handle(opened(2, HIGH), at(0))
    low.handle(opened(1, HIGH, outbound=True, address=THERE), at(0))
    high.handle(opened(1, LOW), at(0))
    high.handle(opened(2, LOW, outbound=True, address=HERE), at(0))
    assert low.link_of(HIGH) == high.link_of(LOW) == 1


def test_failed_dial_is_no_error_while_a_link_exists() -> None:
    machine = membership(remembered(LOW, HERE))
    machine.handle(Tick(), at(0))
    machine.handle(opened(1, LOW), at(1))
    machine.accepted(1, (), "", at(1))
    assert machine.handle(DialFailed(HERE, "refused"), at(2)) == []
    (view,) = machine.peers_view()
    assert (view.state, view.last_error, machine.deadline) == ("connected", "", None)


def test_redial_from_a_peer_replaces_its_older_link() -> None:
    machine = membership()
    machine.handle(opened(1, LOW), at(0))
    machine.accepted(1, (), "", at(0))
    assert machine.handle(opened(2, LOW), at(9)) == [Disconnect(1, "duplicate link")]
    assert machine.link_of(LOW) == 2
    assert states(machine) == ["dialing"]


def test_redial_is_accepted_whichever_side_opened_the_existing_link() -> None:
    """The peer has abandoned the older link, or is a copied home that must be notified."""
    machine = membership(remembered(HIGH, HERE))
    machine.handle(Tick(), at(0))
    machine.handle(opened(1, HIGH, outbound=True, address=HERE), at(0))
    machine.accepted(1, (), "", at(0))
    crossing, later = at(SIMULTANEOUS_DIAL_MS_MAX - 1), at(SIMULTANEOUS_DIAL_MS_MAX)
    assert machine.handle(opened(2, HIGH), crossing) == [Disconnect(2, "duplicate link")]
    assert machine.handle(opened(3, HIGH), later) == [Disconnect(1, "duplicate link")]


def test_node_never_redials_itself() -> None:
    machine = membership(remembered(LOW, HERE, THERE))
    assert machine.handle(Tick(), at(0)) == [Connect(HERE, LOW)]
    assert machine.handle(opened(1, ME, outbound=True, address=HERE), at(1)) == [
        Disconnect(1, "own address"),
        Connect(THERE, LOW),
    ]
    assert machine.handle(opened(2, ME), at(1)) == [Disconnect(2, "own address")]
    assert machine.handle(Found(HERE, "mdns"), at(2)) == []
    assert machine.handle(Found(HERE, "mdns", HIGH), at(2)) == []
    assert [view.addresses for view in machine.peers_view()] == [(THERE,)]


def test_finding_oneself_is_not_a_peer() -> None:
    machine = membership()
    assert machine.handle(Found(HERE, "mdns", ME), at(0)) == []
    assert machine.handle(Found(HERE, "ticket"), at(0)) == []
    assert machine.peers_view() == ()


def test_accepted_peer_is_persisted_and_restored() -> None:
    machine = membership()
    machine.handle(Found(HERE, "ticket"), at(0))
    machine.handle(opened(1, LOW, outbound=True, address=HERE), at(5))
    (effect,) = machine.accepted(1, [THERE], "alice", at(6))
    assert isinstance(effect, Persist)
    (record,) = effect.records
    assert isinstance(record, PutPeer)
    target = decode_target(LOW, record.data, 1)
    assert target is not None
    assert (target.name, target.last_seen_ms) == ("alice", 1_000_006)
    assert target.addresses == {HERE: 1_000_005, THERE: 0}
    again = membership((record.node, record.data))
    assert again.handle(Tick(), at(0)) == [Connect(HERE, LOW)]
    assert again.peers_view()[0].name == "alice"


def test_disconnect_time_is_recorded() -> None:
    machine = membership(remembered(LOW, HERE))
    machine.handle(opened(1, LOW), at(0))
    machine.accepted(1, (), "", at(0))
    (effect,) = machine.handle(LinkClosed(1, "gone"), at(60_000))
    assert isinstance(effect, Persist)
    assert machine.peers_view()[0].last_seen_ms == 1_060_000


def test_peer_is_not_recorded_before_its_hello_is_accepted() -> None:
    machine = membership()
    assert machine.handle(opened(1, LOW), at(0)) == []
    assert machine.handle(LinkClosed(1, "not a member"), at(1)) == []
    assert machine.peers_view() == ()


def test_a_forgotten_peer_is_not_dialled() -> None:
    machine = membership(remembered(LOW, HERE))
    assert machine.forget(LOW) == [Persist((PutPeer(LOW, b""),))]
    assert machine.forget(LOW) == []
    assert machine.handle(Tick(), at(0)) == []
    assert machine.peers_view() == ()


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x94\x02\xa0\x00\x90", b"x" * 5000])
def test_damaged_records_are_skipped(data: bytes) -> None:
    assert membership((LOW, data)).peers_view() == ()


def test_a_lost_dial_does_not_stop_the_redialling() -> None:
    machine = membership(remembered(LOW, HERE))
    machine.handle(Tick(), at(0))
    assert machine.deadline == DIAL_MS_MAX
    assert machine.handle(Tick(), at(DIAL_MS_MAX)) == []
    assert machine.deadline == DIAL_MS_MAX + REDIAL_MS_MIN


def test_dials_hints_links_and_peers_are_bounded() -> None:
    machine = membership()
    effects: list[Effect] = []
    for index in range(3 * HINTS_MAX):
        effects += machine.handle(Found(address(index), "mdns"), at(0))
    assert len(effects) == DIALS_MAX
    assert len(machine.peers_view()) <= HINTS_MAX + DIALS_MAX
    for link in range(LINKS_MAX):
        assert machine.handle(opened(link, link.to_bytes(32, "big")), at(0)) == []
    # They must be members: unverified links would be evicted (tests/attack/test_strangers.py).
    for link in range(LINKS_MAX):
        machine.accepted(link, (), "", at(0))
    assert machine.handle(opened(999, HIGH), at(0)) == [Disconnect(999, "too many links")]
    assert machine.handle(Tick(), at(5)) == []


def test_own_addresses_are_bounded_and_the_oldest_is_dialled_again() -> None:
    machine = membership()
    for index in range(OWN_ADDRESSES_MAX + 1):
        machine.handle(opened(index, ME, outbound=True, address=address(index)), at(0))
    assert machine.handle(Found(address(1), "mdns"), at(1)) == []
    assert machine.handle(Found(address(0), "mdns"), at(1)) == [Connect(address(0), None)]


def test_hello_on_a_closed_link_records_no_peer() -> None:
    machine = membership()
    machine.handle(opened(1, LOW), at(0))
    machine.handle(LinkClosed(1, "gone"), at(1))
    before = machine.peers_view()
    assert machine.accepted(1, (HERE,), "low", at(2)) == []
    assert machine.peers_view() == before


def test_least_recently_seen_peer_is_evicted() -> None:
    peers = [remembered(index.to_bytes(32, "big"), HERE) for index in range(PEERS_MAX)]
    machine = membership(*peers)
    machine.handle(opened(1, HIGH), at(0))
    (effect,) = machine.accepted(1, (), "", at(0))
    assert isinstance(effect, Persist)
    assert effect.records[0] == PutPeer(bytes(32), b"")
    assert len(machine.peers_view()) == PEERS_MAX


def test_addresses_of_a_peer_are_bounded_and_fit_their_record() -> None:
    target = Target(LOW, 0, "n" * 64)
    target.add(HERE, 5)
    for index in range(50):
        target.add(("h" * 250 + str(index), 65_535))
    assert len(target.addresses) == ADDRESSES_MAX
    assert HERE in target.addresses
    assert len(target.encode()) <= PEER_BYTES_MAX
    assert decode_target(LOW, target.encode(), 0) is not None
