"""Who holds which tasks, as the backlog last saw them."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from crdt.cells import Order, dot_entry
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.worknode.task_state import Step

#: Claims that are remembered in the order in which they came.
LATELY_MAX: Final = 64


@define
class Holders:
    """Claims that hold, by the node that has made them."""

    order: Order
    #: The last claims that were heard of, in the order in which they came.
    lately: deque[Step] = field(factory=lambda: deque(maxlen=LATELY_MAX), repr=False)
    _held: defaultdict[bytes, dict[bytes, Step]] = field(
        factory=lambda: defaultdict(dict), repr=False
    )
    #: What `sessions` has found, until a claim of that node comes or goes.
    _sessions: dict[bytes, Mapping[bytes, int]] = field(factory=dict, repr=False)

    def change(self, task: bytes, before: Step | None, after: Step | None) -> None:
        """Another claim holds *task*, or none does any more."""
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
            self.lately.append(after)

    def _author(self, claim: Step) -> bytes:
        return self.order(dot_entry(claim.at))[0]

    def authors(self) -> set[bytes]:
        """The nodes that hold tasks."""
        return {author for author, tasks in self._held.items() if tasks}

    def tasks(self, authors: Collection[bytes] | None) -> Iterator[bytes]:
        """What these nodes hold, or all, in no order."""
        if authors is None:
            authors = self._held
        for author in authors:
            yield from self._held.get(author, ())

    def sessions(self, author: bytes) -> Mapping[bytes, int]:
        """
        Session of this node → when it has last claimed one of the tasks that it holds, in wall ms.

        Cost: O(its tasks) once after each claim of the node, else O(1).
        """
        found = self._sessions.get(author)
        if found is None:
            last: dict[bytes, int] = {}
            for claim in self._held.get(author, {}).values():
                last[claim.session] = max(last.get(claim.session, 0), milliseconds(claim.hlc))
            found = self._sessions[author] = last
        return found
