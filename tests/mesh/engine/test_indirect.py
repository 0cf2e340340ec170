"""Members that meet only through others: their status, hints, and a restored node's inquiry."""

from __future__ import annotations

import copy
from itertools import pairwise

import pytest
from attrs import evolve

from mesh.core.effects import Send
from mesh.core.errors import ProtocolViolation
from mesh.core.records import PutMeta
from mesh.core.writes import Create
from mesh.engine.hints import Hints
from mesh.engine.wire import decode_message
from mesh.gossip.messages import EXT_DIALLED, EXT_FOUNDER
from mesh.replica.inquiry import INQUIRY_MS, Heads, Inquiries
from mesh.replica.repair.recovery import META_RECOVER, WAIT_FOR_ALL
from tests.mesh.swarm import check
from tests.mesh.swarm.world import World

pytestmark = pytest.mark.full


NAMES = ("ann", "bob", "cec", "dan")


def line(seed=3) -> World:
    """Return a converged mesh in which each host can reach only its neighbours in `NAMES`."""
    world = World(seed=seed)
    world.partitions = {frozenset((a, b)) for at, a in enumerate(NAMES) for b in NAMES[at + 2 :]}
    for inviter, name in pairwise(NAMES):
        world.join(name, by=inviter)
        world.run(20_000)
    return world


def create(host, nonce):
    return host.write(Create(host.engine.replica.store.root, "task", nonce)).error


def restore(host, backup):
    host.die()
    host.store = copy.deepcopy(backup)
    host.store.commit([PutMeta(META_RECOVER, WAIT_FOR_ALL)])
    host.events.clear()
    host.start()


def inquiries(host) -> Inquiries:
    return next(it for it in host.engine.machines.all if isinstance(it, Inquiries))


def routes(host):
    peers = host.status()["peers"]
    return {it["name"]: it["through"]["name"] if it["through"] else it["state"] for it in peers}


def test_member_is_shown_by_name_while_it_is_heard_through_another():
    world = line()
    for _ in range(60):
        world.run(1_000)
        assert routes(world.hosts["dan"]) == {"ann": "cec", "bob": "cec", "cec": "connected"}
    world.hosts["bob"].die()
    world.run(60_000)
    assert not any(peer["through"] for peer in world.hosts["dan"].status()["peers"])


def test_peer_that_dies_is_not_said_to_be_heard_through_others():
    world = line()
    world.heal()
    world.run(30_000)
    world.hosts["bob"].die()
    assert world.run(10_000, until=lambda: routes(world.hosts["ann"])["bob"] != "connected")
    for _ in range(20):
        assert routes(world.hosts["ann"])["bob"] in {"waiting", "dialing"}
        world.run(1_000)


@pytest.mark.parametrize(
    ("value", "is_taken"),
    [
        (("203.0.113.9", 7340), True),
        (("own", 1), False),
        (("127.0.0.1", 7340), False),
        (("ssh://host", 20_000), False),
        (("host", 0), False),
        ("text", False),
    ],
)
def test_dialled_address_is_kept_if_others_could_use_it(value, is_taken):
    bob = line().hosts["bob"]
    hints, hello = bob.engine.hints, next(iter(bob.engine.links.values())).hello
    for effect in hints.on_hello(evolve(hello, ext=((EXT_DIALLED, value),)), [("own", 1)]):
        bob.store.commit(effect.records)
    assert hints.on_hello(evolve(hello, ext=((EXT_FOUNDER, 7),)), []) == []
    assert (value in Hints.load(bob.store, hints.founder, hints.membership).dialled) == is_taken


@pytest.mark.parametrize("seed", range(3))
def test_restored_node_writes_once_distant_members_have_answered(seed):
    world = line(seed)
    ann, dan = world.hosts["ann"], world.hosts["dan"]
    backup = copy.deepcopy(ann.store)
    assert create(ann, b"lost") is None
    world.run(10_000)
    dan.die()
    restore(ann, backup)
    world.run(60_000)
    assert "dan" in ann.status()["blocked"] and "cec" not in ann.status()["blocked"]
    dan.start()
    assert world.run(30_000, until=lambda: not ann.status()["blocked"])
    assert create(ann, b"new") is None
    world.heal()
    check.converges(world)
    assert not dan.engine.replica.forked()
    with world.counting() as sent:
        world.run(60_000)
    assert not sent["Inquiry"]


def test_forged_and_earlier_answers_do_not_count():
    world = line()
    ann, bob, dan = (world.hosts[name] for name in ("ann", "bob", "dan"))
    earlier_ms = ann.now.wall_ms
    dan.die()
    restore(ann, ann.store)
    world.run(4 * INQUIRY_MS)
    machine, link = inquiries(ann), next(iter(ann.engine.links))

    def answer(number, signer):
        heads = Heads(dan.signer.public, ann.signer.public, number, (None, None))
        return evolve(heads, signature=signer.sign(heads.signed_bytes(ann.engine.replica.mesh_id)))

    machine.handle(link, answer(earlier_ms, dan.signer), ann.now)
    number = machine._numbers.start
    with pytest.raises(ProtocolViolation):
        machine.handle(link, answer(number, bob.signer), ann.now)
    assert ann.status()["blocked"]
    machine.handle(link, answer(number, dan.signer), ann.now)
    assert not ann.status()["blocked"]


def test_inquiry_is_forwarded_once_and_only_if_its_author_signed_it():
    world = line()
    ann, bob = world.hosts["ann"], world.hosts["bob"]
    restore(ann, ann.store)
    assert world.run(INQUIRY_MS, until=lambda: inquiries(ann).deadline is not None)
    (send,) = inquiries(ann).tick(evolve(ann.now, mono_ms=inquiries(ann).deadline))
    inquiry = decode_message(send.data, size_max=len(send.data))
    link = bob.engine.membership.link_of(ann.signer.public)
    with pytest.raises(ProtocolViolation):
        inquiries(bob).handle(link, evolve(inquiry, number=inquiry.number + 1), bob.now)
    onward = bob.engine.membership.link_of(world.hosts["cec"].signer.public)
    assert inquiries(bob).handle(link, inquiry, bob.now) == [Send(onward, send.data)]
    assert inquiries(bob).handle(link, inquiry, bob.now) == []
