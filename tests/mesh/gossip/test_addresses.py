"""Peer addresses: reuse by another node, and eviction of excess addresses."""

from __future__ import annotations

from mesh.core.effects import Connect
from mesh.core.inputs import DialFailed, Found, LinkClosed, Tick
from mesh.core.limits import ADDRESSES_MAX
from mesh.gossip.limits import HINTS_MAX
from tests.mesh.gossip.overlays import (
    HERE,
    HIGH,
    LOW,
    THERE,
    address,
    at,
    membership,
    opened,
    remembered,
)


def test_new_node_at_a_known_address_is_dialled() -> None:
    """This happens when DHCP reassigns the address, or a node gets a new key."""
    machine = membership(remembered(LOW, HERE))
    assert machine.handle(Tick(), at(0)) == [Connect(HERE, LOW)]
    assert machine.handle(Found(HERE, "user"), at(1)) == []
    other = DialFailed(HERE, "node zzzz answers", is_other=True)
    assert machine.handle(other, at(2)) == [Connect(HERE, None)]
    machine.handle(opened(1, HIGH, outbound=True, address=HERE), at(3))
    machine.accepted(1, (HERE,), "", at(3))
    # The old peer is still dialled, but the new one is already connected.
    now = machine.deadline
    assert now is not None
    assert machine.handle(Tick(), at(now)) == [Connect(HERE, LOW)]
    assert machine.handle(other, at(now + 1)) == []
    assert [view.node for view in machine.peers_view()] == [LOW, HIGH]


def test_refusing_node_at_a_reused_address_is_not_dialled_forever() -> None:
    machine = membership(remembered(LOW, HERE))
    other = DialFailed(HERE, "node zzzz answers", is_other=True)
    dialled: list[bytes | None] = []
    waiting, now = machine.handle(Tick(), at(0)), 0
    for link in range(1, 9):
        dialled += [effect.node for effect in waiting if isinstance(effect, Connect)]
        if dialled[-1] == LOW:
            waiting = machine.handle(other, at(now))
        else:
            machine.handle(opened(link, HIGH, outbound=True, address=HERE), at(now))
            machine.refused(link)
            waiting = machine.handle(LinkClosed(link, "no member"), at(now))
        if not waiting:
            assert machine.deadline is not None
            now = machine.deadline
            waiting = machine.handle(Tick(), at(now))
    assert dialled[:2] == [LOW, None]
    assert set(dialled[2:]) == {LOW, HIGH}


def test_hint_to_self_is_dropped_and_the_peer_address_kept() -> None:
    """This machine may move, after which the shared address belongs to the peer alone."""
    machine = membership(remembered(LOW, HERE))
    assert machine.handle(Tick(), at(0)) == [Connect(HERE, LOW)]
    assert machine.handle(Found(THERE, "ticket"), at(0)) == [Connect(THERE, None)]
    for own in (HERE, THERE):
        assert machine.handle(DialFailed(own, "this machine", is_own=True), at(1)) == []
    assert [view.addresses for view in machine.peers_view()] == [(HERE,)]


def test_refusal_is_distinguished_from_unreachability() -> None:
    machine = membership(remembered(LOW, HERE))
    machine.handle(Tick(), at(0))
    machine.handle(opened(1, LOW, outbound=True, address=HERE), at(1))
    machine.refused(1)
    machine.handle(LinkClosed(1, "another version"), at(2))
    assert machine.peers_view()[0].refused
    due = machine.deadline
    assert due is not None
    machine.handle(Tick(), at(due))
    machine.handle(DialFailed(HERE, "no answer"), at(due + 1))
    assert not machine.peers_view()[0].refused


def test_discovered_addresses_do_not_evict_configured_ones() -> None:
    machine = membership()
    assert machine.handle(Found(HERE, "user"), at(0)) == [Connect(HERE, None)]
    assert machine.handle(Found(THERE, "ticket"), at(0)) == [Connect(THERE, None)]
    for named in (HERE, THERE):
        machine.handle(DialFailed(named, "not up yet"), at(1))
    for index in range(2 * HINTS_MAX):
        machine.handle(Found(address(index), "mdns"), at(2))
        machine.handle(DialFailed(address(index), "refused"), at(2))
    views = machine.peers_view()
    assert len(views) <= HINTS_MAX
    assert [view.addresses for view in views[:2]] == [(HERE,), (THERE,)]


def test_configured_peer_is_kept_when_a_stranger_answers() -> None:
    machine = membership()
    machine.handle(Found(HERE, "user"), at(0))
    machine.handle(opened(1, HIGH, outbound=True, address=HERE), at(1))
    machine.handle(LinkClosed(1, "not yet a member"), at(2))
    for index in range(2 * HINTS_MAX):
        machine.handle(Found(address(index), "mdns"), at(2))
        machine.handle(DialFailed(address(index), "refused"), at(2))
    assert machine.peers_view()[0].addresses == (HERE,)


def test_gossiped_addresses_do_not_evict_a_configured_address() -> None:
    """The configured address may not work yet, and members can gossip many bad ones."""
    machine = membership()
    machine.handle(Found(HERE, "user", LOW), at(0))
    machine.learned(LOW, [address(index) for index in range(ADDRESSES_MAX + 3)], at(1))
    (view,) = machine.peers_view()
    assert HERE in view.addresses and len(view.addresses) == ADDRESSES_MAX
    # The oldest gossiped addresses are evicted.
    assert address(ADDRESSES_MAX + 2) in view.addresses and address(0) not in view.addresses


def test_gossiped_address_is_dropped_when_all_are_configured() -> None:
    machine = membership()
    named = [address(index) for index in range(ADDRESSES_MAX)]
    for each in named:
        machine.handle(Found(each, "user", LOW), at(0))
    machine.learned(LOW, [HERE], at(1))
    assert set(machine.peers_view()[0].addresses) == set(named)
    # Only another configured address evicts one, the oldest.
    machine.handle(Found(HERE, "user", LOW), at(2))
    assert set(machine.peers_view()[0].addresses) == {*named[1:], HERE}


def test_address_stays_configured_once_its_peer_is_known() -> None:
    machine = membership()
    machine.handle(Found(HERE, "user"), at(0))
    machine.handle(opened(1, HIGH, outbound=True, address=HERE), at(1))
    machine.learned(HIGH, [(f"10.0.0.{host}", 1) for host in range(2 * ADDRESSES_MAX)], at(2))
    (view,) = machine.peers_view()
    assert view.node == HIGH and HERE in view.addresses
