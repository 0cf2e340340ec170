"""
How a home that was restored from a backup notices that its *original* is still running.

The original is running if it has written since the restore. But a hybrid timestamp can be ahead of
the moment at which it was issued: it follows the fastest clock of the mesh, and stays ahead after
that clock has been corrected. So the date of an entry is proof only if both of these hold:

- Its counter is 0. The timestamp then comes from its author's own clock, and not from a faster one.
- No entry of that author is dated in the future, which would show that the author's clock is ahead.

Any other entry with a date after the restore leaves a doubt. The restored home then waits until its
log has not grown for `QUIET_MS`. An original that writes less often goes unnoticed, as an idle one
always does.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import takewhile
from typing import Final, Self

from capability.lane import Lane
from crdt.classes import define
from crdt.hlc import COUNTER_MAX, counter, milliseconds, pack
from mesh.core.inputs import Now

#: A guess. A node that works on tasks writes more often than this.
QUIET_MS: Final = 30_000


@define
class OriginalWatch:
    """What a restored home has concluded about its original since it was started."""

    #: The entries up to this timestamp are from before the restore, or their dates prove nothing.
    excused: int
    #: The latest timestamp that `look` has been given, or that of the restore.
    seen: int
    is_running: bool = False
    #: When the doubt ends unless the log grows, in monotonic ms. None if there is no doubt.
    quiet_ms: int | None = None

    @classmethod
    def since(cls, restored_ms: int) -> Self:
        stamp = pack(restored_ms, COUNTER_MAX)
        return cls(excused=stamp, seen=stamp)

    def look(self, lanes: Iterable[Lane], newest: int, now: Now) -> None:
        """
        Judge the new entries of the original.

        Args:
            lanes: The original's lanes, as far as they are stored.
            newest: The latest timestamp of those lanes, and of the heads that peers have reported.
            now: The restored node's clocks.
        """
        if milliseconds(newest) > now.wall_ms:
            self.excused = max(self.excused, newest)
        self.is_running = self.is_running or any(map(self._has_proof, lanes))
        if newest > self.seen:
            self.seen = newest
            self.quiet_ms = now.mono_ms + QUIET_MS
        elif self.quiet_ms is not None and now.mono_ms >= self.quiet_ms:
            self.quiet_ms = None

    def _has_proof(self, lane: Lane) -> bool:
        stamps = (lane.facts(seq)[0] for seq in lane.seqs_backwards())
        return any(counter(it) == 0 for it in takewhile(lambda it: it > self.excused, stamps))

    def has_stopped(self, newest: int) -> bool:
        """Whether nothing suggests that the original runs. *newest* is as for `look`."""
        return not self.is_running and self.quiet_ms is None and newest <= self.seen
