"""
A run's waits: `task.sleep` and `task.receive`.

A wait is a step. If it cannot end at once, it stores its deadline in the line (`Line.anchors`), and
the node suspends the task. A later run reaches the same call, finds that the deadline has passed or
a message has arrived, and stores that outcome. The node's clock decides, since the same clock wakes
the task.

Suspending ends the run, and a branch that was cut off would stand still until the wait is over. So
a wait lets the other branches go on until they all wait too. Meanwhile a message wakes a
`receive` at once. A `receive` that is its run's only wait may then still keep the run; see
`lingering`.

A cancelled `receive` leaves a note, and is open again. Without the note, a later run that skips a
finished step around the race could not cancel it again, and the node could not flag the message as
unread.
"""

from __future__ import annotations

import json
import math
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, AsyncExitStack, nullcontext, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Final

import anyio

from crdt.classes import define, frozen
from mesh.api.sdk.errors import Snooze
from mesh.api.sdk.replay.line import Record
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.runs.doorbell import Doorbell, Listener
from mesh.api.sdk.runs.run import RELEASE_S_MAX, Run
from mesh.api.sdk.steps.step_questions import wait_s_max
from mesh.api.sdk.steps.steps import Steps
from mesh.api.sdk.values import Duration, seconds_of
from mesh.core import step_keys
from mesh.core.errors import Conflict, MeshError, UsageError
from mesh.core.json_values import value_or_text
from mesh.core.workers import ClaimState

#: The run is suspended only after no branch has begun or ended a call for this long. A guess:
#: enough for a thread to get from one step to its next.
QUIET_S: Final = 0.05
#: While other branches keep the run going, a wait looks at the node this often.
_LOOK_S: Final = 1.0
#: A century, as for every duration.
_WAIT_S_MAX: Final = 3_155_760_000
#: Replaces the mark of a message that a `receive` has given back, if that call later times out.
_NO_MESSAGE: Final = "no message"


@define(eq=False)
class _Wait:
    """
    One call of `sleep` or `receive`.

    Attributes:
        duration_s: The time from the first look at the node's clock to the deadline, if given.
        until_ms: The deadline; None without one, or before that look.
        argument: The text or `datetime` of an unnamed sleep, in a form for comparing.
        linger_end_s: When it stops lingering at the latest, by the event loop's clock.
    """

    scope: Scope
    duration_s: float | None = None
    until_ms: int | None = None
    argument: str = ""
    linger_end_s: float = math.inf

    @property
    def is_receiving(self) -> bool:
        return self.scope.kind == "receive"


@frozen
class Receive:
    """Performs a call of `receive`, and calls `give_back` if its caller is cancelled."""

    perform: Callable[[], Awaitable[Any]]
    give_back: Callable[[], None]

    async def __call__(self) -> Any:
        try:
            return await self.perform()
        except anyio.get_cancelled_exc_class():
            self.give_back()
            raise


