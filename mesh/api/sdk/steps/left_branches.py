"""
The children that a handler leaves running when it catches the error of an `asyncio.gather`.

`gather` raises its first error, and cancels no other branch. The handler may still await those
branches, so their children go on. But a fallback may repeat their work, so the task is flagged if
such a child finishes. Only asyncio's public call graph is read. In it, the task that has called
`gather` awaits all branches until one of them raises, and then none.
"""

from __future__ import annotations

import asyncio
from typing import Any

from mesh.api.sdk.replay.scopes import Scope

type _Branch = asyncio.Future[Any]


def _current_branch() -> _Branch | None:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None  # A nursery of trio cancels its other branches.


def _gatherers_of(branch: _Branch) -> set[_Branch]:
    """Return the tasks that await *branch*. One in `asyncio.wait` gets the open branches back."""
    graph = asyncio.capture_call_graph(branch)
    return {
        waiter.future
        for waiter in (graph.awaited_by if graph else ())
        if all(it.frame.f_code is not asyncio.wait.__code__ for it in waiter.call_stack)
    }


class LeftBranches:
    """
    Those of one run.

    Attributes:
        waiting: The branch of each call that waits for children.
        left: The calls that the handler has gone on without.
    """

    def __init__(self) -> None:
        self.waiting: dict[Scope, _Branch] = {}
        self.left: set[Scope] = set()
        #: By a branch in which a step has raised, and a task that awaited it: the calls in the
        #: other branches of that task.
        self._raised: dict[tuple[_Branch, _Branch], list[Scope]] = {}

    def begin_wait(self, call: Scope) -> None:
        if (branch := _current_branch()) is not None:
            self.waiting[call] = branch

    def end_wait(self, call: Scope) -> None:
        self.waiting.pop(call, None)

    def note_error(self) -> None:
        """Call it in the branch in which a step raises."""
        if not self.waiting or (branch := _current_branch()) is None:
            return
        for waiter in _gatherers_of(branch):
            calls = [call for call, it in self.waiting.items() if waiter in _gatherers_of(it)]
            self._raised[branch, waiter] = calls

    def note_step(self) -> None:
        """Call it in the branch that begins a step."""
        own = _current_branch()
        for branch, waiter in [it for it in self._raised if it[1] is own and it[0].done()]:
            calls = self._raised.pop((branch, waiter))
            if not branch.cancelled() and branch.exception() is not None:
                still_open = (call for call in calls if call in self.waiting)
                self.left.update(
                    call for call in still_open if waiter not in _gatherers_of(self.waiting[call])
                )
