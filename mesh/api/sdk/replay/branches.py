"""
The async tasks and threads that call a run's steps, and whether two calls could swap places.

Steps of one name are numbered in the order of their calls. That order is the same in each run if
one *branch* (an async task or a thread) makes all the calls, or if the branches follow each other.
Between branches that are alive together, timing decides the order.

Python does not say when a branch was started, or by which other branch. An async task inherits its
starter's context variables, which answer both questions. For branches without that context, a
*census* lists the living threads or async tasks, and records when each was first seen.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from itertools import count
from typing import Any, Final
from weakref import WeakKeyDictionary

from crdt.classes import define, frozen

#: Orders the events of all threads.
_ticks: Final = count()
#: The tick of the census that first found each task or thread.
_first_seen: Final[WeakKeyDictionary[Any, int]] = WeakKeyDictionary()


@define(eq=False)
class Branch:
    """
    A task or thread that calls steps.

    Attributes:
        started_at: The last recorded moment of the parent branch before it started this branch;
            None if that is unknown.
        is_handler: The handler or block itself runs in it.
    """

    owner: Any
    started_at: Moment | None
    is_handler: bool = False
    first_call_tick: int | None = None

    def start_within(self, other: Branch) -> Moment | None:
        """
        Return the last moment of *other* before it started this branch or an ancestor of it.

        Return None if this branch is not known to descend from *other*.
        """
        start = self.started_at
        while start is not None and start.branch is not other:
            start = start.branch.started_at
        return start


@frozen(eq=False)
class Moment:
    """A point in the code of a branch, such as the call of a step."""

    branch: Branch
    tick: int


_LAST_MOMENT: Final[ContextVar[Moment | None]] = ContextVar("mesh branch", default=None)


def next_tick() -> int:
    return next(_ticks)


def enter_handler() -> None:
    """Record that a handler or block begins in the calling task or thread."""
    branch = Branch(task_or_thread(), None, is_handler=True)
    _LAST_MOMENT.set(Moment(branch, next_tick()))


def enter_step() -> None:
    """Record that a step's function begins. Branches that it starts inherit this moment."""
    _LAST_MOMENT.set(Moment(_current_branch(), next_tick()))


def moment_of_call() -> Moment:
    """Record that the calling code calls a step."""
    branch = _current_branch()
    _take_census(branch)
    moment = Moment(branch, next_tick())
    if branch.first_call_tick is None:
        branch.first_call_tick = moment.tick
    _LAST_MOMENT.set(moment)
    return moment


def are_interleaved(earlier: Moment, later: Moment) -> bool:
    """
    Whether *earlier* lies between two calls of the branch of *later*.

    A call does not count if its branch descends from the branch of *later*.
    """
    first_tick = later.branch.first_call_tick
    has_called_before = first_tick is not None and first_tick < earlier.tick
    return has_called_before and earlier.branch.start_within(later.branch) is None


def are_together(earlier: Moment, later: Moment) -> bool:
    """
    Whether two calls come from branches that are alive together.

    The answer depends on which branches are alive now, so ask when the later call is made.
    """
    first = earlier.branch
    second = later.branch
    if first.owner is second.owner:
        return False
    if (start := second.start_within(first)) is not None:
        # The first branch has started the second. The order of their calls is certain only if the
        # first branch had made its call by then.
        return start.tick < earlier.tick
    if second.is_handler or first.start_within(second) is not None:
        # A branch may reuse a step name of a branch that it has started, once that branch has
        # ended.
        return _is_alive(first.owner)
    if _first_seen.get(second.owner, later.tick) < earlier.tick:
        return True
    # A thread that has appeared since the handler's call is one that the handler has started.
    return not first.is_handler and _is_alive(first.owner)


def _current_branch() -> Branch:
    owner = task_or_thread()
    last = _LAST_MOMENT.get()
    if last is not None and last.branch.owner is owner:
        return last.branch
    return Branch(owner, started_at=last)


def task_or_thread() -> object:
    with suppress(RuntimeError):
        return asyncio.current_task() or threading.current_thread()
    with suppress(RuntimeError, KeyError):
        return sys.modules["trio"].lowlevel.current_task()
    return threading.current_thread()


def _is_alive(owner: Any) -> bool:
    if isinstance(owner, threading.Thread):
        return owner.is_alive()
    if isinstance(owner, asyncio.Future):
        return not owner.done()
    return getattr(owner.coro, "cr_frame", None) is not None


def _take_census(branch: Branch) -> None:
    """Note the living threads or tasks. One census serves all tasks that were started together."""
    owner = branch.owner
    living: Iterable[Any]
    if isinstance(owner, threading.Thread):
        living = threading.enumerate()
    elif branch.is_handler or owner in _first_seen:
        return
    elif isinstance(owner, asyncio.Future):
        living = asyncio.all_tasks()
    else:
        living = _trio_tasks(sys.modules["trio"].lowlevel.current_root_task())
    tick = next_tick()
    for other in living:
        if other not in _first_seen:
            _first_seen[other] = tick


def _trio_tasks(task: Any) -> Iterator[Any]:
    yield task
    for nursery in task.child_nurseries:
        for child in nursery.child_tasks:
            yield from _trio_tasks(child)
