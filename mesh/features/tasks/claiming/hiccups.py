"""
What a hiccup (`mesh.swarm.hiccups`) means for one task: whether a loop waits before starting it.

A hiccup does not hold back claims by a command, takeovers, a permanent member's share under
`when_apart=share`, or tasks that no other node can know.
"""

from __future__ import annotations

import re
from typing import Final

import trio

from capability.ids import CLASS_OWN, NodeKey, WorknodeId
from crdt.classes import define
from crdt.hlc import milliseconds
from mesh.engine.claimants import Claimants
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.rights import reading
from mesh.replica.transient import is_ephemeral
from mesh.swarm.hiccups import Hiccup
from mesh.swarm.selection import ACTIVE_MS
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lookup.names import ancestors_of

WAITS: Final = Obstacle(
    WaitReason.APART,
    "is held back from this machine's workers while the member that links them to others is away",
)
WORKS_ALONE: Final = (
    "this node has lost the member that linked it to other workers, and now works alone, so tasks "
    "may run twice; to prevent that, set when_apart=share on the swarm, or add a second hub"
)
_POLL_S: Final = 0.1
#: The task keys of a `map` that was given no key. Their middle part is random, so no other node can
#: create the same tasks.
_KEYLESS_ROW: Final = re.compile(rb"map:[0-9a-f]{24}:\d+")


@define
class _HeldBack:
    """Whether a task has been held back since this node last had contact or warned."""

    has_happened: bool = False


def awaited_hiccup(node: Node) -> Hiccup | None:
    """Return the present hiccup, if it has cut this node off from a node that works."""
    hiccup = node.hiccups.current(node.now())
    if hiccup is None:
        return None
    if any(_was_working(node, hiccup, member) for member in hiccup.beyond):
        return hiccup
    return None


def _was_working(node: Node, hiccup: Hiccup, member: NodeKey) -> bool:
    """
    Whether *member* had an idle agent or a claim, or had just claimed.

    Creating tasks does not count as work.
    """
    if member in hiccup.idle or node.tasks.claims.count(member):
        return True
    # Read the log, since the backlog misses a claim that begins and ends between two updates.
    claimed_ms = node.services.get(Claimants).claimed_ms(node.replica, member)
    return claimed_ms > hiccup.began.wall_ms - ACTIVE_MS


def waits(node: Node, hiccup: Hiccup, task: WorknodeId) -> bool:
    """Whether a loop must not start *task* during *hiccup*."""
    replica = node.replica
    store = replica.store
    if may_read := reading(replica, node.now().wall_ms):
        readers = (member for member in hiccup.beyond if may_read(member, task))
        if not any(_was_working(node, hiccup, member) for member in readers):
            return False
    holder = store.task_state(task).holder
    if holder is not None:
        # A takeover may go on. So may a claim that this node has made during the hiccup, since that
        # claim has already passed this check.
        is_own = replica.author_of(holder.at) == node.node_key
        if not is_own or milliseconds(holder.hlc) > hiccup.began.wall_ms:
            return False
    is_shared = node.tasks.settings.shared_since_ms({*ancestors_of(store, task)}) is not None
    if is_shared and not is_ephemeral(replica, node.node_key):
        return False
    return not _is_known_only_here(node, hiccup, task)


def holds_back(node: Node, hiccup: Hiccup | None, task: WorknodeId) -> bool:
    """Like `waits`, but also record that the task was held back, for `warn_if_alone`."""
    if hiccup is None or not waits(node, hiccup, task):
        return False
    node.services.get(_HeldBack).has_happened = True
    return True


def _is_known_only_here(node: Node, hiccup: Hiccup, task: WorknodeId) -> bool:
    """Whether this node has created *task* during *hiccup*, and no other can create it too."""
    store = node.replica.store
    item = task
    # A key counts only within its parent, so a parent that is known only here suffices.
    while (creation := store.creation(item)) and (origin := store.origins.get(item)):
        is_own = node.replica.author_of(creation[0]) == node.node_key
        if not is_own or milliseconds(creation[1].hlc) < hiccup.began.wall_ms:
            return False
        if origin.key_class == CLASS_OWN or _KEYLESS_ROW.fullmatch(origin.key):
            return True
        item = origin.parent
    return False


async def until_over(node: Node) -> None:
    while awaited_hiccup(node) is not None:  # noqa: ASYNC110 - it also ends with time
        await trio.sleep(_POLL_S)


def warn_if_alone(context: Context) -> None:
    """Warn once if a hiccup has held a task back, and has ended without contact."""
    node = context.node
    held_back = node.services.get(_HeldBack)
    if held_back.has_happened and node.hiccups.current(node.now()) is None:
        held_back.has_happened = False
        if not node.hiccups.has_contact:
            context.warn(WORKS_ALONE)
