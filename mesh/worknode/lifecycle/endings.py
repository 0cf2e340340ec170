"""
What ends what. A fact stands until a row of `ENDINGS` applies to it.

An ending is permanent: it still applies after the fact that caused it has itself ended.

What the table leaves out matters as much:

- No cancellation, rejection or return ends `Accepted`. Finished work stays done.
- No delivery, landing or verdict ends `Cancelled`. Only a caller who has seen it does.
- `Cancelled` does not end a delivery, but a cancelled task is neither reviewed nor landed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from mesh.worknode.lifecycle.facts import (
    Accepted,
    Cancelled,
    Closed,
    Delivered,
    Dropped,
    Fact,
    Judged,
    Met,
    Objected,
    PlanApproved,
    Planned,
    PlanRejected,
    Queued,
    Rejected,
    Returned,
    SetAside,
    Settled,
    Undone,
)


def has_seen_it(ender: Fact, fact: Fact) -> bool:
    """In a race, the fact stands."""
    return ender.saw(fact)


def has_surely_seen_it(ender: Fact, fact: Fact) -> bool:
    """Like `has_seen_it`, but the later timestamp of a legacy fact is not enough."""
    return not ender.is_legacy and ender.saw(fact)


def was_unknown_to_it(ender: Fact, fact: Fact) -> bool:
    """In a race, the fact ends. It stands only if its author had seen the ender."""
    return not fact.saw(ender)


def names_it(ender: Fact, fact: Fact) -> bool:
    return ender.about == fact.about


def has_its_subtasks(ender: Fact, fact: Fact) -> bool:
    assert isinstance(ender, Planned) and isinstance(fact, Planned)
    return ender.subtasks == fact.subtasks


class Ending(NamedTuple):
    """A fact of one of these `kinds` is ended `by` a fact of those kinds, `which` meets a test."""

    kinds: tuple[type[Fact], ...]
    by: tuple[type[Fact], ...]
    which: Callable[[Fact, Fact], bool]


ENDINGS: Final = (
    # A late return of an old delivery leaves the fix that was delivered meanwhile.
    Ending((Delivered,), by=(Delivered, Returned, Queued), which=has_seen_it),
    # If one reviewer rejects a delivery while another approves it, it is rejected. But on a task
    # without a target, the last approval comes with `Accepted`: the task is done, and flagged if
    # the rejection was a person's.
    Ending((Delivered,), by=(Rejected,), which=names_it),
    # A verdict on one delivery also ends the duplicates that its author had seen.
    Ending((Delivered,), by=(Rejected, Planned, Judged), which=has_surely_seen_it),
    # A node takes back only the landing or the drop that it knew.
    Ending((Accepted, Dropped), by=(Undone,), which=has_seen_it),
    # If you cancel a task offline while another caller queues it again, it stays cancelled.
    Ending((Cancelled,), by=(Queued, Closed, SetAside), which=has_seen_it),
    # If you queue a subtask offline while a node drops it, it stays queued.
    Ending((Dropped,), by=(Queued, Closed, SetAside), which=was_unknown_to_it),
    # A caller may change the status of a task that was completed without work of its own.
    Ending((Closed, Met, Settled), by=(Queued, Cancelled, SetAside), which=has_seen_it),
    # If you object to a goal offline while its judge accepts it, the goal stays open.
    Ending((Closed, Met, Settled), by=(Objected,), which=was_unknown_to_it),
    # If one person rejects a breakdown while another approves it, it is rejected.
    Ending((PlanApproved,), by=(PlanRejected,), which=has_its_subtasks),
)


def is_ended(fact: Fact, others: Sequence[Fact]) -> bool:
    """Whether one of *others* ends *fact*."""
    for ending in ENDINGS:
        if not isinstance(fact, ending.kinds):
            continue
        # The latest facts have seen the most, so a long history is seldom read to its start.
        for other in reversed(others):
            if isinstance(other, ending.by) and ending.which(other, fact):
                return True
    return False
