"""
Shares: how machines that cannot reach each other divide a backlog.

Each task belongs to one of the machines by rendezvous hashing. The shares of two machines are
disjoint as long as each counts the other, whatever else they disagree on.

Source: Thaler, Ravishankar, "Using name-based mappings to increase hit rates", 1998.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final

from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen

#: The hashes for one search of this side's share, which cover 4,096 tasks among three machines.
#: A guess: days of work, and some tens of milliseconds.
HASHES_MAX: Final = 12_288


def weight(node: NodeKey, item: bytes) -> bytes:
    """Return the rendezvous hash of a node and an item; the node with the lowest hash wins."""
    return hashlib.blake2b(node + item, digest_size=8).digest()


@frozen
class Shares:
    """The machines that have a share, on this side of a partition and beyond. Neither is empty."""

    present: tuple[NodeKey, ...]
    absent: tuple[NodeKey, ...]
    #: Returns the shares of the machines that may read a task, of which none may be absent.
    among_readers: Callable[[WorknodeId], Shares] | None = None

    @property
    def searched_max(self) -> int:
        return 1 + HASHES_MAX // (len(self.present) + len(self.absent))

    def next_tasks(
        self,
        tasks: Iterable[WorknodeId],
        wanted: Callable[[WorknodeId], bool],
        is_divided_otherwise: Callable[[WorknodeId], bool] = lambda _: False,
    ) -> Iterator[WorknodeId]:
        """
        Yield the wanted tasks of this side's share in order, or the others if there is none.

        Those come from the end, which their owner reaches last. The tasks for which this side is
        second in line come first, so that a third side takes others. A task for which
        *is_divided_otherwise* is true keeps its place in the order, since *wanted* accepts it only
        if it is this side's.
        """
        others = []
        has_own = False
        for place, task in enumerate(islice(tasks, self.searched_max)):
            shares = self.among_readers(task) if self.among_readers else self
            own = min([weight(node, task) for node in shares.present])
            ahead = sum([weight(node, task) < own for node in shares.absent])
            if ahead and not is_divided_otherwise(task):
                others.append((ahead, -place, task))
            elif wanted(task):
                has_own = True
                yield task
        if not has_own:
            yield from filter(wanted, (task for *_, task in sorted(others)))
