"""
A run's questions to people.

A question that is a step belongs to the line of steps that has led to it. Before the question is
asked, a random *anchor* is stored in the line, and becomes part of the question's key. So an answer
reaches only the runs that continue this line, and another line asks a question of its own.
"""

from __future__ import annotations

import json
import math
import os
from collections.abc import Awaitable, Callable, Coroutine, Generator
from functools import partial
from types import CoroutineType
from typing import Any, Final, NamedTuple

from mesh.api.sdk.errors import Stopped
from mesh.api.sdk.process.helpers import masked
from mesh.api.sdk.replay.checks import Checks
from mesh.api.sdk.replay.line import Record
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.runs.run import CURRENT, Run
from mesh.api.sdk.steps.steps import Steps
from mesh.core import step_keys
from mesh.core.answers import consent_to
from mesh.core.errors import Conflict
from mesh.core.workers import ClaimState
from mesh.operations.arguments import ITEMS_MAX

#: How long a question waits for the running steps, if its thread lacks the handler's context or
#: belongs to an executor. A running step may itself be waiting for that thread, so an unlimited
#: wait could deadlock. A guess.
UNKNOWN_THREAD_WAIT_S: Final = 30.0


class Terms(NamedTuple):
    """When a question is closed unanswered, and whether its yes needs the permission APPROVE."""

    timeout_s: float | None
    approver: bool = False


class Questions:
    """The questions of one run."""

    def __init__(self, run: Run, steps: Steps) -> None:
        self._run = run
        self._steps = steps

    # -- questions that are steps ---------------------------------------------------------------

    async def answer(self, scope: Scope, terms: Terms) -> str | None:
        """Return this call's answer, or None after its timeout. Otherwise ask, and end the run."""
        steps = self._steps
        with steps.ending(scope):
            if (text := await steps.begin(scope)) is None:
                given = await self._outcome(scope, terms)
                steps.checks.check_replay(scope, "", None, was_doubtful=False)
                text = steps.storable_text(scope, given)
                await steps.store(scope, text)
            elif await self._lacks_approval(scope, terms, text):
                return await self._outcome(scope, terms)
        answer: str | None = json.loads(text)
        return answer

    async def unstored_answer(self, scope: Scope, *, approver: bool = False) -> str | None:
        """Like `answer`, for a question that belongs to no line, and so has no anchor or step."""
        try:
            await self._steps.store_notes(scope)
            return await self._outcome(scope, Terms(None, approver), is_of_line=False)
        finally:
            self._steps.traffic.end(scope)

    async def _lacks_approval(self, scope: Scope, terms: Terms, stored: str) -> bool:
        """
        Whether the *stored* answer is a yes that needs an approver, but has no approval.

        The stored step alone proves nothing, since any member with WRITE can have stored it.
        """
        if not terms.approver or json.loads(stored) != "yes":
            return False
        return not (await self._look_up(scope, terms))["is_approved"]

    def _key(self, scope: Scope) -> str:
        anchor = self._steps.line.anchors.get(scope.key)
        # Without an anchor, this finds a question that a worker of 0.7.0 has asked.
        return scope.key if anchor is None else step_keys.question_key(scope.key, anchor)

    async def _request(self, scope: Scope, terms: Terms, **arguments: Any) -> Any:
        request = partial(
            self._run.link.repeated,
            "steps_question",
            node=self._run.id,
            era=self._steps.line.era,
            key=self._key(scope),
            confirmation=scope.kind == "confirm",
            seconds=terms.timeout_s,
            approver=terms.approver,
            **arguments,
        )
        return await self._run.patiently(request)

    async def _look_up(self, scope: Scope, terms: Terms) -> Any:
        """Return the state of this call's question, without asking it."""
        if not terms.approver:
            return await self._request(scope, terms)
        return await self._request(scope, terms, text=scope.given_name, dry_run=True)

    async def _outcome(self, scope: Scope, terms: Terms, *, is_of_line: bool = True) -> str | None:
        outcome = await self._look_up(scope, terms)
        if not outcome["is_closed"]:
            lacks_anchor = is_of_line and scope.key not in self._steps.line.anchors
            if lacks_anchor and not outcome.get("is_open"):
                await self._draw_anchor(scope)
            async with self._steps.traffic.turn_of_question(scope, wait_s_max(scope)):
                own = self._own_questions(self._key(scope))
                send = partial(
                    self._request, scope, terms, text=scope.given_name, own_questions=own
                )
                outcome = await self._send(send)
        if not outcome["is_closed"]:
            raise await self._stop()
        answer: str | None = outcome["answer"]
        return answer

    def _own_questions(self, key: str) -> list[str] | None:
        """Return the questions that the node must leave open; None if it is to close none."""
        line = self._steps.line
        own = sorted({key, *line.open_questions()})
        return None if len(own) > ITEMS_MAX else own

    async def _draw_anchor(self, scope: Scope) -> None:
        anchor = os.urandom(6).hex()
        self._steps.line.anchors[scope.key] = anchor
        key = step_keys.anchor_key(scope.key)
        await self._steps.store_notes(scope, Record(key=key, name=scope.name, text=f'"{anchor}"'))

    async def _send(self, send: Callable[[], Awaitable[Any]]) -> Any:
        run = self._run
        with run.holding_news():
            try:
                outcome = await send()
            except Conflict:
                outcome = None
            if outcome is not None and not outcome["is_closed"]:
                self._note_asked()
        if outcome is None:
            run.lose()
            raise run.stopped(f"task {run.short} was stopped: its claim has ended")
        return outcome

    def _note_asked(self) -> None:
        self._run.conclude(ClaimState.BLOCKED)
        self._steps.traffic.has_asked = True

    async def _stop(self) -> Stopped:
        await self._steps.traffic.all_questions_sent()
        return self._run.stopped(f"task {self._run.short} waits for an answer")

    # -- questions that are known by their text alone -------------------------------------------

    def plain_question(self) -> Scope:
        """Return the scope of a `task.ask` that is no step. This may be called in any thread."""
        self._steps.checks.open_interrupt = None
        parent = self._run.scope.innermost()
        return Scope(
            parent,
            has_context=CURRENT.get() is self._run,
            is_in_executor=parent.is_caller_in_executor(),
        )

    async def answer_to_text(self, scope: Scope, text: str) -> str:
        """Return the answer that *text* has had on this task. Otherwise ask, and end the run."""
        run = self._run
        run.raise_if_stopped()
        run.link.require_node("task.ask")
        asked = str(masked({"text": text})["text"]).strip()
        for question in reversed((await run.link.ask("show", node=run.id)).get("questions", ())):
            if question["text"] == asked and _has_answer_in_words(question):
                return str(question["answer"]["text"])
        traffic = self._steps.traffic
        try:
            async with traffic.turn_of_question(
                scope, wait_s_max(scope) if scope.has_context else 0
            ):
                run.raise_if_stopped()
                await run.patiently(partial(run.link.repeated, "ask", node=run.id, text=text))
                self._note_asked()
            raise await self._stop()
        finally:
            traffic.end(scope)


