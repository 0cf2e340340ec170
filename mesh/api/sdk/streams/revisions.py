"""
Takes a stored reply out of the stream, after an agent has rejected or changed it.

A *revision* is a note in the line. Its mark withdraws the items of the reply's step, and it may
have items of its own, with the text that the agent has accepted instead. A later run replays the
reply, and the agent judges it again. That run adds a revision only if its verdict differs.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable

from mesh.api.sdk.replay.line import Line, Record
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.streams.emitting import Emitter
from mesh.core import emitted, step_keys


class Revisions:
    """One run's revisions. Its methods may be called in any thread."""

    def __init__(self, emitter: Emitter, mask: Callable[[str], str]) -> None:
        self._emitter = emitter
        self._mask = mask
        self._lock = threading.Lock()
        self._notes: list[Record] = []

    def settle(self, line: Line, step: Scope, reply: str, accepted: str | None) -> None:
        """Let the stream have *accepted* in place of the *reply* of *step*. None rejects it."""
        key = step_keys.revision_key(step.key)
        text = None if accepted is None else self._mask(accepted)
        with self._lock:
            shown_id, shown = line.revisions.get(key, (emitted.step_id(step.key), reply))
            if shown in {accepted, text}:
                return
            self._emitter.reset(shown_id, step.name)
            scope = Scope(parent=Scope(), key=step.inner_key(shown_id), name=step.name)
            self._emitter.emit_text(scope, text or "", request=scope)
            line.revisions[key] = (emitted.step_id(scope.key), text)
            value = json.dumps(line.revisions[key])
            marks = f"{emitted.withdrawal(shown_id)} {self._emitter.mark(scope, value)}"
            self._notes.append(Record(key=key, name=step.name, text=value, marks=marks.rstrip()))

    def take_notes(self) -> list[Record]:
        """Return the revisions that are still to be stored."""
        if not self._notes:
            return []
        with self._lock:
            notes = self._notes
            self._notes = []
        return notes
