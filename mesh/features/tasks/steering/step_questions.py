"""
The outcome and the deadline of a step question: one from `task.ask` or `task.confirm`.

A yes lets a program act, so a doubtful answer never counts as yes. A yes counts only if a person
has given it to that question alone, before its deadline. If people on different machines have said
yes and no, the answer is no.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_COMMENT
from crdt.cells import LOG, DotCell
from crdt.classes import define, field
from mesh.core import step_keys
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.features.agents.questions import COMMENTS, Thread, open_threads, threads_of
from mesh.features.policy.edits import is_persons_name
from mesh.features.tasks.steering.answers import record_answer, record_withdrawal, resume
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode import stops
from mesh.worknode.stage import Stage
from mesh.worknode.steps import (
    Step,
    all_steps,
    continued_line,
    era_of,
    final_line,
    is_yes,
)

YES: Final = "yes"
NO: Final = "no"
_WORDS: Final = {YES: YES, "y": YES, NO: NO, "n": NO}
#: The node that asked a question closes it at its deadline. Each other node waits a further
#: `_OTHERS_AFTER_MS` plus its own fraction of `_OTHERS_WITHIN_MS`, so that one node's write usually
#: arrives before the next node writes. Guesses.
_OTHERS_AFTER_MS: Final = 2_000
_OTHERS_WITHIN_MS: Final = 6_000


class Outcome(NamedTuple):
    """How a step question was closed; *answer* is None after a timeout."""

    answer: str | None


def yes_or_no(text: str) -> str | None:
    return _WORDS.get(text.strip().rstrip(".!").casefold())


def outcome_of(replica: Replica, task: WorknodeId, step: str) -> Outcome | None:
    """Return the outcome of the question *step*; None without a valid answer or a timeout."""
    all_threads = threads_of(replica, task)
    threads = [thread for thread in all_threads if thread.step == step]
    answers = [answer for thread in threads for answer in _timely_answers(thread)]
    if not answers:
        return Outcome(None) if any(map(_has_timed_out, threads)) else None
    if not threads[0].is_confirmation:
        return Outcome(answers[0])
    # A question's key ends with a ticket that ties it to one line. If a worker of 0.7.0 has
    # continued the line, it has asked again without the ticket. Those answers count too.
    repeated = [thread for thread in all_threads if thread.step == threads[0].call]
    answers += [answer for thread in repeated for answer in _timely_answers(thread)]
    return Outcome(NO if NO in answers else YES)


def _has_timed_out(thread: Thread) -> bool:
    replies = [reply for reply in thread.replies if not reply.answer.get("withdrawn")]
    return any(it.answer.get("timed_out") or thread.is_overdue(it.at_ms) for it in replies)


def _timely_answers(thread: Thread) -> Iterator[str]:
    """Yield the answers that count. A no counts at any time, until a run has read the outcome."""
    for answer, at_ms in _answers(thread):
        if not thread.is_overdue(at_ms) or (thread.is_confirmation and answer == NO):
            yield answer


def _answers(thread: Thread) -> Iterator[tuple[str, int]]:
    """Yield the well-formed answers with their times. An older node accepts any answer."""
    for answer, is_alone, at_ms in thread.replies:
        if answer.get("timed_out") or answer.get("withdrawn"):
            continue
        word = yes_or_no(answer["text"])
        if not thread.is_confirmation:
            if is_alone:
                yield answer["text"], at_ms
        elif word == NO or (word == YES and is_alone and is_persons_name(answer["by"])):
            yield word, at_ms


def confirmation_steps(replica: Replica, task: WorknodeId) -> set[str]:
    """Return the keys of the task's steps that are confirmations."""
    threads = threads_of(replica, task)
    return {thread.call.partition(" ")[2] for thread in threads if thread.is_confirmation}


def late_answers(replica: Replica, task: WorknodeId) -> list[str]:
    """Return the questions with an answer that differs from the outcome that a run has read."""
    threads = [thread for thread in threads_of(replica, task) if thread.step is not None]
    replies = [(thread, reply) for thread in threads for reply in thread.replies]
    if len(replies) < 2 and not any(thread.is_overdue(it.at_ms) for thread, it in replies):
        return []
    late = []
    for era, step in all_steps(replica, task):
        names = {f"{era} {step.key}", f"{era} {step_keys.question_key(step.key, step.arguments)}"}
        late += [it.question["text"] for it in threads if it.step in names and _differs(it, step)]
    return list(dict.fromkeys(late))


def _differs(thread: Thread, read: Step) -> bool:
    return any(json.dumps(it, ensure_ascii=False) != read.text for it, _ in _answers(thread))


def discarded_yeses(replica: Replica, task: WorknodeId, *, is_over: bool) -> list[str]:
    """Return the names of the confirmations whose yes is stored in a discarded line."""
    if not (confirmations := confirmation_steps(replica, task)):
        return []
    line = (final_line if is_over else continued_line)(replica, task, confirmations)
    kept = {(step.run, step.number) for step in line.steps}
    return [
        step.name
        for era, step in all_steps(replica, task)
        if era == line.era and is_yes(step, confirmations) and (step.run, step.number) not in kept
    ]


async def withdraw_other_lines(
    context: Context, task: WorknodeId, own_questions: Collection[str] | None = None
) -> None:
    """
    Close the open questions that no run will read.

    These are the questions from before the task's last fresh start. A run that asks passes its
    *own_questions*; any other question with a ticket belongs to another line, and is closed too.
    """
    replica = context.node.replica
    threads = [thread for thread in open_threads(replica, task) if thread.step is not None]
    if not threads:
        return
    era = era_of(replica, task)

    def is_given_up(thread: Thread) -> bool:
        if thread.era != era:
            return True
        has_ticket = thread.step != thread.call
        return has_ticket and own_questions is not None and thread.step not in own_questions

    given_up = list(filter(is_given_up, threads))
    if given_up:
        # A member that may not answer leaves this to the next run that asks.
        with suppress(Denied):
            await record_withdrawal(context, task, given_up)


@define
class _Deadlines:
    """For each task that waits for an answer: its comment count, and when to look at it again."""

    by_task: dict[WorknodeId, tuple[int, float]] = field(factory=dict)


async def close_overdue(node: Node) -> float:
    """Close the questions whose deadline has passed; return the seconds until the next one."""
    deadlines = node.services.get(_Deadlines)
    known = {}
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
    Resume a task whose last questions were closed concurrently on two machines.

    Each machine saw the other's question still open, so neither has resumed the task. Returns the
    wall time at which to call again with *is_due*, or infinity if nothing is left to do.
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
