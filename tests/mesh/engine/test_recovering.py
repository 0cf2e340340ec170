"""Recovery from a lost or stolen founder key, across partitions, forks and restarts."""

from __future__ import annotations

import pytest

from capability.links import AuthorityEntry
from capability.recovery import recovery_code, recovery_key, recovery_of
from crdt.hlc import pack
from mesh.core.errors import Denied
from mesh.core.inputs import Revoke, TakeIn
from mesh.core.writes import Create
from mesh.gossip.messages import GoodbyeCode, Join
from mesh.replica.authority.revoke import membership_of
from mesh.replica.authority.rotate import plan_takeover, sign_takeover
from tests.mesh.engine.greetings import NEW, grant_of, join_of
from tests.mesh.replica.raw_writer import RawWriter
from tests.mesh.replica.world import Mesh
from tests.mesh.swarm import check
from tests.mesh.swarm.caller import Caller
from tests.mesh.swarm.homes import invite
from tests.mesh.swarm.host import Host
from tests.mesh.swarm.world import World

pytestmark = pytest.mark.full


RECOVERY_KEY = recovery_key(recovery_code(bytes(range(16))))


def mesh_of_three(seed: int = 3) -> tuple[World, Host, Host, Host]:
    """Return a fully linked mesh of the founder Ann and the members Bob and Cec."""
    world = World(seed=seed, recovery=recovery_of(RECOVERY_KEY.public))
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


def take_over(host: Host, *, since_ms: int | None = None) -> object:
    replica = host.engine.replica
    plan = plan_takeover(replica.entry_store, RECOVERY_KEY.public, replica.author, since_ms)
    entries = sign_takeover(replica, RECOVERY_KEY, plan, since_ms=since_ms, reason="", now=host.now)
    return host.ask(TakeIn(host.next_request(), entries)).error


def shows(host: Host, node: bytes) -> bool:
    return host.engine.replica.store.exists(node)


@pytest.mark.parametrize("seed", range(4))
def test_later_writes_of_a_stolen_founder_key_are_invalid_everywhere(seed: int) -> None:
    world, ann, bob, cec = mesh_of_three(seed)
    before = create(ann, b"before")
    check.converges(world)
    world.partition(["bob", "cec"], ["ann"])
    world.run(1_000)
    late = create(ann, b"late")
    assert take_over(bob) is None
    by_cec = create(cec, b"by who was let in by ann")
    world.heal()
    world.run(check.CONVERGE_MS)
    assert check.situation(bob) == check.situation(cec)
    for host in (bob, cec):
        assert [shows(host, node) for node in (before, late, by_cec)] == [True, False, True]
        assert ann.signer.public not in host.engine.replica.entry_store.ledger.members()
    assert not shows(ann, by_cec), "the stolen key reads no later write"
    assert not shows(ann, late) and "recovery code" in str(ann.status()["revoked"])
    reply = ann.write(Create(ann.engine.replica.store.root, "task", b"once more"))
    assert isinstance(reply.error, Denied)
    for host in (ann, bob, cec):
        known = check.situation(host)
        host.die()
        host.start()
        assert check.situation(host) == known


def test_the_hello_of_a_replaced_founder_key_is_refused() -> None:
    world, ann, bob, _ = mesh_of_three()
    assert take_over(bob) is None
    world.run(1_000)
    caller = Caller(bob, ann.signer)
    code, reason = caller.refusal(caller.hello(Join((world.mesh.genesis.encode(),), b"")))
    assert code is GoodbyeCode.NOT_A_MEMBER and "recovery code" in reason
    assert not caller.is_accepted


