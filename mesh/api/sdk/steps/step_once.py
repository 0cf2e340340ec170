"""
`mesh.step(once=True)`: a run's side of `mesh.worknode.tickets.once`.

Such a step is an ordinary step whose function is wrapped. The wrapper obtains a ticket, makes the
call, and records its outcome. If another call has begun, the wrapper returns that call's result
instead, or asks a person.
"""

from __future__ import annotations

import inspect
import json
import os
import random
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext, suppress
from functools import partial
from itertools import count
from typing import Any, Final

import anyio

from crdt.classes import field, frozen
from mesh.api.sdk.errors import Fail, Snooze, Stopped
from mesh.api.sdk.loops.queues import News
from mesh.api.sdk.replay.digests import Fingerprint, digests_of
from mesh.api.sdk.replay.returns import result_name
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.runs.run import ONCE_CALL_S_MAX, RELEASE_S_MAX, Run, even_if_cancelled
from mesh.api.sdk.signatures import signature_of
from mesh.api.sdk.steps import once_texts
from mesh.api.sdk.steps.step_bodies import Once
from mesh.api.sdk.steps.step_questions import Questions
from mesh.api.sdk.steps.steps import Steps
from mesh.api.sdk.typed.details import with_call, without_call
from mesh.api.sdk.values import Packed
from mesh.core import step_keys
from mesh.core.backoff import Backoff
from mesh.core.errors import Denied, MeshError, Mistake, Pruned, UsageError
from mesh.core.json_values import characters_of, value_or_text
from mesh.core.step_keys import OnceQuestion
from mesh.core.workers import ClaimState

#: The longest result that a ticket holds, which is the size of one record. A longer result is
#: stored only in its run's line of steps.
RESULT_CHARACTERS_MAX: Final = 15_000
#: Two runs that see each other's tickets both withdraw. Each then pauses for a random time, so that
#: one of them soon asks alone. The limit of that pause doubles from the first value to the second.
#: Guesses.
_PAUSE_S_MIN: Final = 0.25
_PAUSE_S_MAX: Final = 60.0
#: The longest time between two looks of a run that waits.
_LOOK_S_MAX: Final = 5.0
#: After this long, a run gives its task back if it can, and otherwise logs why it waits. A guess.
_QUIET_S: Final = 15.0
_NAME_CHARACTERS_MAX: Final = 200
#: Makes a call in the session's event loop, from wherever the step's function runs.
type _InLoop = Callable[[Callable[[], Awaitable[Any]]], Any]
#: The node's `OnceState`, and its `Begun`.
type _Json = Mapping[str, Any]


@frozen
class _Callee:
    """What the digest of a call's arguments leaves out. It can be compared only within a run."""

    function: str
    receiver: object
    #: The ids of objects, which stay theirs while `call` keeps them alive.
    uncompared: object
    call: object = field(eq=False)


