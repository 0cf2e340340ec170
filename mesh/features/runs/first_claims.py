"""
When an idle worker looks for a task that has just become ready.

If all nodes looked at once, they would claim the same task. So each waits for a random time, in
which it may hear of another's claim. On a quiet mesh that wait would be most of a task's latency.
So one node is *first* for each task, and does not wait. It is the node that `HeadStarts` also ranks
first. If that node cannot take the task, the others come after their usual wait.
"""

from __future__ import annotations

import random
from itertools import islice
from typing import Final

import trio

from capability.ids import NodeKey
from mesh.core.events import Event
from mesh.node.node import Node
from mesh.node.subscriptions import Reset, Subscription
from mesh.replica.rights import reading
from mesh.swarm.shares import weight

#: Events within this time are handled together.
DEBOUNCE_S_MAX: Final = 0.1
#: With more events than this in one wait, or more ready tasks, the mesh is not quiet. Guesses.
QUIET_EVENTS_MAX: Final = 16
_QUIET_TASKS_MAX: Final = 8
#: The events of a new task, and of a message.
_OFFERING: Final = frozenset({"node.created", "node.updated"})


async def until_turn(node: Node, event: Event | Reset | None, later: Subscription) -> None:
    """After *event*, wait until the nodes that are ahead of this one have had their time."""
    if not (rivals := rivals_of(node)) or _is_first(node, rivals, event):
        return
    with trio.move_on_after(random.uniform(0, DEBOUNCE_S_MAX)):  # noqa: S311 - not a secret
        # End the wait early if this node is first for the task of a later event.
        for _ in range(QUIET_EVENTS_MAX):
            if _is_first(node, rivals, await anext(later)):
                return
        await trio.sleep_forever()


def rivals_of(node: Node) -> list[NodeKey]:
    """Return the other nodes that have agents, idle or busy, or have sent no heartbeat yet."""
    beats = node.beats
    return [
        author
        for author in {*beats.links.values(), *beats.alive(node.now())}
        if (beat := beats.last_beat(author)) is None or beat.idle or node.tasks.claims.count(author)
    ]


def _is_first(node: Node, rivals: list[NodeKey], event: Event | Reset | None) -> bool:
    """Whether *event* is about a ready task that this node may claim at once."""
    if not isinstance(event, Event) or event.type not in _OFFERING:
        return False
    now_ms = node.now().wall_ms
    if may_read := reading(node.replica, now_ms):
        rivals = [it for it in rivals if may_read(it, event.node)]
    if len(rivals) == 1 and event.actor in {node.node_key, *rivals}:
        # With only two nodes there are no head starts. The event's author goes first, since it has
        # heard of the task first.
        is_ahead = event.actor == node.node_key
    else:
        own = weight(node.node_key, event.node)
        is_ahead = all(own < weight(rival, event.node) for rival in rivals)
    if not is_ahead or node.tasks.waits.obstacle(event.node, now_ms) is not None:
        return False
    # With many ready tasks, every node is first for one, and all would claim at the same moment. So
    # no node skips its wait then.
    return not any(islice(node.tasks.search.ready(now_ms), _QUIET_TASKS_MAX, None))
