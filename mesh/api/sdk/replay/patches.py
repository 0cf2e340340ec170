"""
The answers of `task.patched`: whether a task takes the path of the new code.

A task that is already past the call must stay on its old path. The task is past the call if its
line has a record that this run has not reached yet when it makes the call. It may also be past the
call if an earlier run has ended without a word, as by a crash, since a step is stored only at its
end. The first answer for a name holds for the whole part. Only a rollback changes it, from true to
false: `mesh.worknode.resumption.patches` finds the steps that code without the call has stored
since.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable

from mesh.api.sdk.replay.line import Line, Record
from mesh.api.sdk.replay.scopes import inner_prefix
from mesh.core import step_keys


class Patches:
    """The answers of one run. Outside the event loop, only `answers` may be read."""

    def __init__(self) -> None:
        #: By the name that the handler has passed.
        self.answers: dict[str, bool] = {}
        self._unstored: list[Record] = []
        self._has_new_true = False

    def decide(self, name: str, line: Line, called: Collection[str]) -> bool:
        """Return the answer for *name*. *called* has the keys of the calls that came before."""
        if name in self.answers:
            return self.answers[name]
        key = step_keys.patch_key(name)
        stored = line.patches.get(key)
        if stored is None:
            may_be_past = line.may_lack_a_call and not line.has_new_result
            answer = not may_be_past and _are_reached(line.records_of_calls(), line, called)
            self._has_new_true |= answer
        else:
            answer = stored and _are_reached(line.bypassing.get(key, ()), line, called)
        if answer or stored is not False:
            self._unstored.append(Record(key=key, name=f"patched {name}", text=json.dumps(answer)))
        self.answers[name] = answer
        return answer

    def take_notes(self) -> list[Record]:
        """Return the notes to store before the run's next record."""
        notes = self._unstored
        self._unstored = []
        self._has_new_true = False
        return notes

    def take_if_new(self) -> list[Record]:
        """Return the notes to store before a step begins, or a crash in it would switch paths."""
        return self.take_notes() if self._has_new_true else []


def _are_reached(records: Iterable[str], line: Line, called: Collection[str]) -> bool:
    """Whether each record belongs to a call that was made, or lies within a finished one."""
    names = line.names()
    finished = (key for key in called if key in line.results or line.kept_error(key))
    # A note does not record its enclosing step, so match it by name: a note's name begins with that
    # step's name.
    skipped = tuple(
        inner_prefix(name)
        for key in finished
        if (name := names.get(key) or names.get(step_keys.error_key(key)))
    )
    return all(
        step_keys.call_key_of(key) in called or names.get(key, "").startswith(skipped)
        for key in records
    )
