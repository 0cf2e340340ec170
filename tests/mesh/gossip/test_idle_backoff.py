"""Root comparison backs off while idle and speeds up after a change."""

from __future__ import annotations

from mesh.core.effects import Send
from mesh.core.inputs import Now
from mesh.core.limits import REPAIR_INTERVAL_MS
from mesh.engine.wire import encode_message
from mesh.gossip.limits import IDLE_COMPARE_MS, SETTLE_MS
from mesh.gossip.messages import Roots, RootsReply
from mesh.gossip.reconcile import Reconcile
from tests.mesh.gossip.replicas import FakeReplica
from tests.mesh.gossip.world import name


def test_equal_peers_compare_rarely_until_one_changes() -> None:
    replica = FakeReplica()
    machine = Reconcile(name("a"), replica, encode_message)
    machine.link_ready(1, name("b"), *replica.roots(), Now(0, 0))
    pauses, at = [], 0
    for nonce in (1, 2, 3):
        machine.handle(1, RootsReply(*replica.roots(), nonce, equal=True), Now(at, 0))
        assert machine.deadline is not None
        pauses.append(machine.deadline - at)
        at = machine.deadline
        assert machine.tick(Now(at, 0)) == [
            Send(1, encode_message(Roots(*replica.roots(), nonce + 1)))
        ]
    assert pauses == [REPAIR_INTERVAL_MS, IDLE_COMPARE_MS, IDLE_COMPARE_MS]
    machine.handle(1, RootsReply(*replica.roots(), 4, equal=True), Now(at, 0))
    for later in range(at, at + IDLE_COMPARE_MS, SETTLE_MS // 2):
        # The replica changes continuously.
        machine.frontier_changed(Now(later, 0))
        if machine.tick(Now(later, 0)):
            break
    assert later - at == REPAIR_INTERVAL_MS
