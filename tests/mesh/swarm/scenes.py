"""Common test setups: two hosts in sync, and a scripted member connected to one of them."""

from __future__ import annotations

from capability import permissions
from capability.bodies import MEMBER
from capability.keys import SeedSigner
from capability.limits import NEVER_MS
from mesh.core.inputs import IssueGrant
from mesh.core.writes import Create
from tests.mesh.replica.world import seed
from tests.mesh.swarm import check
from tests.mesh.swarm.caller import Caller
from tests.mesh.swarm.host import Host
from tests.mesh.swarm.world import World


def pair(number: int = 5) -> tuple[World, Host, Host, bytes]:
    """Return a world with the hosts Ann and Bob in sync, and the id of their one task."""
    world = World(seed=number)
    world.join("bob", by="ann")
    check.converges(world)
    ann, bob = world.hosts["ann"], world.hosts["bob"]
    reply = ann.write(Create(ann.engine.replica.store.root, "task", b"one"))
    check.converges(world)
    return world, ann, bob, reply.value.created[0]


def scripted_member(number: int = 5) -> tuple[World, Host, Caller]:
    """Return a world, the host Ann, and a scripted member that is connected to her."""
    world, ann, _, _ = pair(number)
    key = SeedSigner(seed("mad"))
    root = ann.engine.replica.store.root
    ann.ask(
        IssueGrant(ann.next_request(), key.public, MEMBER, (root,), permissions.MEMBER, 8, NEVER_MS)
    )
    check.converges(world)
    caller = Caller(ann, key)
    caller.tell(caller.hello())
    assert caller.is_accepted
    return world, ann, caller
