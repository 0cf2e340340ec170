"""What only observes a run: its span, its fields in log records, and the step that it is in."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
from contextvars import ContextVar
from typing import Any, Final, TypedDict

from mesh.api.sdk.process.context_managers import contextmanager
from mesh.api.sdk.process.termination import is_exit_by_signal
from mesh.api.sdk.runs.spans import NO_SPAN, RunSpan
from mesh.storage.worker_status import STEP_CHARACTERS_MAX, RunningStep
lazy from mesh.api.sdk.replay.branches import task_or_thread
lazy from mesh.api.sdk.replay.scopes import Scope
lazy from mesh.api.sdk.runs.handler_context import HANDLING
lazy from mesh.runs.attempt import Attempt
lazy from mesh.runs.ends import EndCause, outcome_of

#: The observer of the step whose function the calling code is in. It is also set in a pool's
#: thread, which lacks the handler's context.
IN_STEP: Final[ContextVar[Observer | None]] = ContextVar("mesh step's observer", default=None)


class LogFields(TypedDict):
    """What a log record says about its run."""

    mesh_task: str
    mesh_attempt: int
    mesh_step: str | None
    mesh_swarm: str | None
    mesh_worker: str | None


class Observer:
    """
    Describes one run to telemetry, and decides nothing. *mask* hides the secrets in a step's name.

    Attributes:
        failed_step: The name of the step whose error has ended the handler or block.
        cause: Why the run has ended, if its attempt does not tell.
    """

    def __init__(
        self, view: Mapping[str, Any], address: str, scope: Scope, mask: Callable[[str], str]
    ) -> None:
        self._view = view
        self._address = address
        self._scope = scope
        self._mask = mask
        self._swarm: str | None = None
        self._span: RunSpan | None = None
        #: The steps whose functions are running, each with its start by the wall clock.
        self._computing: dict[Scope, float] = {}
        self._shown_step: tuple[Scope, RunningStep] | None = None
        self.failed_step: str | None = None
        self.cause: EndCause | None = None

    def begin(self, under: str | None) -> None:
        """Start the span of a run whose loop serves *under*."""
        self._swarm = under and self._as_path(under)
        self._span = RunSpan.begin({**self._view, "id": self._address}, self._swarm)

    def _as_path(self, under: str) -> str:
        """Return the path of *under* if that is the id of the task's parent; else *under*."""
        path = str(self._view.get("path"))
        last_component = f"/{self._view['title']}"
        is_known = under == self._view.get("parent") and path.endswith(last_component)
        return path.removesuffix(last_component) if is_known else under

    def note_message(self, traceparent: str) -> None:
        """Record that the run has taken a message from the span *traceparent*."""
        if self._span is not None and traceparent:
            self._span.link_to(traceparent)

    def note_failure(self, error: BaseException) -> None:
        if self._span is not None:
            self._span.note_failure(error)

    def end(self, attempt: Attempt) -> None:
        if self._span is not None:
            self._span.end("failed" if self._span.has_failed else outcome_of(attempt, self.cause))

    def in_span(self) -> AbstractContextManager[None]:
        """Make the run's span the current one in this block."""
        return NO_SPAN if self._span is None else self._span.current()

    @contextmanager
    def computing(self, scope: Scope) -> Iterator[None]:
        """Run a step's function in this block."""
        span = NO_SPAN if self._span is None else self._span.step(scope.function_name)
        self._computing[scope] = time.time()
        outer = IN_STEP.get()
        IN_STEP.set(self)
        try:
            with span, scope.entered():
                try:
                    yield
                except SystemExit as error:
                    _raise_in_side_branch(scope, error)
                    raise
        finally:
            self._computing.pop(scope, None)
            IN_STEP.set(outer)

    def running_step(self) -> RunningStep | None:
        """Return the oldest step with no running step inside it. Skip maps, which only wait."""
        # Steps begin and end in other threads too.
        computing = self._computing.copy()
        outer = {around for scope in computing for around in scope.lineage()[1:]}
        scope = next((it for it in computing if it not in outer and it.kind != "map"), None)
        if scope is None:
            return None
        if self._shown_step is None or self._shown_step[0] is not scope:
            name = self._mask(scope.name)[:STEP_CHARACTERS_MAX]
            began_ms = int(1_000 * computing[scope])
            self._shown_step = scope, RunningStep(str(self._view["id"]), name, began_ms)
        return self._shown_step[1]

    def log_fields(self) -> LogFields:
        step = self._scope.innermost().name or self.failed_step
        return {
            "mesh_task": self._address,
            "mesh_attempt": int(self._view["claim"]["attempt"]),
            "mesh_step": self._mask(step) if step else None,
            "mesh_swarm": self._swarm,
            "mesh_worker": self._view["claim"].get("name"),
        }


def _raise_in_side_branch(scope: Scope, error: SystemExit) -> None:
    """Turn a step's exit into an error, if it would end asyncio's loop past the handler."""
    handling = HANDLING.get()
    is_in_side_branch = handling is not None and handling.owner is not task_or_thread()
    if is_in_side_branch and not is_exit_by_signal(error):
        raise RuntimeError(f"step {scope.name!r} raised {error!r}") from error
