"""
The claims, steps and results among the parked entries, which no task's state shows yet.

A node whose clock is behind parks what the others write, so their tasks look free to it. This index
lets it leave those tasks alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from typing import Final

from capability.data_body import Data, parse_op
from capability.ids import WorknodeId
from capability.ops import OP_CLAIM, OP_RESULT, Append, Op
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.limits import SKEW_MS_MAX
from mesh.worknode.resumption.steps import STEPS

#: An entry that is due later than this holds no task, so that one clock that is far ahead cannot
#: stop a swarm. A guess: longer than a clock drifts, and shorter than a wrong time zone.
DUE_MS_MAX: Final = 600_000


def _belongs_to_a_run(op: Op) -> bool:
    if isinstance(op.payload, Append):
        return (op.payload.ns, op.payload.name) == STEPS[:2]
    return op.code in {OP_CLAIM, OP_RESULT}


@define
class ParkedRuns:
    """Finds a task's parked entries. It reads each entry once, when it is due soon enough."""

    data_at: Callable[[int], Data | None]
    #: (timestamp, number) of the entries that have not been read.
    _unread: list[tuple[int, int]] = field(factory=list)
    _tasks: dict[int, set[WorknodeId]] = field(factory=dict)
    #: For each task, the timestamp of each of its entries by the entry's number.
    _entries: dict[WorknodeId, dict[int, int]] = field(factory=dict)

    def park(self, n: int, hlc: int) -> None:
        heappush(self._unread, (hlc, n))

    def wake(self, n: int, hlc: int) -> None:
        """Forget entry *n*. Entries wake in the order of their timestamps."""
        while self._unread and self._unread[0] <= (hlc, n):
            heappop(self._unread)
        for task in self._tasks.pop(n, ()):
            del self._entries[task][n]
            if not self._entries[task]:
                del self._entries[task]

    def of(self, task: WorknodeId, wall_ms: int) -> Iterator[int]:
        """Yield the numbers of the task's entries, valid or not, that are due in `DUE_MS_MAX`."""
        latest_ms = wall_ms + SKEW_MS_MAX + DUE_MS_MAX
        while self._unread and milliseconds(self._unread[0][0]) <= latest_ms:
            self._read(*heappop(self._unread))
        # The clock may have been set back since an entry was read.
        entries = self._entries.get(task, {})
        return (n for n, hlc in entries.items() if milliseconds(hlc) <= latest_ms)

    def _read(self, hlc: int, n: int) -> None:
        data = self.data_at(n)
        if data is None:
            return
        for index in data.others():
            op = parse_op(data, index)
            if op is not None and _belongs_to_a_run(op):
                self._tasks.setdefault(n, set()).add(op.node)
                self._entries.setdefault(op.node, {})[n] = hlc
