"""Answers a rehearsed task's questions and skips its waits, until the task has ended."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

import anyio
from attrs import evolve

from capability.ids import WorknodeId
from crdt.classes import frozen
from mesh.api.embedded import Node
from mesh.api.node_thread import NodeThread
from mesh.api.sdk.documents import Worknode
from mesh.api.sdk.runs.run import RUNNING
from mesh.api.sdk.session import Session
from mesh.core.answers import NO, REPEAT
from mesh.core.errors import UsageError
from mesh.core.step_keys import OnceQuestion
from mesh.features.agents.questions import open_threads
from mesh.features.automation.runner import Runner
from mesh.features.tasks.steering.step_questions import close_overdue
from mesh.node.clock import THREAD_OFFSET
from mesh.testing.points import Interrupter
from mesh.testing.virtual.turns import Turns
from mesh.worknode.backlog.endings import Left, Rest
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.resumption.parts import current_part
from mesh.worknode.resumption.suspension import ENDLESS_MS
from mesh.worknode.syntax.text import id_text, parse_nanoseconds

#: A task is stuck if it has snoozed this often in a row without beginning a step. A guess.
IDLE_SNOOZES_MAX: Final = 20
_POLL_S: Final = 0.01
#: In virtual time a handler may sleep for hours, so the looks at a running task become this rare.
_VIRTUAL_POLL_S_MAX: Final = 5.0


class RehearsalFailed(AssertionError):
    """
    The task of a rehearsal has failed, is stuck or is flagged.

    Attributes:
        outcome: `failed`, `stuck` or `flagged`.
        reason: The task's reason for its failure, what it waits for, or the flag's message.
    """

    def __init__(self, outcome: str, reason: str) -> None:
        super().__init__(outcome, reason)
        self.outcome = outcome
        self.reason = reason

    def __str__(self) -> str:
        verb = "has" if self.outcome == "failed" else "is"
        return f"the task {verb} {self.outcome}: {self.reason}"


@frozen(kw_only=True)
class _OpenTask:
    """
    A task that has neither ended nor failed.

    Attributes:
        ready_ms: When its wait ends by itself, by the node's clock; None if it does not.
        is_deferred: It waits for a retry, or after a `Snooze`.
        obstacle: What it waits for, in words.
    """

    stage: Stage | None
    ready_ms: int | None
    is_deferred: bool
    obstacle: str


class Attendant:
    """Attends to *task*, and to any others in its mesh, such as the children of its maps."""

    def __init__(
        self,
        node: NodeThread,
        session: Session,
        task: Worknode,
        interrupter: Interrupter,
        answer: Callable[[str], str | None],
        *,
        turns: Turns | None,
    ) -> None:
        self._turns = turns
        self._node = node
        self._session = session
        self._task = task
        self._interrupter = interrupter
        self._answer = answer
        #: The deadline of each question that is left to time out, by its task and its id.
        self._timeouts_ms: dict[tuple[str, str], int] = {}
        self._idle_snoozes = 0
        self._steps_at_last_snooze = 0

    async def until_done(self) -> Worknode:
        """Return the finished task. Raises RehearsalFailed if it fails or is stuck."""
        pause_s = _POLL_S
        while True:
            await anyio.sleep(pause_s)
            tasks = self._node.call(_open_tasks)
            # A run goes on for a while after it has asked a question, or has ended its claim.
            running = {run.address for run in RUNNING.copy()}
            is_slow = self._turns is not None and self._task.id in running
            pause_s = min(1.1 * pause_s, _VIRTUAL_POLL_S_MAX) if is_slow else _POLL_S
            has_ended = self._task.id not in tasks and self._task.id not in running
            if has_ended and not await self._has_rest():
                return await self._outcome()
            resting = {name: it for name, it in tasks.items() if name not in running}
            asking = [name for name, it in resting.items() if it.stage is Stage.NEEDS_ANSWER]
            waiting = {name: it for name, it in resting.items() if it.stage is Stage.WAITING}
            for name in asking:
                if (timeout_ms := await self._answer_questions(name)) is not None:
                    waiting[name] = evolve(tasks[name], ready_ms=timeout_ms, is_deferred=False)
            is_answered = not waiting.keys() >= set(asking)
            if waiting and not is_answered and waiting.keys() >= tasks.keys() - {self._task.id}:
                await self._end_first_wait(waiting)

    async def _has_rest(self) -> bool:
        """Whether something is left of the ended task, such as its `on_failure`."""
        rest = self._node.call(partial(_rest_of, self._task.id))
        if rest is None:
            return False
        if rest.kind is Left.HOOK and self._node.call(
            partial(_hasten_hook, rest.task, self._turns)
        ):
            await self._session.emit_event("time_skipped")
        return True

    async def _outcome(self) -> Worknode:
        shown = await self._session.show(self._task)
        if shown.stage == Stage.DONE:
            return shown
        if shown.stage != Stage.FAILED:
            raise RehearsalFailed("failed", f"it is {shown.stage}")
        if "part" in shown:
            shown = await self._session.show(shown["part"]["id"])
        reason = shown["attempts"][-1]["reason"] or ""
        raise RehearsalFailed("failed", reason) from self._interrupter.last_error

    async def _answer_questions(self, task: str) -> int | None:
        """Answer a task's new questions. If all are left to time out, return the first deadline."""
        deadlines_ms = []
        questions = await self._session.questions(under=task)
        for question in questions:
            key = question["task"]["id"], question["id"]
            if key not in self._timeouts_ms:
                answer = self._true_answer(question) or self._answer(question["text"])
                if answer is not None:
                    await self._session.answer(question, answer)
                    continue
                self._timeouts_ms[key] = _deadline_ms(question)
            deadlines_ms.append(self._timeouts_ms[key])
        return min(deadlines_ms) if 0 < len(deadlines_ms) == len(questions) else None

    def _true_answer(self, question: Mapping[str, Any]) -> str | None:
        """Answer about the interrupted `once` call, as a person would who has looked it up."""
        if self._interrupter.truth is None:
            return None
        step, result = self._interrupter.truth
        about = self._node.call(partial(_once_question, question["task"]["id"], question["id"]))
        if about is None or about.step != step or about.is_about_repeat:
            return None
        if result is not None and about.topic == "unknown":
            return NO
        # Later questions about that step are not due to the interruption.
        self._interrupter.truth = None
        return REPEAT if result is None else result

    async def _end_first_wait(self, waiting: dict[str, _OpenTask]) -> None:
        """Set the clock forward to the next time at which a task becomes ready."""
        own = waiting.get(self._task.id)
        times_ms = [it.ready_ms for it in waiting.values() if it.ready_ms is not None]
        if not times_ms:
            if own is not None:
                raise RehearsalFailed("stuck", f"it {own.obstacle}")
            return
        if own is not None and own.is_deferred and own.ready_ms == min(times_ms):
            self._count_snooze()
        self._node.call(partial(_advance_clock, min(times_ms), self._turns))
        # Without an event, an idle worker would notice the time only at its next poll.
        await self._session.emit_event("time_skipped")

    def _count_snooze(self) -> None:
        steps = len(self._interrupter.begun)
        if steps > self._steps_at_last_snooze:
            self._steps_at_last_snooze = steps
            self._idle_snoozes = 0
        self._idle_snoozes += 1
        if self._idle_snoozes > IDLE_SNOOZES_MAX:
            raise RehearsalFailed(
                "stuck", f"it has snoozed {IDLE_SNOOZES_MAX} times without a new step"
            )


