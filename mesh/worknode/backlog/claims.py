"""The claimed tasks, by the node that has claimed them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from capability.ids import NodeKey, WorknodeId
from crdt.cells import dot_entry
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.worknode.state.task_state import EntryOrder, Step


@define
class ClaimIndex:
    """An index of the currently claimed tasks, by the node that claimed them."""

    order: EntryOrder
    #: The wall time of each node's latest claim, which reveals that it is selecting tasks.
    claimed_ms: dict[NodeKey, int] = field(factory=dict, repr=False)
    _held: defaultdict[NodeKey, dict[WorknodeId, Step]] = field(
        factory=lambda: defaultdict(dict), repr=False
    )
    #: The cache of `sessions`, dropped for a node when one of its claims starts or ends.
    _sessions: dict[NodeKey, Mapping[bytes, int]] = field(factory=dict, repr=False)

    def change(self, task: WorknodeId, before: Step | None, after: Step | None) -> None:
        """Record that a task's current claim changed from *before* to *after* (None: unclaimed)."""
        if before == after:
            return
        if before is not None:
            author = self._author(before)
            self._held[author].pop(task, None)
            self._sessions.pop(author, None)
        if after is not None:
            author = self._author(after)
            self._held[author][task] = after
            self._sessions.pop(author, None)
            self.claimed_ms[author] = max(self.claimed_ms.get(author, 0), milliseconds(after.hlc))

    def _author(self, claim: Step) -> NodeKey:
        return self.order(dot_entry(claim.at))[0]

    def get(self, author: NodeKey, task: WorknodeId) -> Step | None:
        """Return the claim of the mesh node *author* on a task, if it has the current one."""
        return self._held.get(author, {}).get(task)

    def count(self, author: NodeKey) -> int:
        """Return the number of tasks that a node has claimed."""
        return len(self._held.get(author, ()))

    def authors(self) -> set[NodeKey]:
        """Return the keys of the nodes that currently have a claim on any task."""
        return {author for author, tasks in self._held.items() if tasks}

    def tasks(self, authors: Collection[NodeKey] | None) -> Iterator[WorknodeId]:
        """Yield the tasks claimed by the nodes *authors* (all if None), in any order."""
        if authors is None:
            authors = self._held
        for author in authors:
            yield from self._held.get(author, ())

    def sessions(self, author: NodeKey) -> Mapping[bytes, int]:
        """
        Map each session with a claim on node *author* to its latest claim time.

        Times are in ms. Cost: O(the node's claimed tasks) after each claim by it, otherwise O(1).
        """
        found = self._sessions.get(author)
        if found is None:
            last: dict[bytes, int] = {}
            for claim in self._held.get(author, {}).values():
                last[claim.session] = max(last.get(claim.session, 0), milliseconds(claim.hlc))
            found = self._sessions[author] = last
        return found
