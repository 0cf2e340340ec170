"""A backlog that loads only open tasks answers like one that has loaded everything."""

from __future__ import annotations

from random import Random

import pytest

from capability.ops import OP_CLAIM
from capability.values import TAG_NODE
from crdt.cells import dot
from mesh.core.writes import AddToSet, ClaimTask, Create, FinishTask, Move, SetRegister
from mesh.replica.write.writer import Submitted
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.backlog.claims import ClaimIndex
from mesh.worknode.lifecycle.obstacles import WaitReason
from mesh.worknode.state.task_state import Step
from tests.mesh.replica.checks import observer
from tests.mesh.replica.member import MemberHarness
from tests.mesh.worknode.queries import NOW_MS, query_results

ANNA, BEN = b"anna", b"ben"


def with_history(random: Random) -> MemberHarness:
    """Return a restarted node with nested and dependent tasks, most of them finished."""
    harness = MemberHarness()
    tasks = [harness.task]
    for at in range(24):
        above = random.choice([harness.top, *tasks[-3:]])
        reply = harness.node.write(Create(above, "task", shared_key=b"%d" % at))
        assert isinstance(reply, Submitted)
        task, other = reply.created[0], random.choice(tasks)
        if random.random() < 0.4:
            name = random.choice(["depends_on", "blocks", "waived"])
            harness.node.write(AddToSet(task, 0, name, (TAG_NODE, other)))
        if random.random() < 0.3:
            harness.node.write(SetRegister(task, 0, random.choice(["region", "priority"]), "eu"))
        tasks.append(task)
    for task in random.sample(tasks, k=18):
        if random.random() < 0.3:
            harness.node.write(
                SetRegister(task, 1, "status", random.choice(["cancelled", "blocked"]))
            )
            continue
        harness.node.write(ClaimTask(task, 60_000))
        if random.random() < 0.8:
            harness.node.write(FinishTask(task, ok=random.random() < 0.8, account=""))
    harness.node.run(harness.node.replica.snapshot(least=0))
    harness.node.reload()
    return harness


@pytest.mark.parametrize("seed", range(8))
def test_finished_tasks_are_loaded_on_demand(seed: int) -> None:
    harness = with_history(Random(seed))
    lazy, reference = Backlog(harness.node.replica.store), observer(harness.mesh)
    reference.receive(harness.node.log())
    assert query_results(lazy) == query_results(Backlog(reference.replica.store))
    assert len(lazy.store.worknodes.finished) > 2
    assert lazy.rows.keys().isdisjoint(lazy.store.worknodes.finished)


@pytest.mark.timeout(20)
def test_subtrees_that_swap_positions_can_be_read_one_by_one() -> None:
    """Between two reads each may appear to be below the other, with a task below both."""
    harness = MemberHarness()
    backlog = Backlog(harness.node.replica.store)

    def create(above: bytes, kind: str) -> bytes:
        key = b"%d" % len(backlog.store.worknodes)
        reply = harness.node.write(Create(above, kind, shared_key=key))
        assert isinstance(reply, Submitted)
        return reply.created[0]

    tasks = [harness.task]
    for _ in range(8):
        upper = create(harness.top, "swarm")
        lower = create(upper, "swarm")
        tasks += [create(upper, "task"), create(lower, "task")]
        backlog.refresh()
        harness.node.write(Move(lower, harness.top))
        harness.node.write(Move(upper, lower))
        while not backlog.refresh(1):
            pass
    assert list(backlog.search.ready(NOW_MS)) == sorted(tasks, key=backlog.order.rank)


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        ("in_progress", WaitReason.MARKED),
        ("blocked", WaitReason.STATUS),
        ("cancelled", WaitReason.ENDED),
    ],
)
def test_wait_reason_follows_status(status, reason):
    harness = MemberHarness()
    harness.node.write(SetRegister(harness.task, 1, "status", status))
    assert Backlog(harness.node.replica.store).waits.obstacle(harness.task, NOW_MS).reason is reason


def test_wait_reason_distinguishes_subtasks_dependencies_and_cycles():
    harness = MemberHarness()
    backlog = Backlog(harness.node.replica.store)
    (child,) = harness.node.write(Create(harness.task, "task", shared_key=b"child")).created
    assert backlog.waits.obstacle(harness.task, NOW_MS).reason is WaitReason.SUBTASKS
    harness.node.write(AddToSet(harness.task, 0, "depends_on", (TAG_NODE, child)))
    assert backlog.waits.obstacle(harness.task, NOW_MS).reason is WaitReason.DEPENDENCIES
    harness.node.write(AddToSet(child, 0, "depends_on", (TAG_NODE, harness.task)))
    assert backlog.waits.obstacle(harness.task, NOW_MS).reason is WaitReason.CYCLE


def order(n: int) -> tuple[bytes, int, bytes]:
    """Even entries are Anna's, odd ones Ben's."""
    return (BEN if n % 2 else ANNA), n, b""


def claim(n: int, session: bytes) -> Step:
    return Step(n << 16, dot(n, 0), OP_CLAIM, session, 1, 0, ())


def test_session_is_working_since_its_last_valid_claim() -> None:
    holders = ClaimIndex(order)
    first, second = claim(2, b"one"), claim(4, b"one")
    holders.change(b"a", None, first)
    assert holders.sessions(ANNA) == {b"one": 2}
    holders.change(b"b", None, second)
    assert holders.sessions(ANNA) == {b"one": 4}
    holders.change(b"b", second, None)
    assert holders.sessions(ANNA) == {b"one": 2}
    holders.change(b"a", first, None)
    assert not holders.sessions(ANNA)
    assert not holders.authors()


def test_a_takeover_changes_who_holds_a_task() -> None:
    holders = ClaimIndex(order)
    first_claim, second_claim = claim(2, b"one"), claim(3, b"two")
    holders.change(b"a", None, first_claim)
    holders.change(b"a", first_claim, second_claim)
    assert holders.authors() == {BEN}
    assert list(holders.tasks((ANNA,))) == []
    assert list(holders.tasks(None)) == [b"a"]
    assert holders.claimed_ms == {ANNA: 2, BEN: 3}


def test_many_claims_of_one_node_do_not_hide_those_of_another() -> None:
    holders = ClaimIndex(order)
    holders.change(b"a", None, claim(3, b"two"))
    for number in range(4, 1_000, 2):
        holders.change(b"%d" % number, None, claim(number, b"one"))
    assert holders.claimed_ms == {BEN: 3, ANNA: 998}