def _deadline_ms(question: Mapping[str, Any]) -> int:
    if not question.get("deadline"):
        raise UsageError(
            f"invalid answer to {question['text']!r:.80}: None",
            hint='give text, such as "yes" or "no", since that question has no timeout',
        )
    # Add a second, since the deadline's text may have lost the fraction of one.
    return parse_nanoseconds(question["deadline"]) // 1_000_000 + 1_000


async def _once_question(task: str, question: str, node: Node) -> OnceQuestion | None:
    threads = open_threads(node.replica, resolve(node.replica, task))
    return next((it.about_once for it in threads if it.question["id"] == question), None)


async def _open_tasks(node: Node) -> dict[str, _OpenTask]:
    await node.settled()
    now_ms = node.now().wall_ms
    found = {}
    for address in node.tasks.open(with_parts=False):
        task = current_part(node.replica.store, address)
        stage = node.tasks.stage(address, now_ms)
        if stage is Stage.FAILED:
            continue
        row = node.tasks.row(task)
        assert row is not None
        ready_ms = max(row.retry_ms, row.wakes_ms)
        obstacle = node.tasks.waits.obstacle(task, now_ms)
        found[id_text(address)] = _OpenTask(
            stage=stage,
            ready_ms=ready_ms if now_ms < ready_ms < ENDLESS_MS else None,
            is_deferred=row.retry_ms > now_ms,
            obstacle="" if obstacle is None else obstacle.why,
        )
    return found


async def _rest_of(task: str, node: Node) -> Rest | None:
    await node.settled()
    return node.tasks.any_rest_of(resolve(node.replica, task), node.now().wall_ms)


async def _hasten_hook(hook: WorknodeId, turns: Turns | None, node: Node) -> bool:
    """Skip a second, unless *hook* exists. No trigger fires just after a start or a long leap."""
    if node.replica.store.exists(hook):
        return False
    await _advance_clock(node.now().wall_ms + 1_000, turns, node)
    if (runner := node.services.find(Runner)) is not None:
        await runner.step()
    return True


async def _advance_clock(to_ms: int, turns: Turns | None, node: Node) -> None:
    by_ms = max(0, to_ms - node.now().wall_ms)
    if turns is None:
        THREAD_OFFSET.ms += by_ms
    else:
        turns.leap(by_ms / 1_000)
    # The node would do this only at its next poll.
    await close_overdue(node)
