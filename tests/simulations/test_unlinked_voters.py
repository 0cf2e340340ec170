"""Voters and their clients find each other in a sparsely connected mesh."""

from __future__ import annotations

from itertools import combinations

import pytest

from capability.ids import CLASS_OWN, own_key, worknode_id
from capability.ops import NS_SELF
from capability.permit import Voters
from mesh.core.effects import Reply
from mesh.core.inputs import Decide
from mesh.core.writes import Create, SetRegister
from mesh.gossip import views
from mesh.worknode.state.record import VOTERS
from simulations.host import Host
from simulations.watch import Watcher
from simulations.world import World

#: Limits under which twelve hosts count as a large mesh.
LIMITS = {
    "ALL_PAIRS_MAX": 4,
    "VIEW_MIN": 2,
    "VIEW_MAX": 3,
    "DENSE_MIN": 3,
    "LINKS_KEPT_MAX": 4,
}


class Replies(Watcher):
    """Records each simulated host's last reply to a client request."""

    def __init__(self) -> None:
        self.replies: dict[int, Reply] = {}

    def answered(self, host: Host, reply: Reply) -> None:
        self.replies[host.number] = reply


def linked(host: Host) -> set[bytes]:
    return set(host.running.machines.voting.links.values())


def unlinked_hosts(world: World, count: int) -> tuple[Host, ...]:
    """Return *count* simulated hosts of which no two are directly connected."""
    return next(
        group
        for group in combinations(world.hosts, count)
        if not any(one.signer.public in linked(other) for one, other in combinations(group, 2))
    )


@pytest.mark.full
def test_unconnected_voters_decide_within_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in LIMITS.items():
        monkeypatch.setattr(views, name, value)
    world = World(1, beat_ms=2_000, signatures="ed25519")
    world.spawn(12)
    world.run(until_s=20)
    client, *voting = unlinked_hosts(world, 4)
    keys = tuple(sorted(host.signer.public for host in voting))
    founder, nonce = world.hosts[0], bytes(16)
    root = founder.running.replica.store.root
    task = worknode_id(root, CLASS_OWN, own_key(founder.signer.public, nonce))
    named = SetRegister(task, NS_SELF, VOTERS[1], Voters(nonce, keys).encode())
    world.submit(founder, Create(root, "task", nonce=nonce, is_exclusive=True), named)
    world.run(until_s=23)
    recorder = Replies()
    world.watch.add(recorder)
    client.put(Decide(client.next_request(), keys, nonce, task, b"", is_alone=True))
    world.run(until_s=24)
    assert isinstance(recorder.replies[client.number].value, bytes)
    # The voters keep their links while needed, and no host has many more than before.
    world.run(until_s=40)
    assert all(set(keys) - {host.signer.public} <= linked(host) for host in voting)
    assert all(len(linked(host)) <= 8 for host in world.hosts)
