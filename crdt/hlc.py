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
    Combine a time in ms since 1970 and a logical counter into one hybrid clock timestamp.

    Raises:
        StampError: A part is negative or too large for its bits.
    """
    stamp = ms << COUNTER_BITS | counter
    if not (0 <= counter <= COUNTER_MAX and 0 <= stamp <= STAMP_MAX):
        raise StampError(
            f"ms {ms}, counter {counter} do not fit a timestamp, which has 47 bits for the time "
            "and 16 for the counter"
        )
    return stamp


def milliseconds(stamp: int) -> int:
    """Return the wall-clock part of a timestamp, in milliseconds since 1970."""
    return stamp >> COUNTER_BITS


def counter(stamp: int) -> int:
    """Return the logical counter of a timestamp, 0 .. 65535."""
    return stamp & COUNTER_MAX


@define
class Clock:
    """One node's hybrid logical clock. It reads no system clock: callers pass the wall time."""

    last: int = 0
    reserved: int = 0

    def tick(self, wall_ms: int) -> int:
        """
        Return a new timestamp, greater than every one issued, observed or restored before.

        Raises:
            StampError: No timestamps are left, for example after observing one near 2**63.
        """
        stamp = max(self.last + 1, wall_ms << COUNTER_BITS)
        if stamp > STAMP_MAX:
            raise StampError(
                f"the clock is exhausted: the next timestamp {stamp} exceeds {STAMP_MAX}"
            )
        self.last = stamp
        return stamp

    def observe(self, stamp: int) -> None:
        """
        Record another node's timestamp, so that this clock's later timestamps exceed it.

        Do not pass one beyond the allowed clock skew, or one wrong clock will advance all the
        others.

        Raises:
            StampError: *stamp* is not in 0 .. 2**63 - 1.
        """
        if not 0 <= stamp <= STAMP_MAX:
            raise StampError(
                f"the observed timestamp {stamp} is outside the range 0 .. {STAMP_MAX}"
            )
        self.last = max(self.last, stamp)

    def reserve(self, wall_ms: int, *, ahead_ms: int) -> int:
        """
        Reserve the timestamps of the next *ahead_ms*, and return the highest one reserved.

        Persist it before use, so that no timestamp is issued again after a restart. Longer
        reservations need fewer writes. After a restart, timestamps run ahead of the wall clock by
        at most *ahead_ms*.

        Raises:
            StampError: The reservation would exceed 2**63 - 1.
        """
        start = max(self.last, wall_ms << COUNTER_BITS)
        bound = start + (ahead_ms << COUNTER_BITS)
        if not start <= bound <= STAMP_MAX:
            raise StampError(
                f"cannot reserve timestamps up to {bound}: it is outside {start} .. {STAMP_MAX}"
            )
        self.reserved = max(self.reserved, bound)
        return self.reserved

    def covered(self, wall_ms: int) -> bool:
        """
        Whether the next timestamp is within the upper bound that was reserved in advance.

        The caller persists that bound, so that no timestamp is issued twice after a restart.
        """
        return max(self.last + 1, wall_ms << COUNTER_BITS) <= self.reserved

    def restore(self, upper_bound: int) -> None:
        """
        Resume after a restart above *upper_bound*, the highest timestamp used or reserved.

        Raises:
            StampError: *upper_bound* is not in 0 .. 2**63 - 1.
        """
        self.observe(upper_bound)
