"""Keys are free to create, so a peer without a grant must cost a member only a little time."""

from __future__ import annotations

from random import Random

from capability.keys import SeedSigner
from crdt.codec import encode
from crdt.hlc import pack
from mesh.core.effects import Connect, Disconnect
from mesh.core.inputs import DialFailed, LinkClosed, LinkOpened, Now, Tick
from mesh.core.limits import LINKS_MAX, SKEW_MS_MAX
from mesh.gossip.membership import Membership
from mesh.gossip.targets import Target
from tests.mesh.replica.raw_writer import inc
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import TODAY_MS, seed
from tests.mesh.swarm.caller import Caller
from tests.mesh.swarm.scenes import pair
from tests.work import counted


def test_idle_unauthenticated_peers_do_not_block_inbound_members() -> None:
    members = Membership(b"\0" * 32, (), Random(1))
    now = Now(1_000, TODAY_MS)
    for link in range(1, LINKS_MAX + 1):
        opened = LinkOpened(link, SeedSigner(seed(f"{link}")).public, False, None, b"h" * 32)
        members.handle(opened, now)
        if link == 1:
            members.accepted(link, (), "a member", now)
    honest = LinkOpened(1_000, SeedSigner(seed("honest")).public, False, None, b"h" * 32)
    effects = members.handle(honest, now)
    assert [e.link for e in effects if isinstance(e, Disconnect)] == [2]
    assert members.is_in_use(1_000)
    assert members.is_in_use(1)
    assert not members.is_in_use(2)
    members.handle(LinkClosed(2, "turned out"), now)
    assert members.is_in_use(1_000)


def test_idle_unauthenticated_peers_do_not_block_outbound_dials() -> None:
    target = Target(seed("friend"), 0)
    target.add(("10.0.0.1", 7001))
    members = Membership(b"\0" * 32, ((target.node, target.encode()),), Random(1))
    now = Now(1_000, TODAY_MS)
    members.handle(DialFailed(("10.0.0.1", 7001), "refused"), now)
    for link in range(1, LINKS_MAX + 1):
        opened = LinkOpened(link, SeedSigner(seed(f"{link}")).public, False, None, b"h" * 32)
        members.handle(opened, now)
    later = Now(60_000, TODAY_MS)
    members.handle(DialFailed(("10.0.0.1", 7001), "refused"), later)
    assert members.deadline is not None
    again = members.handle(Tick(), Now(members.deadline, TODAY_MS))
    assert again == [Connect(("10.0.0.1", 7001), target.node)]
    link_opened = LinkOpened(1_000, target.node, True, ("10.0.0.1", 7001), b"h" * 32)
    assert Disconnect(1, "too many links") in members.handle(link_opened, later)
    assert members.is_in_use(1_000)


def test_peer_that_never_sends_hello_is_disconnected() -> None:
    """Regression: a peer that had sent any message at all could stay connected forever."""
    world, ann, _, _ = pair()
    caller = Caller(ann, SeedSigner(seed("stranger")))
    for _ in range(7):
        assert caller.tell(encode((99, b"of a later version"))) == []
        world.run(2_000)
        assert caller.link in ann.engine.links
    world.run(8_000)
    assert caller.link not in ann.engine.links
    caller.close()


def test_members_are_never_evicted() -> None:
    members = Membership(b"\0" * 32, (), Random(1))
    now = Now(1_000, TODAY_MS)
    for link in range(1, LINKS_MAX + 1):
        opened = LinkOpened(link, SeedSigner(seed(f"{link}")).public, False, None, b"h" * 32)
        members.handle(opened, now)
        members.accepted(link, (), "a member", now)
    late = LinkOpened(1_000, SeedSigner(seed("late")).public, False, None, b"h" * 32)
    effects = members.handle(late, now)
    assert [e.link for e in effects if isinstance(e, Disconnect)] == [1_000]
    assert all(members.is_in_use(link) for link in range(1, LINKS_MAX + 1))


def test_deferred_entries_are_not_scanned_for_each_deadline() -> None:
    scenario = Scenario()
    ahead = TODAY_MS + 2 * SKEW_MS_MAX
    parked = [
        scenario.bob.data(inc(scenario.task, "n", 1), hlc=pack(ahead + n, 0)) for n in range(1_000)
    ]
    scenario.node.receive(parked)
    entry_store = scenario.node.replica.entry_store
    assert len(entry_store.table.parked) == len(parked)
    with counted() as profile:
        for _ in range(100):
            assert entry_store.next_wake_ms() == ahead - SKEW_MS_MAX
    assert profile.calls < len(parked)
    assert entry_store.wake_parked(ahead - SKEW_MS_MAX + 499) == 500
    assert entry_store.next_wake_ms() == ahead + 500 - SKEW_MS_MAX
    before = scenario.node.replica.state_hash()
    assert entry_store.wake_parked(ahead + 1_000) == 500
    assert entry_store.next_wake_ms() is None
    assert scenario.node.replica.state_hash() != before
