"""Under any partitions, a task is cancelled everywhere exactly if that was the last decision."""

from __future__ import annotations

from random import Random

import pytest

from capability.ids import root_worknode
from capability.ops import NS_PLAIN
from mesh.core.writes import AddToSet, ClaimTask, Create, FinishTask, ReleaseTask, SetRegister
from mesh.replica.write.writer import Submitted
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.lifecycle.delivery import DELIVERED, DELIVERED_ATTEMPTS, LAND, QUESTION
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.state.store import STATUS
from mesh.worknode.syntax.text import from_json
from tests.mesh.replica.checks import observer
from tests.mesh.replica.raw_writer import raw_writer, root_writer
from tests.mesh.replica.world import Node, new_mesh, node_of
from tests.tiers import tiered

NOW_MS = 4_000_000_000_000


def next_work(node: Node, stage: Stage | None, task: bytes, random: Random) -> list:
    """Return what a worker or lander writes next, from what its own node knows."""
    replica = node.replica
    holder = replica.store.task_state(task).holder
    if holder is None:
        return [ClaimTask(task, 60_000)] if stage in {Stage.READY, Stage.LANDING} else []
    if replica.author_of(holder.at) != replica.author:
        return []
    parked = [ReleaseTask(task), SetRegister(task, *STATUS, "in_progress")]
    if stage is Stage.LANDING:
        return random.choice([parked, [FinishTask(task, ok=False, account="conflict")]])
    delivery = [
        SetRegister(task, NS_PLAIN, LAND, from_json({"branch": "main"})),
        SetRegister(task, NS_PLAIN, DELIVERED, from_json({"attempt": holder.attempt, "needs": []})),
        AddToSet(task, NS_PLAIN, DELIVERED_ATTEMPTS, holder.attempt),
    ]
    question = [SetRegister(task, *STATUS, "blocked"), SetRegister(task, NS_PLAIN, QUESTION, "?")]
    return random.choice([[*delivery, *parked], [*question, ReleaseTask(task)], parked[:1]])


@pytest.mark.parametrize("seed", tiered(range(200), quick=10, full=40))
def test_a_cancellation_stands_until_the_task_is_reopened(seed: int) -> None:
    random, mesh = Random(seed), new_mesh()
    root, members = root_writer(mesh), [raw_writer(mesh, name) for name in ("a", "b", "c")]
    grants = [root.grant(member) for member in members]
    nodes = [node_of(mesh, member.signer, grants) for member in members]
    for node in nodes:
        reply = node.write(Create(root_worknode(mesh.id), "task", shared_key=b"task"))
        assert isinstance(reply, Submitted)
    (task,), is_cancelled = reply.created, False
    backlogs = [Backlog(node.replica.store) for node in nodes]
    for _ in range(30):
        for node in nodes:
            node.tick(1_000)
        at, action = random.randrange(len(nodes)), random.random()
        node, stage = nodes[at], backlogs[at].stage(task, NOW_MS)
        if action < 0.15:
            node.receive(random.choice(nodes).log())
        elif action < 0.25:
            is_cancelled = stage is not Stage.CANCELLED
            node.write(SetRegister(task, *STATUS, "cancelled" if is_cancelled else "pending"))
        elif stage is not Stage.CANCELLED and (writes := next_work(node, stage, task, random)):
            assert isinstance(node.write(*writes), Submitted)
    entries = [entry for node in nodes for entry in node.log()]
    for node in (*nodes, late := observer(mesh)):
        node.receive(random.sample(entries, len(entries)))
    assert len({node.replica.state_hash() for node in (*nodes, late)}) == 1
    (stage,) = {backlog.stage(task, NOW_MS) for backlog in (*backlogs, Backlog(late.replica.store))}
    assert (stage is Stage.CANCELLED) == is_cancelled
    if is_cancelled:
        assert not any(list(each.search.ready(NOW_MS)) or each.parked(*Stage) for each in backlogs)
