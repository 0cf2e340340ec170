"""
A linearizability check for the history of a compare-and-set register.

It searches for an order in which each change takes effect at one instant between its request and
its reply. The search tries every change that could be next, and never visits a state twice.

Source: Wing, Gong, "Testing and verifying concurrent objects", 1993; with the memoization of Lowe,
    "Testing for linearizability", 2017.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal

from attrs import frozen

#: The reply time of a change that was never answered.
NEVER_US: Final = 2**62

#: `succeeded`: took effect. `conflict`: failed, because it found another value. `unknown`: got no
#: reply, and may take effect at any later time.
type Outcome = Literal["succeeded", "conflict", "unknown"]


@frozen
class Change:
    """
    One compare-and-set on a register, from the value `seen` to the unique value `wanted`.

    If it failed because another change came first (`conflict`), `found` is the value that it found.
    """

    began_us: int
    ended_us: int
    seen: str
    wanted: str
    outcome: Outcome
    found: str = ""

    def after(self, value: str) -> str | None:
        """
        Return the register's value after this compare-and-set takes effect on *value*.

        Returns None if the recorded reply is impossible for a register with that value.
        """
        if self.outcome == "conflict":
            return value if value == self.found != self.seen else None
        return self.wanted if value == self.seen else None


def linearize(changes: Sequence[Change], first: str) -> list[Change] | None:
    """
    Return an order that explains all replies, starting from *first*, or None.

    Cost: O(changes) with little concurrency; at worst exponential in the number of concurrent
    changes.
    """
    due = sorted(changes, key=lambda change: change.began_us)
    known = sum(1 << at for at, change in enumerate(due) if change.outcome != "unknown")
    #: A stack of (the changes done, the value after them, the candidates left to try next).
    stack: list[tuple[int, str, list[int]]] = [(0, first, _next(due, 0))]
    tried = {(0, first)}
    taken: list[int] = []
    while stack:
        done, value, choices = stack[-1]
        if done & known == known:
            return [due[at] for at in taken]
        if not choices:
            stack.pop()
            if taken:
                taken.pop()
            continue
        at = choices.pop()
        next_value = due[at].after(value)
        state = done | 1 << at, next_value or ""
        if next_value is None or state in tried:
            continue
        tried.add(state)
        taken.append(at)
        stack.append((state[0], next_value, _next(due, state[0])))
    return None


def _next(due: Sequence[Change], done: int) -> list[int]:
    """
    Return the indexes of the register changes that may come next in a linearization.

    These began before any other remaining change was answered. *done* is a bit mask of the changes
    that are already ordered.
    """
    found: list[int] = []
    first_us = NEVER_US
    # Skip the prefix of changes that are done.
    for at in range((~done & (done + 1)).bit_length() - 1, len(due)):
        change = due[at]
        if change.began_us > first_us:
            break
        if not done >> at & 1:
            found.append(at)
            first_us = min(first_us, change.ended_us)
    return found
