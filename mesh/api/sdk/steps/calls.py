"""Numbers the calls of one run, so that a later run knows them again by their keys."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import anyio
from attrs import evolve

from mesh.api.sdk.errors import Halted, Stopped
from mesh.api.sdk.raised.failures import members
from mesh.api.sdk.replay.checks import Checks
from mesh.api.sdk.replay.digests import details_digest, digests_of, qualified_name
from mesh.api.sdk.replay.line import Line
from mesh.api.sdk.replay.matching import Matching
from mesh.api.sdk.replay.scopes import QUESTION_KINDS, Scope
from mesh.api.sdk.runs.run import CURRENT, Run
from mesh.api.sdk.steps.step_bodies import once_of
from mesh.api.sdk.streams.emitting import Emitter
from mesh.core.errors import UsageError
lazy from mesh.api.sdk.typed_inputs import Inputs

#: How long a new call of a side branch waits for the stored calls of its name. A guess.
_STORED_CALLS_S_MAX: Final = 10.0
_STORED_CALLS_POLL_S: Final = 0.05


class Calls:
    """The calls that a run has made. Any thread may make one."""

    def __init__(self, run: Run, checks: Checks, emitter: Emitter) -> None:
        self._run = run
        self._checks = checks
        self._emitter = emitter
        #: The keys of the calls that have their numbers.
        self.keys: set[str] = set()
        #: The latest loose call with each digest of name, place and arguments.
        self.loose: dict[str, Scope] = {}
        self._matching: Matching | None = None

    def make(
        self,
        kind: str,
        name: str,
        function: Callable[..., Any] | None = None,
        args: Iterable[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        *,
        inputs: Inputs | None = None,
    ) -> Scope:
        """
        Number a call, which happens when it is made and not when it is awaited.

        If *args* has the JSON of a handler's *inputs*, those have its details.
        """
        check_name(kind, name)
        run = self._run
        parent = run.scope.innermost()
        scope = parent.child(kind, name)
        scope.has_context = CURRENT.get() is run
        scope.handled = _handled_error()
        if function is not None:
            scope.function_name = qualified_name(function)
        place = f"{run.id} {parent.key} {kind} {name}"
        scope.arguments, scope.fingerprint = digests_of(function, args, kwargs or {}, salt=place)
        if inputs is not None:
            details = details_digest(inputs.values, place)
            scope.fingerprint = evolve(scope.fingerprint, details=details)
            scope.may_be_unsorted = inputs.may_be_unsorted
        if function is not None and self._may_be_loose(scope, function):
            scope.is_loose = True
            scope.lacks_number = True
        else:
            self.keys.add(scope.key)
        if scope.is_question:
            self._checks.open_interrupt = None
        self._emitter.note_call(scope)
        self._checks.check_context(scope, run.traffic.running.copy())
        for rival in self._take_rivals(scope):
            self._checks.check_item(scope, rival)
            self._checks.check_order(scope, rival)
        return scope

    def _may_be_loose(self, scope: Scope, function: Callable[..., Any]) -> bool:
        is_comparable = bool(scope.arguments) and scope.has_context and self._checks.policy.replay
        return is_comparable and scope.is_in_side_branch and once_of(function) is None

    def _take_rivals(self, scope: Scope) -> list[Scope]:
        """Return the earlier calls whose results *scope* could get in another run."""
        previous = scope.previous
        scope.previous = None
        rivals = [] if previous is None or (scope.is_loose and previous.is_loose) else [previous]
        if scope.is_loose:
            arguments = scope.arguments + scope.fingerprint.details
            if (equal := self.loose.get(arguments)) is not None:
                rivals.append(equal)
            self.loose[arguments] = scope
        return rivals

    async def take_number(self, scope: Scope, line: Line) -> None:
        """Give a loose call the number of the stored call that it matches, or a new one."""
        matching = self._matching = self._matching or Matching(line, self.keys)
        if matching.take_number(scope):
            return
        with anyio.move_on_after(_STORED_CALLS_S_MAX):
            while matching.unreached(scope):  # noqa: ASYNC110 - only while a run resumes
                await anyio.sleep(_STORED_CALLS_POLL_S)
        if stored := matching.unreached(scope):
            self._checks.object_to_unreached(scope, stored)

    def so_far(self) -> frozenset[str]:
        """Return the keys of the calls that this run has made."""
        return frozenset(self.keys)


def check_name(kind: str, name: object) -> None:
    if not isinstance(name, str) or not name.strip():
        what = "text" if kind in QUESTION_KINDS else "name"
        raise UsageError(
            f"invalid {what} for task.{kind}: {name!r:.60}", hint=f"pass its {what} first"
        )


def _handled_error() -> BaseException | None:
    error = sys.exception()
    # Do not keep a reference to a `Stopped`. `Interruption.cancel_after` waits until that exception
    # is freed, so a reference would delay the handler's cancellation.
    is_stop = any(isinstance(it, Stopped | Halted) for it in members(error))
    return None if is_stop else error
