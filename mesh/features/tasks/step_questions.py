"""
What the answers to a step question amount to, and its deadline.

A yes lets a program act, so whatever is doubtful is no yes. It counts only if a person has given it
to that question alone. If people on different machines have said yes and no, the answer is no.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_COMMENT
from crdt.cells import LOG, DotCell
from crdt.classes import define, field
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.features.agents.questions import COMMENTS, Thread, open_threads, threads_of
from mesh.features.policy.edits import is_persons_name
from mesh.features.tasks.answers import record_answer, resume
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode import stops
from mesh.worknode.stage import Stage
from mesh.worknode.steps import all_steps

YES: Final = "yes"
NO: Final = "no"
_WORDS: Final = {YES: YES, "y": YES, NO: NO, "n": NO}
#: The node that has asked closes a question at its deadline. Each other node waits the first time
#: and a share of the second, so that one of them is usually seen before the next writes. Guesses.
_OTHERS_AFTER_MS: Final = 2_000
_OTHERS_WITHIN_MS: Final = 6_000


class Outcome(NamedTuple):
    """How a step question was closed; *answer* is None after a timeout."""

    answer: str | None


def yes_or_no(text: str) -> str | None:
    return _WORDS.get(text.strip().rstrip(".!").casefold())


def outcome_of(replica: Replica, task: WorknodeId, step: str) -> Outcome | None:
    """Return the outcome of the call *step*; None if it is still to be asked, or asked again."""
    threads = [thread for thread in threads_of(replica, task) if thread.step == step]
    answers = [answer for thread in threads for answer in _answers(thread)]
    if answers:
        is_refused = threads[0].is_confirmation and NO in answers
        return Outcome(NO if is_refused else answers[0])
    replies = (reply for thread in threads for reply in thread.replies)
    return Outcome(None) if any(reply.answer.get("timed_out") for reply in replies) else None


def _answers(thread: Thread) -> Iterator[str]:
    """Yield the answers that count. An older node checks none of this."""
    for answer, is_alone in thread.replies:
        if answer.get("timed_out"):
            continue
        word = yes_or_no(answer["text"])
        if not thread.is_confirmation:
            yield from [answer["text"]] if is_alone else ()
        elif word == NO or (word == YES and is_alone and is_persons_name(answer["by"])):
            yield word


def late_answers(replica: Replica, task: WorknodeId) -> list[str]:
    """Return the questions with an answer that differs from the outcome that a run has read."""
    answered: dict[str, tuple[str, list[str]]] = {}
    threads = [thread for thread in threads_of(replica, task) if thread.step is not None]
    if sum(len(thread.replies) for thread in threads) < 2:
        return []
    for thread in threads:
        _, answers = answered.setdefault(str(thread.step), (thread.question["text"], []))
        answers += _answers(thread)
    late = []
    for era, step in all_steps(replica, task):
        text, answers = answered.get(f"{era} {step.key}", ("", []))
        if any(json.dumps(answer, ensure_ascii=False) != step.text for answer in answers):
            late.append(text)
    return list(dict.fromkeys(late))


@define
class _Deadlines:
    """For each task that waits for an answer: its number of comments, and when one is due here."""

    by_task: dict[WorknodeId, tuple[int, float]] = field(factory=dict)


async def close_overdue(node: Node) -> float:
    """Close the questions whose deadline has passed; return the seconds until the next one."""
    deadlines, known = node.services.get(_Deadlines), {}
    for task in node.tasks.parked(Stage.NEEDS_ANSWER):
        cell = node.replica.store.cell(task, (NS_COMMENT, COMMENTS, LOG))
        comments = len(cell.dots) if isinstance(cell, DotCell) else 0
        seen, due_ms = deadlines.by_task.get(task, (-1, 0))
        if seen != comments or due_ms <= node.now().wall_ms:
            next_ms = await _close_overdue_of(node, task)
            due_ms = min(next_ms, await _resume_if_answered(node, task, is_due=seen == comments))
        known[task] = comments, due_ms
    deadlines.by_task = known
    next_ms = min((due_ms for _, due_ms in known.values()), default=math.inf)
    return (next_ms - node.now().wall_ms) / 1_000


async def _close_overdue_of(node: Node, task: WorknodeId) -> float:
    next_ms = math.inf
    for thread in open_threads(node.replica, task):
        if (due_ms := _due_ms(node.node_key, thread)) > node.now().wall_ms:
            next_ms = min(next_ms, due_ms)
            continue
        # A member that may not answer leaves this to the others.
        with suppress(Denied, Conflict, Precondition):
            await record_answer(Context(node, is_running=True), task, None, only=thread)
    return next_ms


async def _resume_if_answered(node: Node, task: WorknodeId, *, is_due: bool) -> float:
    """
    Resume a task whose last questions were closed at once on two machines; return when that is due.

    Each machine saw the other's question still open, so neither has let the task go on.
    """
    threads = threads_of(node.replica, task)
    texts = {thread.question["text"] for thread in threads if thread.step is not None}
    asked = {stop.text for stop in node.tasks.stops(task) if isinstance(stop, stops.Asked)}
    if not asked or not asked <= texts or not all(thread.replies for thread in threads):
        return math.inf
    if not is_due and (delay_ms := _delay_ms(node.node_key, threads[-1])):
        return node.now().wall_ms + delay_ms
    with suppress(Denied, Conflict, Precondition):
        await resume(Context(node, is_running=True), task)
    return math.inf


def _due_ms(own: NodeKey, thread: Thread) -> float:
    return math.inf if thread.deadline_ms is None else thread.deadline_ms + _delay_ms(own, thread)


def _delay_ms(own: NodeKey, thread: Thread) -> int:
    if thread.signer == own:
        return 0
    share = int.from_bytes(hashlib.blake2b(own + thread.key.encode(), digest_size=4).digest())
    return _OTHERS_AFTER_MS + share % _OTHERS_WITHIN_MS