class OnceCall:
    """One call of such a step. Its private coroutines run in the session's event loop."""

    def __init__(
        self,
        run: Run,
        steps: Steps,
        questions: Questions,
        scope: Scope,
        *,
        call: partial[Any],
        rules: Once,
        returns: Any,
    ) -> None:
        self._run = run
        self._steps = steps
        self._questions = questions
        self._scope = scope
        self._call = call
        self._rules = rules
        self._returns = returns
        # Unlike the scope's key and digest, these do not depend on where the call is made. Nor do
        # they depend on masking, which differs between machines.
        self._key = step_keys.once_key(scope.given_name)
        former = getattr(scope.given_name, "former", "")
        self._former = {"former": step_keys.once_key(former)} if former else {}
        if step_keys.has_address(former):
            self._former = {"former_function": call.func.__name__}
        arguments = _arguments_of(call)
        self._arguments, fingerprint = self._digests(run.address, self._key)
        self._details = fingerprint.details
        self._receiver = receiver = _receiver_of(call)
        callee = _Callee(call.func.__qualname__, receiver, fingerprint.uncompared, call)
        self._is_other_callee = steps.callees.setdefault(self._key, callee) != callee
        steps.once_scopes[self._key] = scope
        name = run.trace.mask(scope.given_name)[:_NAME_CHARACTERS_MAX]
        self._name = name.encode(errors="replace").decode()
        self._text = once_texts.call_text(
            call.func.__name__, receiver, arguments, self._name, run.trace.mask
        )
        self._ticket = ""
        self._failures = 0
        self._has_warned = False
        #: Whether a person wants this call, although the run has left an earlier run's path.
        self._may_leave_path = False
        #: After an error without effect: the note and the pause before the next try.
        self._retry: tuple[str, float] | None = None
        self._rehearsed_error: Exception | None = None
        scope.is_once = True
        scope.is_uncalled = True
        if step_keys.has_address(scope.given_name):
            steps.refuse_name(
                Mistake(
                    f"step {self._name!r} runs at most once for each name, but its name has an "
                    "object's address, which differs between runs",
                    hint="use a text or a number of that object, such as its id",
                )
            )

    def _digests(self, address: str, key: str) -> tuple[str, Fingerprint]:
        """Return the digests of the arguments, as a ticket of that task under *key* has them."""
        return digests_of(None, (), _arguments_of(self._call), salt=f"{address} {key}")

    # -- the step's function --------------------------------------------------------------------

    async def compute(self, wait: _InLoop, record: _InLoop) -> Any:
        """The step's function in async code. A cancellation must not lose a call of *record*."""
        while (packed := await wait(self._acquire)) is None:
            try:
                value = self._make_call()
                if inspect.isawaitable(value):
                    value = await value
            except GeneratorExit:
                raise
            except BaseException as error:
                if await record(partial(self._note_error, error)):
                    raise
            else:
                await record(partial(self._note_result, value))
                return value
        return packed

    def compute_in_thread(self, wait: _InLoop, record: _InLoop) -> Any:
        """Like `compute`, for synchronous code."""
        while (packed := wait(self._acquire)) is None:
            try:
                value = self._make_call()
            except BaseException as error:
                if record(partial(self._note_error, error)):
                    raise
            else:
                record(partial(self._note_result, value))
                return value
        return packed

    def _make_call(self) -> Any:
        if self._rehearsed_error is not None:
            raise self._rehearsed_error
        return self._call()

    # -- before the call ------------------------------------------------------------------------

    async def _acquire(self) -> Packed | None:
        """Return None once the function may be called, or else the result of another call."""
        if self._retry is not None:
            await self._steps.before_next_try(*self._retry)
            self._retry = None
        try:
            packed = await self._grant_or_result()
        except Stopped:
            await self._steps.let_once_calls_finish(self._scope)
            raise
        except MeshError as error:
            raise self._steps.fatal(error) from error.__cause__
        if packed is None:
            self._scope.is_uncalled = False
            self._scope.settle = self._settle
            self._run.begin_once_call(self._scope)
            if (points := self._steps.points) is not None:
                self._rehearsed_error = points.error_of_call(self._run, self._scope)
        return packed

    async def _grant_or_result(self) -> Packed | None:
        backoff = Backoff()
        while not await self._is_granted():
            pause_s_max = backoff.pause(anyio.current_time(), _PAUSE_S_MIN, _PAUSE_S_MAX)
            begun = await self._wait(random.uniform(0, pause_s_max))  # noqa: S311 - no secret
            if begun is not None and (packed := await self._outcome_of(begun)) is not None:
                return packed
        return None

    async def _is_granted(self) -> bool:
        run = self._run
        await self._steps.turn_of_step()
        run.raise_if_stopped()
        run.link.require_node("mesh.step(once=True)")
        self._ticket = os.urandom(8).hex()
        try:
            state = await self._request("ask", self._ticket, self._text)
            run.note_news(News.of({**state, "state": state["claim"]}))
            await run.end_if_due(self._scope)
        except BaseException:
            with anyio.move_on_after(RELEASE_S_MAX, shield=True), suppress(MeshError):
                await self._request("withdraw", self._ticket)
            raise
        if state["begun"] is not None:
            self._scope.settle = self._settle
        unreached = self._unreached_call(state)
        is_granted = bool(state["is_granted"]) and unreached is None
        if state["has_asked"] and not is_granted:
            await self._record("withdraw")
        if unreached is not None:
            await self._ask_to_leave_path(unreached)
        return is_granted

    def _unreached_call(self, state: _Json) -> _Json | None:
        """Return a call of an earlier run at whose step no branch of this run is now."""
        if "unreached" not in state or self._may_leave_path:
            return None
        begun = {key for key, scope in self._steps.once_scopes.items() if not scope.has_ended}
        calls = (it for it in state["unreached"] if it["step"] not in begun)
        call: _Json | None = next(calls, None)
        self._steps.is_on_path |= call is None
        return call

    async def _ask_to_leave_path(self, unreached: _Json) -> None:
        text = once_texts.about_path(self._name, self._text, unreached)
        scope = self._question("confirm", unreached, step_keys.PATH_TOPIC, text)
        if await self._questions.unstored_answer(scope) != "yes":
            raise Fail(f"a person has refused step {self._name!r}, since another has replaced it")
        self._may_leave_path = True

    async def _wait(self, pause_s: float) -> _Json | None:
        """
        Return another call once it has ended or is overdue, or None once a new ticket has a chance.

        Meanwhile the run keeps its claim, but not its job, and its other branches may ask
        questions.
        """
        run = self._run
        state = await self._request("look")
        if state["begun"] is None or not _is_due(state):
            self._steps.traffic.rest(self._scope)
            async with run.lending_job() if run.lending_job else nullcontext():
                while True:
                    await anyio.sleep(pause_s)
                    run.raise_if_stopped()
                    state = await self._request("look")
                    if _is_due(state):
                        break
                    if state["wait"] and anyio.current_time() > self._scope.began_s + _QUIET_S:
                        self._end_long_wait(state)
                    pause_s = min(2 * pause_s + _PAUSE_S_MIN, _LOOK_S_MAX)
            self._steps.traffic.resume(self._scope)
        begun: _Json | None = state["begun"]
        return begun

    def _end_long_wait(self, state: _Json) -> None:
        """Give the task back, which uses no attempt. If the run must stay, say why it waits."""
        run = self._run
        is_lacking = state["begun"] is None and state.get("may_leave")
        if is_lacking and self._steps.traffic.are_all_resting():
            # Only a loop's run can be stopped.
            run.note_state(ClaimState.HELD, f"it {state['wait']}")
            run.raise_if_stopped()
        if not self._has_warned:
            self._has_warned = True
            run.warn(f"task {run.short} {state['wait']}")

    # -- another call ---------------------------------------------------------------------------

    async def _outcome_of(self, begun: _Json) -> Packed | None:
        """Return the result of another call, or None if its ticket has changed."""
        if begun["result"] is None:
            text = once_texts.about_unknown_outcome(self._name, begun)
            if await self._confirm(begun, "unknown", text):
                await self._void("dismiss", begun)
                return None
        elif not self._is_own_call(begun) and await self._wants_repeat(begun):
            await self._void("overrule", begun)
            return None
        text = begun["result"] or await self._supplied_result(begun)
        return Packed(json.loads(text), text, without_call(begun.get("details", ""))[0])

    async def _settle(self) -> None:
        """Wait for the outcome of a call that the handler has given up, or ask a person."""
        run = self._run
        pause_s = _PAUSE_S_MIN
        async with run.lending_job() if run.lending_job else nullcontext():
            while (state := await self._request("look"))["begun"] and not _is_due(state):
                if run.attempt.must_terminate:
                    return
                await anyio.sleep(pause_s)
                pause_s = min(2 * pause_s, _LOOK_S_MAX)
        if state["begun"] is not None:
            await self._outcome_of(state["begun"])

    def _is_own_call(self, begun: _Json) -> bool:
        return begun["start"] == self._start and self._difference_from(begun) is None

    def _difference_from(self, begun: _Json) -> str | None:
        """Say in what this call differs from the *begun* one, if it does."""
        if "former" in begun and "former_function" in self._former:
            return "an object that may be the same one"
        place = begun.get("counterpart", self._run.address), begun.get("former", self._key)
        is_own_place = place == (self._run.address, self._key)
        arguments, details = self._arguments, self._details
        if not is_own_place:
            arguments, fingerprint = self._digests(*place)
            details = fingerprint.details
        _, stored_call = without_call(begun.get("details", ""))
        if begun["arguments"] != arguments or stored_call not in {None, details}:
            return "other arguments"
        # Only the run that asked has seen both objects. A later one skips the first call's step.
        was_seen = begun["start"] == self._start and begun.get("was_repeat_asked")
        is_other_function = begun["call"].partition("(")[0] != self._call.func.__name__
        mask = self._run.trace.mask
        is_other_receiver = once_texts.names_other_receiver(begun["call"], self._receiver, mask)
        if is_other_function or is_other_receiver or self._is_other_callee or was_seen:
            return "another function or object"
        return None

    async def _wants_repeat(self, begun: _Json) -> bool:
        # A yes holds only for the arguments that the person has seen. A no holds for any, or
        # arguments that differ in each run would be asked about for ever.
        if begun["is_repeat_refused"]:
            return False
        text = once_texts.about_repeat(self._name, begun, self._text, self._difference_from(begun))
        return await self._confirm(begun, step_keys.topic_of_repeat(self._arguments), text)

    async def _void(self, action: str, begun: _Json) -> None:
        try:
            await self._request(action, begun["ticket"])
        except Denied:
            # A no may have arrived since the yes was read. The next look sees it.
            await anyio.sleep(_LOOK_S_MAX)

    async def _supplied_result(self, begun: _Json) -> str:
        """Ask for the result of a call that has had its effect, until an answer fits the step."""
        if not self._rules.has_result():
            await self._request("supply", begun["ticket"], "null")
            return "null"
        problem = ""
        for number in count(1):
            text = once_texts.about_result(self._name, begun, problem)
            scope = self._question("ask", begun, step_keys.topic_of_result(number), text)
            answer = await self._questions.unstored_answer(scope)
            try:
                result = self._result_in(answer or "null")
            except UsageError as error:
                problem = error.message
            else:
                if len(result) <= RESULT_CHARACTERS_MAX:
                    await self._request("supply", begun["ticket"], result)
                return result
        raise AssertionError("the count has no end")

    def _result_in(self, answer: str) -> str:
        # If the function returns text, an answer such as a receipt's number stays text.
        value = value_or_text(answer)
        if self._returns is not None and self._returns.kind is str and not isinstance(value, str):
            value = answer
        if self._returns is not None:
            self._returns.unpack(value, "", result_name(self._name))
        return json.dumps(value, ensure_ascii=False)

    async def _confirm(self, begun: _Json, topic: str, text: str) -> bool:
        scope = self._question("confirm", begun, topic, text)
        answer = await self._questions.unstored_answer(scope, approver=begun["needs_approver"])
        return answer == "yes"

    def _question(self, kind: str, begun: _Json, topic: str, text: str) -> Scope:
        scope = self._scope.child(kind, text)
        scope.key = OnceQuestion(self._key, begun["ticket"], topic).key
        scope.has_context = self._scope.has_context
        scope.is_in_executor = self._scope.is_in_executor
        return scope

    # -- after the call -------------------------------------------------------------------------

    async def _note_result(self, value: object) -> None:
        """Record what the function has returned, even if the run has been stopped."""
        self._run.end_once_call(self._scope)
        text = details = ""
        with suppress(Fail):
            text, details = self._steps.stored_form(self._scope.name, value, self._returns)
        if (points := self._steps.points) is not None:
            try:
                await points.after_call(self._run, self._steps.traffic, self._scope, text)
            except Stopped as stop:
                await self._note_error(stop)
                raise
        if len(text) > RESULT_CHARACTERS_MAX - characters_of(details):
            text = details = ""
        await self._record("result", text, with_call(details, self._details))

    async def _note_error(self, error: BaseException) -> bool:
        """Record the function's error, and return whether the handler is to get it."""
        run = self._run
        run.end_once_call(self._scope)
        if self._rules.had_no_effect(error):
            await self._record("withdraw")
            self._scope.settle = None
            self._failures += 1
            if (pause_s := self._rules.pause_s(error, self._failures)) is not None:
                note = f"try {self._failures} of step {self._name} has failed: {error!r}"
                self._retry = note, pause_s
            return pause_s is None
        await self._record("error", once_texts.error_text(error, run.trace.mask))
        if isinstance(error, Stopped | Fail | Snooze) or not isinstance(error, Exception):
            return True
        # The outcome is unknown, so keep the error from the handler. The handler might take it for
        # a failure, and then pay in another way.
        run.trace.add_failure(error)
        return False

    async def _record(self, action: str, text: str = "", details: str = "") -> None:
        """End this call's ticket. If that fails, the ticket stays live, which is safe."""
        try:
            with self._run.spared():
                await even_if_cancelled(partial(self._request, action, self._ticket, text, details))
        except MeshError as error:
            self._run.warn(f"the outcome of step {self._name!r} was not recorded: {error}")

    # -- the node -------------------------------------------------------------------------------

    @property
    def _start(self) -> str:
        return f"{self._run.id} {self._steps.line.era}"

    async def _request(
        self, action: str, ticket: str = "", text: str = "", details: str = ""
    ) -> _Json:
        run = self._run
        request = partial(
            run.link.repeated,
            "steps_once",
            node=run.id,
            attempt=run.number,
            action=action,
            name=self._name,
            step=self._key,
            ticket=ticket,
            text=text,
            details=details or None,
            arguments=self._arguments,
            start=self._start,
            **self._former,
            **({"on_path": True} if self._steps.is_on_path else {}),
        )
        try:
            state: _Json = await run.patiently(request)
        except Pruned:
            # Another machine has ended the task, and this run has yet to hear of that.
            run.note_state(ClaimState.WITHDRAWN)
            if action in {"ask", "look"}:
                run.raise_if_stopped()
            raise
        return state


def _arguments_of(call: partial[Any]) -> dict[str, Any]:
    """Return the arguments by name, so that it does not matter how the handler passes them."""
    try:
        bound = signature_of(call.func).bind(*call.args, **call.keywords)
    except TypeError as error:
        # Raise before any ticket is written. If the call itself raised this error, a person would
        # be asked about its effect.
        raise TypeError(f"{call.func.__name__}(): {error}") from None
    return {name: value for name, value in bound.arguments.items() if name != "self"}


def _receiver_of(call: partial[Any]) -> object:
    bound = signature_of(call.func).bind(*call.args, **call.keywords)
    return getattr(call.func, "__self__", bound.arguments.get("self"))


def _is_due(state: _Json) -> bool:
    if (begun := state["begun"]) is None:
        return bool(state["has_hosts"])
    has_ended = begun["result"] is not None or begun["error"] is not None
    return has_ended or abs(begun["age_s"]) >= ONCE_CALL_S_MAX