def wait_s_max(scope: Scope) -> float:
    return math.inf if scope.has_context and not scope.is_in_executor else UNKNOWN_THREAD_WAIT_S


def _has_answer_in_words(question: dict[str, Any]) -> bool:
    answer = question["answer"]
    if not answer or consent_to(question):
        return False
    return not answer.get("timed_out") and not answer.get("withdrawn")


class PendingConfirmation(Coroutine[Any, Any, bool]):
    """
    The coroutine of an async `task.confirm`, which notices a forgotten `await`.

    An ordinary coroutine is true, so `if task.confirm(…)` would act without having asked.
    """

    def __init__(self, coroutine: Coroutine[Any, Any, bool], checks: Checks) -> None:
        self._coroutine = coroutine
        self._checks = checks
        self.was_awaited = False
        self._was_cancelled = False

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Pass for a native coroutine, since some callers await only what `iscoroutine` accepts."""
        return CoroutineType

    def _note_tested(self) -> None:
        self._checks.note_tested(self)

    def __bool__(self) -> bool:
        self._note_tested()
        return True

    def __eq__(self, other: object) -> bool:
        if isinstance(other, bool):
            self._note_tested()
        return self is other

    def __hash__(self) -> int:
        return id(self)

    def __del__(self) -> None:
        if not self.was_awaited and not self._was_cancelled:
            self._checks.note_dropped()

    def __await__(self) -> Generator[Any, None, bool]:
        self.was_awaited = True
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        self.was_awaited = True
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        self._was_cancelled = True
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._was_cancelled = True
        self._coroutine.close()

    def __getattr__(self, name: str) -> Any:
        """Give event loops and debuggers the coroutine's own attributes, such as `cr_frame`."""
        return getattr(self._coroutine, name)
