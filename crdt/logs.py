"""
The append-only log: values in timestamp order.

It is a grow-only set of uniquely identified appends, read in a total order that respects causality
because timestamps do (`crdt.hlc`). An append that arrives late is inserted in the middle.

Source: Shapiro, Preguica, Baquero, Zawirski: A comprehensive study of Convergent and Commutative
    Replicated Data Types, INRIA RR-7506, 2011, section 3.3.1 (grow-only set).
"""

from collections.abc import Iterator, Mapping

from crdt.causal import Dot
from crdt.classes import field, frozen
from crdt.codec import Value, encode
from crdt.encoded import decoded

__all__ = ["AppendLog"]


@frozen
class AppendLog:
    """An append-only log CRDT: the timestamp and encoded value of each append, by dot."""

    appends: Mapping[Dot, tuple[int, bytes]] = field(factory=dict)

    def values(self) -> tuple[Value, ...]:
        """Return the appended values, ordered by timestamp and then by dot."""
        ordered = sorted((stamp, dot, data) for dot, (stamp, data) in self.appends.items())
        return tuple(decoded(data) for _, _, data in ordered)

    def append(self, *, replica: bytes, stamp: int, value: Value) -> AppendLog:
        """
        Return a delta that inserts *value* into the log at the timestamp *stamp*.

        One replica's appends with equal timestamps keep their order. Cost: O(appends), to find the
        next dot.
        """
        mine = (dot.counter for dot in self.appends if dot.replica == replica)
        return AppendLog({Dot(replica, max(mine, default=0) + 1): (stamp, encode(value))})

    def bottom(self) -> AppendLog:
        """The empty log."""
        return AppendLog()

    def join(self, other: AppendLog) -> AppendLog:
        """Join two logs. If a faulty author reused a dot, the later timestamp wins."""
        appends = dict(self.appends)
        for dot, append in other.appends.items():
            appends[dot] = max(append, appends.get(dot, append))
        return AppendLog(appends)

    def leq(self, other: AppendLog) -> bool:
        """Whether the log *other* contains every value appended to this one."""
        return all(
            dot in other.appends and append <= other.appends[dot]
            for dot, append in self.appends.items()
        )

    def decompose(self) -> Iterator[AppendLog]:
        """Split the log into minimal states, one for each append."""
        for dot in sorted(self.appends):
            yield AppendLog({dot: self.appends[dot]})