class Waits:
    """The waits of one run. Only `sleeping` and `receiving` may be called in any thread."""

    def __init__(self, run: Run, steps: Steps, doorbell: Doorbell) -> None:
        self._doorbell = doorbell
        self._run = run
        self._steps = steps
        #: The waits that have begun and have no outcome.
        self._open: list[_Wait] = []
        #: The node has not let the run go on after lingering. So the run is suspended even if a
        #: wait could end.
        self._must_give_way = False

    def sleeping(
        self, duration: Duration | datetime, name: str | None
    ) -> Callable[[], Awaitable[None]]:
        """Number a call of `sleep`, and return what performs it."""
        if isinstance(duration, datetime):
            until_ms = _unix_ms(duration)
            wait = _Wait(self._call("sleep", name), until_ms=until_ms)
            argument = f"until {until_ms}"
        else:
            duration_s = _seconds(duration, "duration")
            wait = _Wait(self._call("sleep", name), duration_s)
            # Later runs compare only a text. A number or a `timedelta` is often computed, as in
            # `due - now`, and then differs in each run.
            argument = f"for {duration_s}" if isinstance(duration, str) else ""
        if name is None:
            wait.argument = argument

        async def sleep() -> None:
            await self._result(wait)

        return sleep

    def receiving(self, timeout: Duration | None, default: Any, name: str | None) -> Receive:
        """Number a call of `receive`, and return what performs it."""
        if default is not None and timeout is None:
            raise UsageError("`default` is the value after a timeout", hint="pass `timeout` too")
        duration_s = None if timeout is None else _seconds(timeout, "timeout")
        wait = _Wait(self._call("receive", name), duration_s)

        async def receive() -> Any:
            with self._steps.receipts.receiving(wait.scope):
                text = await self._result(wait)
            return json.loads(text) if wait.scope.key in self._steps.line.messages else default

        return Receive(receive, partial(self._give_back, wait))

    def _call(self, kind: str, name: object) -> Scope:
        if name is not None and not (isinstance(name, str) and name.strip()):
            raise UsageError(
                f"invalid name for task.{kind}: {name!r:.60}", hint='pass text, as in name="trial"'
            )
        return self._steps.calls.make(kind, str(name or kind))

    def _give_back(self, wait: _Wait) -> None:
        attempt = self._run.attempt
        if not (attempt.must_terminate or attempt.is_interrupted):
            self._steps.receipts.note_cancelled(wait.scope)

    async def _result(self, wait: _Wait) -> str:
        """Return the stored outcome of a wait as JSON. Without one, end the wait or the run."""
        steps = self._steps
        link = self._run.link
        with steps.ending(wait.scope):
            link.require_node(f"task.{wait.scope.kind}")
            text = await steps.begin(wait.scope)
            steps.checks.check_sleep(wait.argument, steps.line.anchor_arguments.get(wait.scope.key))
            if text is None:
                self._open.append(wait)
                try:
                    with self._listening(wait) as listener:
                        text = await self._outcome(wait, listener)
                finally:
                    # Once the run has ended, keep this wait open. A branch that waits later
                    # requests the suspension again, and its request must cover all of the run's
                    # waits.
                    if not steps.traffic.has_asked:
                        self._close(wait)
        return text

    def _close(self, wait: _Wait) -> None:
        if wait in self._open:
            self._open.remove(wait)

    def _listening(self, wait: _Wait) -> AbstractContextManager[Listener]:
        if wait.is_receiving:
            return self._doorbell.listening(self._run.address)
        return nullcontext(Listener())

    async def _outcome(self, wait: _Wait, listener: Listener) -> str:
        steps = self._steps
        scope = wait.scope
        if scope.key in steps.line.anchors:
            anchor = steps.line.anchors[scope.key]
            wait.duration_s = None
            wait.until_ms = int(anchor) if anchor else None
        patience_s = anyio.current_time() + wait_s_max(scope)
        while True:
            self._run.raise_if_stopped()
            listener.has_rung = False
            seen = await self._look(wait)
            if wait.until_ms is None and wait.duration_s is not None:
                wait.until_ms = _deadline_ms(seen["now_ms"], wait.duration_s)
            left_s = math.inf if wait.until_ms is None else (wait.until_ms - seen["now_ms"]) / 1_000
            message = seen["message"]
            if message is not None and not self._is_late(wait, message["at_ms"], left_s):
                if self._may_take(wait):
                    self._run.observer.note_message(message.get("traceparent", ""))
                    return await self._take(wait, message["id"], message["text"])
                # An earlier `receive` gets this message. Do not time out yet, since the next
                # message may be there for this call.
                left_s = math.inf
            elif left_s <= 0:
                if scope.key in steps.line.given_back:
                    scope.arguments = _NO_MESSAGE
                return await self._store(wait, _time_up_text(wait))
            await self._store_anchor(wait)
            steps.traffic.rest(scope)
            await self._rest(wait, listener, left_s, patience_s)

    async def _rest(
        self, wait: _Wait, listener: Listener, left_s: float, patience_s: float
    ) -> None:
        """Return when it is time to look again, or else end the run."""
        if wait.is_receiving:
            self._doorbell.start()
        due_s = anyio.current_time() + left_s
        is_quiet = False
        with listener.until_rung():
            is_quiet = await self._becomes_quiet(min(left_s, _LOOK_S))
        if is_quiet and await self._linger(wait, listener, due_s):
            return
        if is_quiet or anyio.current_time() >= patience_s:
            await self._suspend(wait.scope)

    async def _look(self, wait: _Wait) -> Any:
        """Return the node's time and next message, once no earlier message can be given back."""
        steps = self._steps

        def is_decided() -> bool:
            return not (wait.is_receiving and steps.receipts.is_any_undecided(steps.line))

        while True:
            await steps.traffic.until(is_decided)
            asked = self._mailbox_arguments(wait.is_receiving)
            seen = await self._run.link.repeated("steps_look", node=self._run.id, **asked)
            if is_decided() and asked == self._mailbox_arguments(wait.is_receiving):
                return seen

    def _mailbox_arguments(self, is_receiving: bool) -> dict[str, Any]:  # noqa: FBT001
        if not is_receiving:
            return {}
        start = self._steps.line.start_name
        return {"receiving": True, "start": start, "taken": " ".join(self._taken())}

    def _taken(self) -> list[str]:
        return self._steps.receipts.taken(self._steps.line)

    # -- ending a wait --------------------------------------------------------------------------

    def _is_late(self, wait: _Wait, sent_ms: int, left_s: float) -> bool:
        """Whether a message was sent after the timeout, as while no worker was running."""
        has_waited = wait.scope.key in self._steps.line.anchors
        return has_waited and left_s <= 0 and sent_ms > (wait.until_ms or 0)

    def _may_take(self, wait: _Wait) -> bool:
        receives = (it.scope for it in self._open if it.is_receiving)
        return min(receives, key=lambda scope: scope.called_at.tick) is wait.scope

    async def _take(self, wait: _Wait, message_id: str, text: str) -> str:
        # A redaction can have made the text invalid.
        text = self._steps.storable_text(wait.scope, value_or_text(text))
        wait.scope.arguments = step_keys.message_mark(message_id)
        self._steps.line.messages[wait.scope.key] = message_id
        return await self._store(wait, text)

    async def _store(self, wait: _Wait, text: str) -> str:
        self._close(wait)
        self._steps.traffic.resume(wait.scope)
        self._steps.line.anchors.pop(wait.scope.key, None)
        await self._steps.store(wait.scope, text)
        return text

    # -- lingering ------------------------------------------------------------------------------

    async def _linger(self, wait: _Wait, listener: Listener, due_s: float) -> bool:
        """
        Keep the run until there is news, or else suspend it. Return False if it may not linger.

        *due_s* is the wait's deadline by the event loop's clock.
        """
        run = self._run
        linger = run.linger
        is_only_wait = wait.is_receiving and self._open == [wait]
        if not (linger and run.lending_job and linger.allows(run.id) and is_only_wait):
            return False
        async with AsyncExitStack() as stack:
            stack.enter_context(linger.during(listener))
            stack.push_async_exit(self._retake_slot_if_cancelled)
            allowed = await self._ask_to_linger(is_over=False)
            if not allowed["is_allowed"]:
                return False
            duration_s = min(linger.duration_s, allowed["seconds_max"] or math.inf)
            wait.linger_end_s = min(wait.linger_end_s, anyio.current_time() + duration_s)
            try:
                await stack.enter_async_context(run.lending_job())
            except Snooze:  # Too many runs are without a job already.
                wait.linger_end_s = -math.inf
            while linger.allows(run.id) and anyio.current_time() < wait.linger_end_s:
                if await self._has_news(wait, listener, due_s):
                    break
            else:
                await self._suspend(wait.scope)
        # The run has its job again.
        if not (await self._ask_to_linger(is_over=True))["is_allowed"]:
            self._must_give_way = True
            await self._suspend(wait.scope)
        return True

    async def _has_news(self, wait: _Wait, listener: Listener, due_s: float) -> bool:
        """Wait briefly, and return whether the wait or another branch of the run can go on."""
        with listener.until_rung():
            await anyio.sleep_until(min(due_s, wait.linger_end_s, anyio.current_time() + _LOOK_S))
        self._run.raise_if_stopped()
        is_alone = self._open == [wait] and self._are_all_waiting()
        return listener.has_rung or anyio.current_time() >= due_s or not is_alone

    async def _ask_to_linger(self, *, is_over: bool) -> Any:
        run = self._run
        renews = self._steps.checks.policy.renew_retries
        arguments = {"node": run.id, "attempt": run.number, "renew_retries": renews}
        ask = partial(run.link.repeated, "steps_linger", **arguments, is_over=is_over)
        return await run.patiently(ask)

    async def _retake_slot_if_cancelled(
        self, _kind: object, error: BaseException | None, _trace: object
    ) -> None:
        """If the handler has cancelled the wait, its run goes on, and so needs its slot again."""
        attempt = self._run.attempt
        if error is not None and not (attempt.must_terminate or attempt.is_interrupted):
            with anyio.move_on_after(RELEASE_S_MAX, shield=True), suppress(MeshError):
                await self._run.link.repeated(
                    "steps_wait", node=self._run.id, attempt=self._run.number
                )

    # -- ending the run -------------------------------------------------------------------------

    async def _store_anchor(self, wait: _Wait) -> None:
        scope = wait.scope
        anchors = self._steps.line.anchors
        if scope.key not in anchors:
            anchors[scope.key] = "" if wait.until_ms is None else str(wait.until_ms)
            key = step_keys.anchor_key(scope.key)
            text = json.dumps(anchors[scope.key])
            note = Record(key=key, name=scope.name, text=text, arguments=wait.argument)
            await self._steps.store_notes(scope, note)

    async def _becomes_quiet(self, within_s: float) -> bool:
        """
        Return whether all branches have come to wait within *within_s*.

        A running `task.map` prevents the suspension. It occupies no job, so the run may as well go
        on.
        """
        traffic = self._steps.traffic
        with anyio.move_on_after(within_s):
            while True:
                await traffic.until(self._are_all_waiting)
                ended = traffic.calls_ended
                await anyio.sleep(QUIET_S)
                if traffic.calls_ended == ended and self._are_all_waiting():
                    return True
        return False

    def _are_all_waiting(self) -> bool:
        traffic = self._steps.traffic
        return traffic.are_all_resting() and all(it.kind != "map" for it in traffic.running)

    async def _suspend(self, scope: Scope) -> None:
        """End the run, unless the node finds that one of its waits can end."""
        run = self._run
        traffic = self._steps.traffic
        if run.is_settled:
            raise run.stopped(f"the run of task {run.short} has ended")
        had_ended = traffic.has_asked
        async with traffic.turn_of_question(scope, 0):
            with run.holding_news():
                try:
                    is_suspended = await self._request_suspension()
                except Conflict:
                    run.lose()
                    raise run.stopped(
                        f"task {run.short} was stopped: its claim has ended"
                    ) from None
                except anyio.get_cancelled_exc_class():
                    if not had_ended:
                        await self._take_suspension_back()
                    raise
        if is_suspended:
            await traffic.all_questions_sent()
            raise run.stopped(f"task {run.short} waits in task.{scope.kind}")

    async def _take_suspension_back(self) -> None:
        """
        Make the task ready again, since its wait was cancelled during the request to suspend.

        The node may have released the claim already, or be about to. So repeat the request to learn
        its outcome, and if the task is suspended, send a deadline that has passed.
        """
        with anyio.move_on_after(RELEASE_S_MAX, shield=True), suppress(MeshError):
            if await self._request_suspension():
                await self._request_suspension(is_over=True)

    async def _request_suspension(self, *, is_over: bool = False) -> bool:
        """Return whether the claim has ended. *is_over* sends a deadline that has passed."""
        line = self._steps.line
        last_run, last_steps = line.end
        deadlines = [it.until_ms for it in self._open if it.until_ms is not None]
        suspend = partial(
            self._run.link.repeated,
            "steps_suspend",
            node=self._run.id,
            attempt=self._run.number,
            era=line.era,
            last_run=last_run,
            last_steps=last_steps,
            until_ms=0 if is_over else min(deadlines, default=None),
            renew_retries=self._steps.checks.policy.renew_retries or None,
            even_if_due=self._must_give_way or None,
            **self._mailbox_arguments(any(it.is_receiving for it in self._open)),
        )
        is_suspended: bool = (await self._run.patiently(suspend))["is_suspended"]
        if is_suspended and not self._steps.traffic.has_asked:
            self._run.conclude(ClaimState.RELEASED)
            self._steps.traffic.has_asked = True
        return is_suspended