@pytest.mark.parametrize("seq", [1, 2, 1_000])
def test_a_replaced_founder_key_admits_no_other_key(seq: int) -> None:
    """The new grant forks the founder's log, or leaves a gap in it, so it may never be stored."""
    world, ann, bob, _ = mesh_of_three()
    assert take_over(bob) is None
    world.run(1_000)
    caller = Caller(bob, NEW)
    thief = RawWriter(ann.signer, Mesh(ann.signer, world.mesh.genesis))
    place = {"skip": seq - 1, "hlc": pack(bob.now.wall_ms, 1)}
    grant = thief.grant(caller.signer.public, entry=place)
    chain = (world.mesh.genesis.encode(), grant.encode())
    code, _ = caller.refusal(caller.hello(Join(chain, b"")))
    assert code is GoodbyeCode.NOT_A_MEMBER


def test_a_ticket_from_before_the_recovery_still_admits() -> None:
    world, ann, bob, _ = mesh_of_three()
    ticket = invite(ann)
    check.converges(world)
    assert take_over(bob) is None
    world.run(1_000)
    caller = Caller(bob, NEW)
    caller.tell(caller.hello(join_of(caller, ticket, grant_of(world, ticket))))
    assert caller.is_accepted


def test_members_admitted_after_the_cutoff_are_revoked_with_the_key() -> None:
    world, ann, bob, cec = mesh_of_three()
    world.run(5_000)
    since_ms = ann.now.wall_ms
    world.run(5_000)
    eve = world.join("eve", by="ann")
    world.introduce("eve", "bob")
    check.converges(world)
    node = create(eve, b"by eve")
    check.converges(world)
    replica = bob.engine.replica
    plan = plan_takeover(replica.entry_store, RECOVERY_KEY.public, replica.author, since_ms)
    assert eve.signer.public in plan.out and set(replica.entry_store.touching(node)) <= set(
        plan.lost
    )
    assert take_over(bob, since_ms=since_ms) is None
    world.run(check.CONVERGE_MS)
    assert check.situation(bob) == check.situation(cec)
    both = sorted((bob.signer.public, cec.signer.public))
    for host in (bob, cec):
        assert not shows(host, node)
        assert list(host.engine.replica.entry_store.ledger.members()) == both


def test_successor_leads_and_can_be_succeeded() -> None:
    world, _, bob, cec = mesh_of_three()
    assert take_over(bob) is None
    world.run(1_000)
    dan = world.join("dan", by="bob")
    world.introduce("dan", "cec")
    world.run(check.CONVERGE_MS)
    by_dan = create(dan, b"by dan")
    world.run(check.CONVERGE_MS)
    assert take_over(cec) is None
    world.run(check.CONVERGE_MS)
    ledger = cec.engine.replica.entry_store.ledger
    # Bob was also admitted by Ann, and remains a member.
    assert {bob.signer.public, cec.signer.public} <= set(ledger.members())
    assert check.situation(bob) == check.situation(cec) and shows(cec, by_dan)
    grants = membership_of(cec.engine.replica.entry_store, bob.signer.public)
    made = cec.engine.replica.entry_store.ledger.links.issued_under(grants[0])
    assert cec.ask(Revoke(cec.next_request(), (made[0].id,))).error is None


@pytest.mark.parametrize("apart_ms", [0, 5])
def test_concurrent_successors_do_not_lead(apart_ms: int) -> None:
    world, ann, bob, cec = mesh_of_three()
    world.partition(["ann", "bob"], ["cec"])
    world.skew_ms["cec"] = apart_ms
    world.run(1_000)
    assert take_over(bob) is None and take_over(cec) is None
    world.run(1_000)
    assert ann.status()["revoked"]
    world.heal()
    world.run(2 * check.CONVERGE_MS)
    assert check.situation(bob) == check.situation(cec)
    for host in (bob, cec):
        ledger = host.engine.replica.entry_store.ledger
        assert (RECOVERY_KEY.public, 0) in host.engine.replica.forked()
        assert not any(
            act.counts for act in ledger.links.issued_under(b"") if act.grant and _by(act)
        )
        # Within one millisecond both write the same rotation, so it stays valid.
        assert ledger.is_current_root(ann.signer.public) is bool(apart_ms)


def _by(act: AuthorityEntry) -> bool:
    return act.header.author == RECOVERY_KEY.public
