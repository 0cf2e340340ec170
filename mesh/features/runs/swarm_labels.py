"""
The swarms that have a label of their own in metrics, up to `SWARMS_MAX` of them.

They are the swarms with `alert_after`, and those below which this machine's workers take tasks. A
swarm keeps its label when its workers have gone, since that is when its metrics matter most.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.node.node import Node
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import ancestors_of, is_archived, path_of
from mesh.worknode.state.record import CLAIMABLE

#: A guess at what keeps a node's series below ten thousand.
SWARMS_MAX: Final = 50
OTHER: Final = "other"


@define(eq=False)
class SwarmLabels:
    """The path of each named swarm, as of the last scrape; `OTHER` for those beyond the limit."""

    by_item: dict[WorknodeId, str] = field(factory=dict)

    def update(self, node: Node, served: Iterable[WorknodeId]) -> None:
        """Name the swarms with `alert_after`, and those in *served*."""
        wanted = dict.fromkeys([*node.tasks.settings.watched(), *served])
        named = [item for item, label in self.by_item.items() if label != OTHER]
        # A swarm that is in use keeps its label. An unused one loses it if a new swarm needs room.
        ranked = dict.fromkeys([*(it for it in named if it in wanted), *wanted, *named])
        kept = [item for item in ranked if _may_be_named(node, item)][:SWARMS_MAX]
        self.by_item = dict.fromkeys(wanted, OTHER)
        self.by_item.update((item, path_of(node.replica, item)) for item in kept)

    def above(self, node: Node, task: WorknodeId) -> list[str]:
        """Return the labels of the swarms above *task*, each once and the nearest first."""
        ancestors = ancestors_of(node.replica.store, task)
        return [*dict.fromkeys(self.by_item[it] for it in ancestors if it in self.by_item)]

    def nearest(self, node: Node, task: WorknodeId) -> str:
        return next(iter(self.above(node, task)), OTHER)


def _may_be_named(node: Node, item: WorknodeId) -> bool:
    """Whether an item is in the tree, and its path has no task's title, which may hold an input."""
    store = node.replica.store
    if item not in store.worknodes or is_archived(store, item):
        return False
    return all(kind_of(store, it) not in CLAIMABLE for it in (item, *ancestors_of(store, item)))
