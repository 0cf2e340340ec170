"""
Hybrid logical clock: timestamps that respect causality and stay close to wall time.

A timestamp (*stamp*) is a plain int below 2**63, `milliseconds << 16 | counter`, so stamps compare
as ints. The counter carries into the milliseconds, so 65,536 ticks in one millisecond need no
special case. The caller breaks ties between authors.

**Restarts.** A stamp must never be issued twice, even if the wall clock was set back while the node
was down. There are two ways to ensure this, and both end with `restore`:

- Persist every stamp before publishing it, and restore the greatest. Unpersisted stamps were never
  seen, so repeating them is harmless.
- If stamps are published before they are durable, persist `reserve(...)` first, tick while
  `covered(...)` is true, renew the reservation in time, and restore the last one.

Source: Kulkarni, Demirbas, Madappa, Avva, Leone: Logical Physical Clocks and Consistent Snapshots
    in Globally Distributed Databases, 2014, section 3,
    https://cse.buffalo.edu/tech-reports/2014-04.pdf. The reservation is CockroachDB's persisted
    upper bound of wall time, `server.clock.persist_upper_bound_interval`.
Differs: `observe` does not tick, since the next `tick` adds the one that the paper adds on receipt;
    48 + 16 bits of a millisecond count instead of an NTP timestamp.
"""

from typing import Final

from crdt.classes import define
from crdt.errors import StampError

__all__ = ["COUNTER_BITS", "STAMP_MAX", "Clock", "counter", "milliseconds", "pack"]

COUNTER_BITS: Final = 16
#: Timestamps within one millisecond; an overflow carries into the next millisecond.
COUNTER_MAX: Final = (1 << COUNTER_BITS) - 1
# The limit of both the codec and signed 64-bit columns; reached in the year 6429.
STAMP_MAX: Final = 2**63 - 1


def pack(ms: int, counter: int) -> int:
    """
    Return the timestamp of the *counter*-th event in the millisecond *ms* since 1970.

    Raises:
        StampError: A part is negative or too large for its bits.
    """
    stamp = ms << COUNTER_BITS | counter
    if not (0 <= counter <= COUNTER_MAX and 0 <= stamp <= STAMP_MAX):
        raise StampError(f"ms {ms}, counter {counter} do not fit a stamp of 47 + 16 bits")
    return stamp


def milliseconds(stamp: int) -> int:
    """Return the wall-clock part of a timestamp, in milliseconds since 1970."""
    return stamp >> COUNTER_BITS


def counter(stamp: int) -> int:
    """Return the logical counter of a timestamp, 0 .. 65535."""
    return stamp & COUNTER_MAX


@define
class Clock:
    """One author's source of timestamps. Wall time is an argument; it reads no clock."""

    last: int = 0
    reserved: int = 0

    def tick(self, wall_ms: int) -> int:
        """
        Return a new stamp, greater than every stamp ticked, observed or restored before.

        Raises:
            StampError: No stamps are left, for example after observing one near 2**63.
        """
        stamp = max(self.last + 1, wall_ms << COUNTER_BITS)
        if stamp > STAMP_MAX:
            raise StampError(f"next stamp {stamp} exceeds {STAMP_MAX}")
        self.last = stamp
        return stamp

    def observe(self, stamp: int) -> None:
        """
        Record another author's *stamp*, so that later ticks exceed it.

        Do not pass a stamp beyond the allowed skew, or one wrong clock will advance all the others.

        Raises:
            StampError: *stamp* is not in 0 .. 2**63 - 1.
        """
        if not 0 <= stamp <= STAMP_MAX:
            raise StampError(f"observed stamp {stamp} is outside 0 .. {STAMP_MAX}")
        self.last = max(self.last, stamp)

    def reserve(self, wall_ms: int, *, ahead_ms: int) -> int:
        """
        Return an upper bound on the next *ahead_ms* of ticks; persist it before use.

        Longer reservations need fewer writes. After a restart, stamps run ahead of the wall clock
        by at most *ahead_ms*.

        Raises:
            StampError: The bound would exceed 2**63 - 1.
        """
        start = max(self.last, wall_ms << COUNTER_BITS)
        bound = start + (ahead_ms << COUNTER_BITS)
        if not start <= bound <= STAMP_MAX:
            raise StampError(f"reservation up to {bound} is outside {start} .. {STAMP_MAX}")
        self.reserved = max(self.reserved, bound)
        return self.reserved

    def covered(self, wall_ms: int) -> bool:
        """Whether `tick(wall_ms)` would stay within the last reservation."""
        return max(self.last + 1, wall_ms << COUNTER_BITS) <= self.reserved

    def restore(self, upper_bound: int) -> None:
        """
        Start above *upper_bound*, the greatest own stamp or reservation found on disk.

        Raises:
            StampError: *upper_bound* is not in 0 .. 2**63 - 1.
        """
        self.observe(upper_bound)