def _seconds(duration: object, name: str) -> float:
    """Return a duration in seconds, or 0 if it is negative, as `deadline - now` can become."""
    given = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(given, int | float) and -math.inf < given < 0:
        return 0
    seconds = seconds_of(duration, name)
    if seconds > _WAIT_S_MAX:
        raise UsageError(
            f"invalid {name}: {duration!r:.40} is longer than a century",
            hint='pass seconds, a timedelta, or text like "3d"',
        )
    return seconds


def _unix_ms(moment: datetime) -> int:
    """Return a deadline in Unix ms. A time without a zone is read in this program's time zone."""
    try:
        seconds = moment.timestamp()
    except ValueError, OverflowError, OSError:
        seconds = math.inf
    if seconds > 2 * _WAIT_S_MAX:
        raise UsageError(
            f"cannot sleep until {moment}", hint="pass a time within a century from now"
        )
    return max(0, math.ceil(1_000 * seconds))


def _time_up_text(wait: _Wait) -> str:
    """Return the result of a wait that has reached its deadline. Only people read it."""
    assert wait.until_ms is not None
    deadline = datetime.fromtimestamp(wait.until_ms / 1_000, UTC).isoformat(timespec="seconds")
    return json.dumps(f"{'no message by' if wait.is_receiving else 'until'} {deadline}")


def _deadline_ms(now_ms: int, duration_s: float) -> int:
    """The node rounds *now_ms* down, so add a millisecond, or the wait could end early."""
    return now_ms + math.ceil(1_000 * duration_s) + (1 if duration_s > 0 else 0)
