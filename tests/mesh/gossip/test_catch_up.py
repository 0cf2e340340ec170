"""Claims wait for what a peer had when it connected, and only while that keeps arriving."""

import pytest

from mesh.core.inputs import Congested, Now
from mesh.core.limits import CONGESTED_MS_MAX, REDIAL_MS_MAX, REPAIR_INTERVAL_MS, WINDOW_BYTES
from mesh.gossip.catch_up import RESUME_MS, STALL_MS
from tests.mesh.gossip.world import FakeReplica, World, chain, name

AUTHOR, MISSED = name(0), 30
LOG = chain(AUTHOR, 2 * MISSED, lane=1, size=WINDOW_BYTES // 6)


class Return(World):
    """The node `away` connects to `ahead`, which has several windows of entries for it."""

    def __init__(self, away, ahead):
        super().__init__(**{away: FakeReplica(), ahead: FakeReplica(LOG[:MISSED])}, c=FakeReplica())
        self.away, self.ahead = away, ahead
        self.node = self.peers[away]
        self.link = self.connect(away, ahead)

    def waits(self):
        return bool(self.node.reconcile.catch_ups.awaited(self.now_ms))

    def stored(self):
        return self.node.replica.row(AUTHOR, 1).seq

    def next_window(self):
        before = self.stored()
        while self.stored() == before:
            assert self.step()

    def reconnect(self, after_ms):
        self.disconnect(self.link)
        self.now_ms += after_ms
        self.link = self.connect(self.away, self.ahead)


@pytest.fixture(params=["ab", "ba"])
def world(request):
    return Return(*request.param)


def test_the_wait_lasts_as_long_as_the_transfer(world):
    while world.stored() < MISSED:
        world.now_ms += STALL_MS - 1
        assert world.waits()
        world.next_window()
    assert not world.waits()


def test_the_peer_that_is_ahead_does_not_wait_for_the_transfer(world):
    world.next_window()
    world.next_window()
    assert not world.peers[world.ahead].reconcile.catch_ups.awaited(world.now_ms)


def test_later_writes_do_not_prolong_the_wait(world):
    world.next_window()
    for entry in LOG[MISSED:]:
        world.write(world.ahead, entry)
    world.execute(world.away, world.node.reconcile.gap(world.link, AUTHOR, 1, len(LOG), world.now))
    while world.stored() < MISSED:
        world.next_window()
    assert world.node.reconcile.status()[0].behind
    assert not world.waits()


def test_the_wait_ends_with_the_progress_and_resumes_with_it(world):
    world.next_window()
    world.now_ms += STALL_MS
    assert not world.waits()
    world.execute(world.away, world.node.tick(world.now))
    world.execute(world.away, world.node.reconcile.sync_now(world.now))
    world.next_window()
    assert world.waits()
    world.deliver_all()
    assert not world.waits()


def test_the_wait_outlasts_a_lost_link_by_one_redial(world):
    world.next_window()
    world.disconnect(world.link)
    assert world.waits()
    world.now_ms += REDIAL_MS_MAX
    assert not world.waits()


def test_reconnecting_without_delivering_does_not_renew_the_wait(world):
    world.reconnect(STALL_MS // 2)
    assert world.waits()
    world.reconnect(STALL_MS // 2)
    assert not world.waits()
    world.reconnect(RESUME_MS)
    assert world.waits()


def test_entries_that_the_peer_does_not_deliver_are_not_awaited(world, monkeypatch):
    monkeypatch.setattr(FakeReplica, "read_range", lambda *_: [])
    world.deliver_all()
    assert (world.stored(), world.waits()) == (0, False)


def test_a_silent_newcomer_does_not_delay_a_connected_node(world):
    world.run(for_ms=REPAIR_INTERVAL_MS)
    world.connect(world.away, "c")
    assert not world.waits()


def congest(world, duration_ms):
    """Deliver nothing, while the link of the returning node reports an arriving message."""
    reconcile = world.node.reconcile
    (sync,) = reconcile.status()
    for _ in range(duration_ms // 1_000):
        world.now_ms += 1_000
        reconcile.congested(Congested(sync.link, is_receiving=True), Now(world.now_ms, 0))


def test_a_window_may_arrive_for_longer_than_the_timeout(world):
    world.next_window()
    congest(world, 4 * STALL_MS)
    assert world.waits()
    assert world.node.reconcile.tick(Now(world.now_ms, 0)) == []
    world.next_window()


def test_congestion_without_entries_does_not_hold_claims_for_ever(world):
    world.next_window()
    congest(world, CONGESTED_MS_MAX + STALL_MS + 1_000)
    assert not world.waits()
    assert [it.event for it in world.node.reconcile.tick(Now(world.now_ms, 0))] == [
        "repair.timeout"
    ]
