"""Revocation among engines: partitions, clock skew, and notifying the revoked member."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from capability.entry import LANE_DATA
from mesh.core.errors import Denied
from mesh.core.inputs import Revoke, Submit
from mesh.core.writes import Create, SetRegister
from mesh.gossip.messages import GoodbyeCode
from mesh.replica.authority.revoke import membership_of, plan_revocation
from tests.mesh.swarm import check
from tests.mesh.swarm.homes import invite, joiner_store
from tests.mesh.swarm.host import Host
from tests.mesh.swarm.world import World

pytestmark = pytest.mark.full


DAY_MS = 86_400_000


def mesh_of_three(seed: int = 3) -> tuple[World, Host, Host, Host]:
    """Return a fully linked mesh of the founder Ann and the members Bob and Cec."""
    world = World(seed=seed)
    for name in ("bob", "cec"):
        world.join(name, by="ann")
    world.introduce("cec", "bob")
    check.converges(world)
    return (world, *world.hosts.values())  # type: ignore[return-value]


def create(host: Host, key: bytes) -> bytes:
    reply = host.write(Create(host.engine.replica.store.root, "task", key))
    assert reply.error is None, reply.error
    (node,) = reply.value.created
    assert isinstance(node, bytes)
    return node


def revoke(by: Host, target: Host, *, since_ms: int | None = None, reason: str = "") -> object:
    grants = membership_of(by.engine.replica.entry_store, target.signer.public)
    return by.ask(Revoke(by.next_request(), tuple(grants), since_ms, reason)).error


def shows(host: Host, node: bytes) -> bool:
    return host.engine.replica.store.exists(node)


def is_linked(host: Host, to: Host) -> bool:
    known: Any = host.status()["peers"]
    peers = {peer["node_id"]: peer["state"] for peer in known}
    return peers.get(to.signer.public.hex()) == "connected"


@pytest.mark.parametrize("skew_ms", [0, -DAY_MS, 30_000])
@pytest.mark.parametrize("seed", range(4))
def test_writes_before_the_cutoff_stay_valid_and_later_ones_do_not(seed: int, skew_ms: int) -> None:
    world, ann, bob, cec = mesh_of_three(seed)
    before = create(cec, b"before")
    check.converges(world)
    world.partition(["ann", "bob"], ["cec"])
    world.skew_ms["cec"] = skew_ms
    world.run(1_000)
    late = [create(cec, str(n).encode()) for n in range(3)]
    cec.write(SetRegister(before, 0, "title", "changed after all"))
    assert revoke(ann, cec, reason="stolen laptop") is None
    world.run(1_000)
    world.heal()
    # Cec is disconnected now, so only the other two can converge.
    world.run(check.CONVERGE_MS)
    assert check.situation(ann) == check.situation(bob)
    for host in (ann, bob, cec):
        assert shows(host, before)
        assert [shows(host, node) for node in late] == [False] * 3
        assert not host.engine.replica.store.cell(before, (0, "title", 3))
    assert not is_linked(ann, cec) and not is_linked(bob, cec)


def test_revoked_member_learns_the_revoker_and_reason() -> None:
    world, ann, bob, cec = mesh_of_three()
    assert revoke(ann, cec, reason="stolen laptop") is None
    world.run(1_000)
    assert not is_linked(ann, cec) and not is_linked(bob, cec)
    goodbyes: Any = cec.status()["goodbyes"]
    assert {each["code"] for each in goodbyes} == {GoodbyeCode.NOT_A_MEMBER}
    status = cec.status()
    assert status["member"] is False
    assert "revoked read and write access" in str(status["revoked"]) and "stolen laptop" in str(
        status["revoked"]
    )
    reply = cec.write(Create(cec.engine.replica.store.root, "task", b"late"))
    assert isinstance(reply.error, Denied) and "stolen laptop" in reply.error.message
    (told,) = ann.status()["revocations"]  # type: ignore[misc]
    assert (told["node_id"], told["reason"]) == (cec.signer.public.hex(), "stolen laptop")
    assert ann.status()["revoked"] == bob.status()["revoked"] == ""


def test_long_non_ascii_reason_is_shortened_to_fit_the_goodbye() -> None:
    world, ann, _, cec = mesh_of_three()
    assert revoke(ann, cec, reason="盗" * 80) is None
    world.run(1_000)
    goodbyes: Any = cec.status()["goodbyes"]
    assert goodbyes and all(each["text"].endswith("盗") for each in goodbyes)


def test_revocation_cascades_to_invitees_and_keeps_their_work() -> None:
    world, ann, bob, cec = mesh_of_three()
    dan = world.join("dan", by="cec")
    world.introduce("dan", "ann")
    check.converges(world)
    node = create(dan, b"by dan")
    check.converges(world)
    assert revoke(ann, cec) is None
    world.run(check.CONVERGE_MS)
    members = ann.engine.replica.entry_store.ledger.members()
    assert members == tuple(sorted((ann.signer.public, bob.signer.public)))
    assert shows(ann, node) and shows(bob, node)
    assert dan.status()["revoked"]


def test_equals_and_superiors_cannot_be_revoked() -> None:
    _, ann, bob, cec = mesh_of_three()
    assert isinstance(revoke(bob, cec), Denied)
    assert membership_of(bob.engine.replica.entry_store, ann.signer.public) == []


def test_work_after_the_cutoff_is_previewed_and_rolled_back_with_events() -> None:
    world, ann, bob, cec = mesh_of_three()
    good = create(cec, b"good")
    world.run(5_000)
    since_ms = ann.now.wall_ms
    world.run(5_000)
    bad = create(cec, b"bad")
    check.converges(world)
    (grant,) = membership_of(ann.engine.replica.entry_store, cec.signer.public)
    plan = plan_revocation(ann.engine.replica.entry_store, grant, since_ms)
    entry = ann.engine.replica.entry_store.touching(bad)
    assert list(plan.lost) == entry
    heard = len(bob.events)
    assert revoke(ann, cec, since_ms=since_ms) is None
    world.run(1_000)
    for host in (ann, bob, cec):
        assert (shows(host, good), shows(host, bad)) == (True, False)
    assert bad in {event.node for event in bob.events[heard:]}
    assert check.situation(ann) == check.situation(bob)
    for host in (ann, bob, cec):
        before = check.situation(host)
        host.die()
        host.start()
        assert check.situation(host) == before


def test_revoked_ticket_admits_nobody() -> None:
    world = World(seed=1)
    ann = world.hosts["ann"]
    ticket = invite(ann, word="bob")
    assert ann.ask(Revoke(ann.next_request(), (ticket.grant,))).error is None
    bob = world.add("bob", joiner_store(ticket, "bob", ann.now.wall_ms))
    world.introduce("bob", "ann")
    world.run(5_000)
    assert not is_linked(ann, bob)
    goodbyes: Any = bob.status()["goodbyes"]
    assert goodbyes and all("revoked the ticket" in each["text"] for each in goodbyes)


def revoke_beyond_reach(world: World, ann: Host, cec: Host, *away: str) -> list[bytes]:
    """Revoke Cec, who runs on and never hears of it. Return items that are created afterwards."""
    world.partition(["ann", "bob"], ["cec"], *([name] for name in away))
    assert revoke(ann, cec) is None
    world.run(1_000)
    secrets = [create(world.hosts[name], name.encode()) for name in ("ann", "bob")]
    world.run(1_000)
    return secrets


def meet_both_sides(world: World, name: str, seed: int) -> list[bytes]:
    """Let *name* meet Cec and the others, while those write. Return what they have created."""
    world.partitions = {frozenset(("cec", other)) for other in ("ann", "bob")}
    random = Random(seed)
    secrets = []
    for other in random.sample(["ann", "bob", "cec"], 3):
        world.introduce(name, other)
        for _ in range(random.randrange(40)):
            author = world.hosts[random.choice(["ann", "bob"])]
            secrets.append(create(author, str(len(secrets)).encode()))
            world.run(random.randrange(1, 4))
    world.run(check.CONVERGE_MS)
    return secrets


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.parametrize("is_new", [True, False], ids=["joins", "returns"])
def test_node_that_catches_up_passes_nothing_to_a_revoked_member(seed: int, is_new: bool) -> None:
    world, ann, _, cec = mesh_of_three(seed)
    if not is_new:
        world.join("dan", by="bob")
        check.converges(world)
    secrets = revoke_beyond_reach(world, ann, cec, *([] if is_new else ["dan"]))
    if is_new:
        world.join("dan", by="bob", meets=False)
    secrets += meet_both_sides(world, "dan", seed)
    assert all(shows(world.hosts["dan"], node) for node in secrets)
    assert not any(shows(cec, node) for node in secrets)


def test_write_in_the_batch_of_a_revocation_does_not_reach_the_revoked_member() -> None:
    world, ann, bob, cec = mesh_of_three()
    grants = membership_of(ann.engine.replica.entry_store, cec.signer.public)
    root = ann.engine.replica.store.root
    secret = Submit(ann.next_request(), (SetRegister(root, 0, "password", "changed"),))
    before = cec.engine.replica.port.row(ann.signer.public, LANE_DATA)
    ann.batch([Revoke(ann.next_request(), tuple(grants), None, ""), secret])
    world.run(check.CONVERGE_MS)
    assert bob.engine.replica.port.row(ann.signer.public, LANE_DATA).seq == before.seq + 1
    assert cec.engine.replica.port.row(ann.signer.public, LANE_DATA) == before
    assert cec.status()["member"] is False
