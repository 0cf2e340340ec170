"""
Which messages the `receive` calls of a line have taken, and which they have given back.

A `receive` stores its message before it returns. If it is cancelled in between, as the loser of a
race is, the handler never gets that message. So the message is unread again, and the call is open
again, like one that was cancelled before any message had come.

An error note records that the message was given back. The node reads that note, and so do later
runs, which may skip the step around the call. Like a step's error, the note is stored only once the
handler has gone on: the cancellation may instead be the end of the run, and a later run must then
replay the message.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from crdt.classes import frozen
from mesh.api.sdk.replay.branches import task_or_thread
from mesh.api.sdk.replay.line import ErrorNote, Line, Record
from mesh.api.sdk.replay.scopes import Scope
from mesh.core import step_keys

_NOTE_TEXT: Final = "cancelled, so its message is unread again"


@frozen
class _Caller:
    """
    An asyncio task that awaits a `receive` in another event loop than the session's.

    Attributes:
        cancellations: How often that task had been cancelled before the call.
    """

    task: asyncio.Task[Any]
    cancellations: int
    give_back: Callable[[], None]


class Receipts:
    """
    The `receive` calls of one run.

    Only `note_cancelled` and `watching_caller` may be called in any thread.
    """

    def __init__(self) -> None:
        #: The calls that have begun and not ended, by their keys.
        self._under_way: dict[str, Scope] = {}
        #: The cancelled calls that no note covers yet, by their keys.
        self._cancelled: dict[str, Scope] = {}
        self._callers: set[_Caller] = set()

    @contextmanager
    def receiving(self, call: Scope) -> Iterator[None]:
        self._under_way[call.key] = call
        try:
            yield
        finally:
            del self._under_way[call.key]

    @contextmanager
    def watching_caller(self, give_back: Callable[[], None]) -> Iterator[None]:
        """
        Call *give_back* if the calling task is cancelled in the block and does not know it yet.

        asyncio delivers a cancellation in a later turn of the caller's event loop. By then, the
        session's event loop may have performed the handler's next call. Trio needs no such care,
        since a nursery waits for its cancelled tasks.
        """
        task = task_or_thread()
        if not isinstance(task, asyncio.Task):
            yield
            return
        caller = _Caller(task, task.cancelling(), give_back)
        self._callers.add(caller)
        try:
            yield
        finally:
            self._callers.remove(caller)

    def _note_cancelled_callers(self) -> None:
        for caller in self._callers.copy():
            # Test in this order: a caller may just have got its message, and then been cancelled.
            if caller.task.cancelling() > caller.cancellations and caller in self._callers:
                caller.give_back()

    def note_cancelled(self, call: Scope) -> None:
        self._cancelled[call.key] = call

    def taken(self, line: Line) -> list[str]:
        """Return the ids of the messages that the handler has got, or is about to get."""
        self._note_cancelled_callers()
        return [message for key, message in line.messages.items() if key not in self._cancelled]

    def is_any_undecided(self, line: Line) -> bool:
        """Whether a call has a message that it may still give back."""
        return any(key in line.messages for key in self._under_way)

    def notes_before(self, scope: Scope, line: Line) -> list[Record]:
        """
        Return the notes to store with the step or run *scope*.

        They also cover the calls that *scope* has left behind, since asyncio delivers a
        cancellation later than the handler asks for it.
        """
        self._note_cancelled_callers()
        calls = [it for it in self._under_way.values() if scope in it.lineage()[1:]]
        # A cancelled call that is still under way may yet take a message.
        for key in list(self._cancelled):
            is_over = key not in self._under_way
            calls.append(self._cancelled.pop(key) if is_over else self._cancelled[key])
        return [_note(call) for call in calls if line.give_back(call.key)]


def _note(call: Scope) -> Record:
    # It is stored as an error that is not kept.
    note = ErrorNote(is_kept=False, text=_NOTE_TEXT, arguments="", next=call.key)
    return Record(key=step_keys.error_key(call.key), name=call.name, text=json.dumps(note))
