"""Lost claims: the holder is notified and its node releases the claim exactly once."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest
from attrs import evolve

from capability.ops import NS_WORK, OP_RELEASE
from mesh.core.effects import Persist
from mesh.core.inputs import LOCAL
from mesh.core.writes import ClaimTask, FinishTask, ReleaseTask, SetRegister, Write
from mesh.worknode.lookup.reading import register
from mesh.worknode.state.task_state import HOLDS, TAKEN_OVER, Step, TaskState
from tests.mesh.swarm import check
from tests.mesh.swarm.host import Host
from tests.mesh.swarm.scenes import pair
from tests.mesh.swarm.world import World

LEASE_MS = 45_000


def course(host: Host, node: bytes) -> TaskState:
    return host.engine.replica.store.task_state(node)


def claims(host: Host, node: bytes) -> dict[str, str]:
    """Return the outcomes of this host's claim on a task and of the other host's."""
    found = course(host, node)
    return {
        "own" if author == host.signer.public else "other": found.outcomes[claim.at]
        for (author, _), claim in found.claims.items()
    }


def releases(host: Host, node: bytes) -> list[Step]:
    record = host.engine.replica.store.worknodes.get(node)
    assert record is not None
    return [step for step in record.steps if step.code == OP_RELEASE]


def set_status(node: bytes, status: str) -> SetRegister:
    return SetRegister(node, NS_WORK, "status", status)


def apart() -> tuple[World, Host, Host, bytes]:
    world, ann, bob, node = pair()
    world.partition(["ann"], ["bob"])
    world.run(1_000)
    return world, ann, bob, node


def test_one_concurrent_claim_wins_and_the_other_is_released() -> None:
    world, ann, bob, node = apart()
    assert ann.write(ClaimTask(node, LEASE_MS), session="reviewer").error is None
    assert bob.write(ClaimTask(node, LEASE_MS)).error is None
    world.heal()
    check.converges(world)
    (release,) = releases(ann, node)
    holder = course(ann, node).holder
    assert holder is not None
    lost = next(claim for claim in course(ann, node).claims.values() if claim is not holder)
    assert release.cites == (lost.at,)
    assert release.session == lost.session, "the claimant releases it"
    assert sorted(claims(bob, node).values()) == [HOLDS, "lost"]
    world.run(30_000)
    check.reloads_equal(world)
    world.run(30_000)
    assert len(releases(bob, node)) == 1, "once, whatever else happens"


@pytest.mark.parametrize("status", ["cancelled", "pending", "completed"])
def test_manually_ended_claim_is_released_immediately(status: str) -> None:
    world, ann, bob, node = pair()
    ann.write(ClaimTask(node, LEASE_MS), session="agent")
    check.converges(world)
    bob.write(set_status(node, status))
    check.converges(world)
    assert len(releases(ann, node)) == 1
    assert course(ann, node).status == status
    ann.write(set_status(node, "in_progress"))
    assert len(releases(ann, node)) == 1


def test_locally_ended_claim_is_released_while_offline() -> None:
    world, ann, _, node = apart()
    ann.write(ClaimTask(node, LEASE_MS), session="agent")
    ann.write(set_status(node, "cancelled"))
    assert len(releases(ann, node)) == 1
    world.run(20_000)
    assert len(releases(ann, node)) == 1


@pytest.mark.parametrize(
    "end", [ReleaseTask, lambda node: FinishTask(node, ok=True), lambda n: FinishTask(n, ok=False)]
)
def test_claim_that_ended_by_itself_is_not_released(end: Callable[[bytes], Write]) -> None:
    world, ann, bob, node = pair()
    ann.write(ClaimTask(node, LEASE_MS))
    ann.write(end(node))
    before = releases(ann, node)
    check.converges(world)
    bob.write(set_status(node, "cancelled"))
    check.converges(world)
    assert releases(ann, node) == before


def test_lost_claim_never_becomes_valid_again() -> None:
    """A delayed earlier release must not return the task to the superseded holder."""
    world, ann, bob, node = pair()
    ann.write(ClaimTask(node, LEASE_MS))
    check.converges(world)
    holder = course(bob, node).holder
    assert holder is not None
    bob.write(ClaimTask(node, LEASE_MS, over=holder.at))
    check.converges(world)
    assert claims(ann, node) == {"own": TAKEN_OVER, "other": HOLDS}
    assert len(releases(ann, node)) == 1
    assert not ann.engine.replica.entry_store.claims.open
    assert bob.engine.replica.entry_store.claims.open == {node}


def test_open_claims_are_recovered_at_startup() -> None:
    world, ann, bob, node = pair()
    ann.write(ClaimTask(node, LEASE_MS), session="agent")
    check.converges(world)
    ann.die()
    bob.write(set_status(node, "cancelled"))
    world.run(5_000)
    ann.start()
    assert ann.engine.replica.entry_store.claims.open == {node}
    check.converges(world)
    assert len(releases(bob, node)) == 1


@pytest.mark.parametrize("least", [1, 10**6], ids=["from its snapshot", "from the log"])
def test_task_state_survives_a_restart(least: int) -> None:
    world, ann, bob, node = apart()
    ann.write(ClaimTask(node, LEASE_MS), session="agent")
    bob.write(ClaimTask(node, LEASE_MS))
    bob.write(FinishTask(node, ok=True, account="merged"))
    world.heal()
    check.converges(world)
    before = course(ann, node)
    for effect in ann.engine.replica.snapshot(least=least):
        assert isinstance(effect, Persist)
        ann.store.commit(effect.records)
    ann.die()
    ann.start()
    after = course(ann, node)
    assert after is not before
    # The last step had no id yet when it was applied.
    assert evolve(after, order=before.order, last=before.last) == before
    assert before.status == "completed"


def test_home_writes_nothing_until_its_log_is_writable() -> None:
    """A home that was restored from a copy would fork its log by writing."""
    _, ann, _, node = apart()
    ann.write(ClaimTask(node, LEASE_MS))
    ann.die()
    ann.start()
    held = ann.engine.replica.entry_store
    held.claims.lost.add(node)
    before = held.table.last
    ann.batch([])
    assert held.table.last == before


@pytest.mark.parametrize("number", range(12))
def test_only_the_holder_ever_has_an_open_claim(number: int) -> None:
    random = Random(number)
    world, ann, bob, node = pair(number)
    for _ in range(25):
        host = random.choice((ann, bob))
        act = random.randrange(8)
        holder = course(host, node).holder
        if act < 3:
            over = None if holder is None else holder.at
            host.write(ClaimTask(node, LEASE_MS, over), session=random.choice(("", "a")))
        elif act == 3:
            host.write(FinishTask(node, ok=random.random() < 0.5))
        elif act == 4:
            host.write(set_status(node, random.choice(("pending", "in_progress", "cancelled"))))
        elif act == 5:
            world.partition(["ann"], ["bob"])
        elif act == 6:
            world.heal()
        else:
            host.die()
            host.start()
        world.run(random.choice((0, 100, 10_000)))
    world.heal()
    check.converges(world)
    world.run(5_000)
    check.converges(world)
    holder = course(ann, node).holder
    working = [(host, host.engine.replica.entry_store.claims.of(node)) for host in (ann, bob)]
    found = [(host.signer.public, c.attempt) for host, own in working for c in own]
    order = ann.engine.replica.store.order
    assert found == ([] if holder is None else [(order(holder.at >> 16)[0], holder.attempt)])


def test_manual_status_shows_immediately_even_as_a_local_write() -> None:
    _, ann, _, node = pair()
    ann.write(ClaimTask(node, LEASE_MS))
    ann.write(ReleaseTask(node))
    ann.write(set_status(node, "blocked"), level=LOCAL)
    assert register(ann.engine.replica, node, NS_WORK, "status") == "blocked"


def test_manual_status_shows_on_a_permanently_failed_task() -> None:
    _, ann, _, node = pair()
    for _ in range(5):
        ann.write(ClaimTask(node, LEASE_MS), FinishTask(node, ok=False))
    assert register(ann.engine.replica, node, NS_WORK, "status") == "failed"
    ann.write(set_status(node, "blocked"))
    assert register(ann.engine.replica, node, NS_WORK, "status") == "blocked"
