"""Exclusive tasks that are stuck because their voters or claimant are unreachable."""

from __future__ import annotations

from collections.abc import Collection
from typing import Literal

from capability.ids import NodeKey, WorknodeId
from capability.ops import MODE_CONSENSUS
from mesh.consensus.voting import EXT_ABSTAINS, abstains
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.lookup.names import WorknodeRef, ancestors_of, reference

type Cause = Literal["no_majority", "holder_away"]


class StuckTask(WorknodeRef):
    """
    An exclusive task that nobody can claim while the nodes in `waits_for` are unavailable.

    A claim on it does not expire, and a new one needs a majority of its voters. Either its claimant
    or that majority is missing.
    """

    cause: Cause
    waits_for: list[str]


def _linked(node: Node) -> set[NodeKey]:
    """Return the keys of this node, its connected peers, and live peers it can dial on demand."""
    peers = (peer for peer in node.known_peers() if peer.state in {"connected", "spare"})
    return {node.node_key, *(peer.node for peer in peers)}


def reachable(node: Node) -> set[NodeKey]:
    """Return the keys of this node and the live members, also those heard only through others."""
    return _linked(node) | node.heard_through_others()


def abstaining(node: Node) -> set[NodeKey]:
    """
    Return the nodes known to abstain from voting.

    They lost their record of past votes, and so could contradict one. Only this node and its
    connected peers are considered.
    """
    keys = {key for key, hello in node.hellos().items() if (EXT_ABSTAINS, True) in hello.ext}
    if abstains(node.replica.entry_store.reader.meta, node.node_key):
        keys.add(node.node_key)
    return keys


def able_to_vote(node: Node) -> set[NodeKey]:
    """
    Return the nodes that can now vote.

    They are reachable, and have not lost the record of their past votes in a restore or repair.
    """
    # Only voters pass votes on, so a member that is heard through others may not count.
    return _linked(node) - abstaining(node)


def has_majority(keys: Collection[NodeKey], able: set[NodeKey]) -> bool:
    """Whether more than half of the voters *keys* are in *able*."""
    return 2 * len(able.intersection(keys)) > len(keys)


def can_decide(context: Context, keys: Collection[NodeKey]) -> bool:
    """Whether a majority of the voters *keys* is available now."""
    return has_majority(keys, able_to_vote(context.node))


async def open_exclusive_tasks(node: Node, subtree: WorknodeId) -> list[WorknodeId]:
    """
    Return the unfinished exclusive tasks below *subtree*.

    Cost: O(open tasks), yielding to other work in between.
    """
    slices = TimeSlices(node)
    tasks = []
    await refresh_backlog(node, slices)
    for task in node.tasks.open():
        await slices.next()
        store = node.replica.store
        created = store.creation(task)
        if created is not None and created[1].mode == MODE_CONSENSUS:
            tasks += [task] if subtree in ancestors_of(store, task) else []
    return tasks


def holder_of(node: Node, task: WorknodeId) -> NodeKey | None:
    """
    Return the node that has claimed, or been approved to claim, an exclusive task.

    A node can die after the vote but before it publishes its claim. Only the voters know of the
    approval, so it is found only if this node is one of them and its Raft group is running.
    """
    replica = node.replica
    if (claim := replica.store.task_state(task).holder) is not None:
        return replica.author_of(claim.at)
    record = replica.store.worknodes.get(task)
    assert record is not None, "the task exists"
    seat = record.seats[-1]
    group = node.voting(seat.keys)
    permit = None if group is None else group.state.holdings.held.get(seat.lot)
    return None if group is None or permit is None or group.log.is_over(permit) else permit.holder


async def stuck_tasks(context: Context, subtree: WorknodeId) -> list[StuckTask]:
    """
    Return the exclusive tasks below *subtree* that unavailable nodes block, most urgent first.

    Either the claimant, whose claim does not expire, or a majority of the voters is unavailable.
    """
    node = context.node
    label = context.labels()
    tasks = await open_exclusive_tasks(node, subtree)
    present = reachable(node)
    able = able_to_vote(node)
    slices = TimeSlices(node)
    stuck: list[StuckTask] = []
    for task in tasks:
        await slices.next()
        record = node.replica.store.worknodes.get(task)
        if record is None:
            continue
        keys = record.seats[-1].keys
        holder = holder_of(node, task)
        cause: Cause
        if holder is not None and holder not in present:
            cause = "holder_away"
            absent = [holder]
        elif holder is None and not has_majority(keys, able):
            cause = "no_majority"
            absent = [key for key in keys if key not in able]
        else:
            continue
        names = [label(key) or key.hex()[:8] for key in absent]
        stuck.append({**reference(node.replica, task), "cause": cause, "waits_for": names})
    return stuck
