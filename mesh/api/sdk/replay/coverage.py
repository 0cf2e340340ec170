"""
Whether a run calls all the steps that earlier runs have stored.

A handler can take another path even if each of its calls is identified correctly. For example,
stored steps return at once, so a time limit no longer expires; or a rebuilt error lacks an
attribute that the handler tests. A new step would then pay again for the work of a stored step.

If the line shows which call must come next, the task fails before the new step runs. Otherwise the
task is only flagged at the end, since the handler may be iterating over a list that has lost an
item.
"""

from __future__ import annotations

from collections import defaultdict

from mesh.api.sdk.replay.checks import Checks
from mesh.api.sdk.replay.line import ErrorNote, Line
from mesh.api.sdk.replay.scopes import Scope
from mesh.core.step_keys import RUN_KEY, is_beginning, step_key_of


class Coverage:
    """
    Compares the calls of one run with the stored steps.

    *called* has the keys of the calls that this run has made so far, in any thread.
    """

    def __init__(self, line: Line, checks: Checks, called: set[str]) -> None:
        self._line = line
        self._checks = checks
        self._called = called
        #: The stored steps by the digest of their name, place and arguments.
        self._by_arguments: defaultdict[str, list[str]] = defaultdict(list)
        for key, digest in line.arguments.items():
            self._by_arguments[digest].append(key)
        #: The calls with a replayed error to which an earlier run has reacted, by a retry or in an
        #: `except`. Each comes with the key of that reaction, which this run must call too.
        self._unanswered: list[tuple[Scope, str]] = []
        #: The keys of the calls in `_unanswered` whose retries have all failed, with no fallback.
        self._given_up: set[str] = set()
        #: The steps that have raised in this run, and have not been checked.
        self._raised: list[Scope] = []

    def note_raised(self, scope: Scope) -> None:
        self._raised.append(scope)

    def check_raised(self) -> None:
        """Count the steps that have raised as finished, since the handler has gone on."""
        while self._raised:
            self.check_finished(self._raised.pop())

    def note_replayed_error(self, failed: Scope) -> None:
        note = self._line.errors[failed.key]
        if note.get("is_answered"):
            self._unanswered.append((failed, note["next"]))
            return
        for earlier, next_key in self._unanswered:
            if next_key == note["next"] and earlier.given_name == failed.given_name:
                self._given_up.add(earlier.key)

    def check_new_call(self, call: Scope) -> None:
        """Refuse a call that is about to be computed in place of a stored one."""
        if not self._checks.is_strict:
            return
        earlier_error = self._line.errors.get(call.key)
        if earlier_error is None:
            self._check_reaction(call)
        elif self._line.was_begun_leniently and _was_passed_over(earlier_error):
            self._checks.refuse_unstored_error(call)
        elif earlier_error["arguments"] == call.arguments:
            return  # The call that has raised is tried again.
        stored = self._by_arguments.get(call.arguments, ())
        if any(key not in self._called and self._line.may_be_for(key, call) for key in stored):
            self._checks.refuse_moved(call)

    def _check_reaction(self, call: Scope) -> None:
        self._unanswered = [it for it in self._unanswered if it[1] not in self._called]
        for failed, _ in self._unanswered:
            # If the earlier run gave up on the step, its next call was no reaction to the error.
            # That call may have been for an item that has left the handler's list since.
            if failed.key in self._given_up and call.given_name != failed.given_name:
                continue
            if failed.parent is call.parent and failed.called_at.branch is call.called_at.branch:
                self._checks.refuse_other_way(failed, call)

    def check_finished(self, scope: Scope) -> None:
        """Flag the task if a step or the run ends without calling a step stored inside it."""
        for name in self.missed_in(scope):
            self._checks.note_missed(name)

    def missed_in(self, scope: Scope) -> list[str]:
        """Return the names of the steps stored inside *scope* that this run has not called."""
        if not self._checks.is_strict:
            return []
        members = self._line.members.get(scope.key or RUN_KEY, {})
        return [name for key, name in members.items() if self._is_missed(key)]

    def _is_missed(self, key: str) -> bool:
        """
        Whether this run has not called the stored step *key*.

        An unfinished step counts only if a stored step inside it was missed too.
        """
        if not is_beginning(key):
            return key not in self._called
        unfinished = step_key_of(key)
        inner = self._line.members.get(unfinished, {})
        return unfinished not in self._called and any(map(self._is_missed, inner))


def _was_passed_over(note: ErrorNote) -> bool:
    """Whether a run has gone on after this error, which it has neither kept nor ended with."""
    return not note["is_kept"] and "followers" not in note
