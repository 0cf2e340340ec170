"""
The outcome and the deadline of a step question: one from `task.ask` or `task.confirm`.

A yes lets a program act, so a doubtful answer never counts as yes. A yes counts only if a person
has given it to that question alone, before its deadline. If people on different machines have said
yes and no, the answer is no.

For a call with `approver=True`, a yes counts only if it has an approval for the call's own text.
The call decides whether an approval is needed. The stored question cannot, since any member with
COMMENT can write it.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_COMMENT
from capability.permissions import WRITE
from crdt.cells import LOG, DotCell
from crdt.classes import define, field
from mesh.core import step_keys
from mesh.core.answers import NO, YES, word_in
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.questions import COMMENTS, Thread, open_threads, threads_of
from mesh.features.policy.edits import is_persons_name
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.resumption.steps import (
    Step,
    all_steps,
    divide_steps,
    era_of,
    is_yes,
)
lazy from mesh.features.tasks.steering.answers import record_answer, record_withdrawal, resume

#: The node that asked a question closes it at its deadline. Each other node waits a further
#: `_OTHERS_AFTER_MS` plus its own fraction of `_OTHERS_WITHIN_MS`, so that one node's write usually
#: arrives before the next node writes. Guesses.
_OTHERS_AFTER_MS: Final = 2_000
_OTHERS_WITHIN_MS: Final = 6_000


class Outcome(NamedTuple):
    """How a step question was closed; *answer* is None after a timeout."""

    answer: str | None


class Call(NamedTuple):
    """
    One call of `task.ask` or `task.confirm`.

    Attributes:
        step: The era, the call's key and any anchor, joined by spaces.
        approved_text: The text of a confirmation that needs an approver; otherwise None.
    """

    step: str
    is_confirmation: bool
    approved_text: str | None = None

    def has_asked(self, thread: Thread) -> bool:
        """Whether *thread* is a question of this call."""
        if thread.is_imported or thread.is_confirmation != self.is_confirmation:
            return False
        return thread.step == self.step and self.approved_text in (None, thread.action)

    def answers_in(self, threads: Iterable[Thread]) -> list[str]:
        """Return the answers that count for this call."""
        needs_approval = self.approved_text is not None
        return [it for one in threads for it in _timely_answers(one, needs_approval=needs_approval)]


def outcome_of(replica: Replica, task: WorknodeId, call: Call) -> Outcome | None:
    """Return the outcome of a call's question; None without a valid answer or a timeout."""
    all_threads = threads_of(replica, task)
    threads = list(filter(call.has_asked, all_threads))
    answers = call.answers_in(threads)
    if not answers:
        return Outcome(None) if any(map(_has_timed_out, threads)) else None
    if not call.is_confirmation:
        return Outcome(answers[0])
    # A question's key ends with an anchor that ties it to one line. If a worker of 0.7.0 has
    # continued the line, it has asked again without the anchor. Those answers count too.
    repeated = filter(call._replace(step=threads[0].call).has_asked, all_threads)
    answers += call.answers_in(repeated)
    return Outcome(NO if NO in answers else YES)


def is_approved(replica: Replica, task: WorknodeId, call: Call) -> bool:
    """Return whether a call has a yes that counts, even if another member has said no."""
    return YES in call.answers_in(filter(call.has_asked, threads_of(replica, task)))


def _has_timed_out(thread: Thread) -> bool:
    replies = [reply for reply in thread.replies if not reply.answer.get("withdrawn")]
    return any(it.answer.get("timed_out") or thread.is_overdue(it.at_ms) for it in replies)


def _timely_answers(thread: Thread, *, needs_approval: bool) -> Iterator[str]:
    """Yield the answers that count. A no counts at any time, until a run has read the outcome."""
    for answer, at_ms in _answers(thread, needs_approval=needs_approval):
        if not thread.is_overdue(at_ms) or (thread.is_confirmation and answer == NO):
            yield answer


def _answers(thread: Thread, *, needs_approval: bool) -> Iterator[tuple[str, int]]:
    """Yield the well-formed answers with their times. A stored answer may be any text."""
    for answer, is_alone, at_ms, _, has_approval in thread.replies:
        if answer.get("timed_out") or answer.get("withdrawn"):
            continue
        word = word_in(answer["text"])
        is_authorized = is_persons_name(answer["by"]) and (has_approval or not needs_approval)
        if not thread.is_confirmation:
            if is_alone:
                yield answer["text"], at_ms
        elif word == NO or (word == YES and is_alone and is_authorized):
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
    answers = _answers(thread, needs_approval=thread.needs_approver)
    return any(json.dumps(it, ensure_ascii=False) != read.text for it, _ in answers)


def discarded_yeses(replica: Replica, task: WorknodeId) -> list[str]:
    """Return the names of the confirmations whose yes is stored in a discarded line."""
    if not (confirmations := confirmation_steps(replica, task)):
        return []
    discarded = divide_steps(replica, task, confirmations).discarded
    return [step.name for _, step in discarded if is_yes(step, confirmations)]


async def withdraw_other_lines(
    context: Context, task: WorknodeId, own_questions: Collection[str] | None = None
) -> None:
    """
    Close the open questions that no run will read.

    These are the questions from before the task's last fresh start. A run that asks passes its
    *own_questions*; any other question with an anchor belongs to another line, and is closed too.
    """
    replica = context.node.replica
    threads = [thread for thread in open_threads(replica, task) if thread.step is not None]
    if not threads:
        return
    era = era_of(replica, task)

    def is_given_up(thread: Thread) -> bool:
        if thread.era != era:
            return True
        has_anchor = thread.step != thread.call
        return has_anchor and own_questions is not None and thread.step not in own_questions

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
        comments = _comment_count(node, task)
        seen, due_ms = deadlines.by_task.get(task, (-1, 0))
        if seen != comments or due_ms <= node.now().wall_ms:
            next_ms = await _close_overdue_of(node, task)
            due_ms = min(next_ms, await _resume_if_answered(node, task, is_due=seen == comments))
        known[task] = comments, due_ms
    deadlines.by_task = known
    next_ms = min((due_ms for _, due_ms in known.values()), default=math.inf)
    return (next_ms - node.now().wall_ms) / 1_000


def _comment_count(node: Node, task: WorknodeId) -> int:
    cell = node.replica.store.cell(task, (NS_COMMENT, COMMENTS, LOG))
    return len(cell.dots) if isinstance(cell, DotCell) else 0


def about_to_resume(node: Node) -> Iterator[WorknodeId]:
    """Yield the answered tasks that `close_overdue` is going to resume on this node."""
    known = node.services.get(_Deadlines).by_task
    may_write = permission_filter(Context(node, is_running=True), WRITE)
    for task in node.tasks.parked(Stage.NEEDS_ANSWER):
        is_settled = known.get(task) == (_comment_count(node, task), math.inf)
        if not is_settled and may_write(task) and is_answered(node, task):
            yield task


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


def is_answered(node: Node, task: WorknodeId) -> bool:
    """
    Return whether a task is still stopped for step questions that have all been closed.

    This happens if an approver without WRITE has answered, since it cannot resume the task. It also
    happens if two machines each close one question, and each sees the other question still open.
    """
    asked = {stop.text for stop in node.tasks.stops(task) if isinstance(stop, stops.Asked)}
    threads = threads_of(node.replica, task)
    texts = {thread.question["text"] for thread in threads if thread.step is not None}
    open_texts = {thread.question["text"] for thread in threads if not thread.replies}
    return bool(asked) and asked <= texts - open_texts


async def _resume_if_answered(node: Node, task: WorknodeId, *, is_due: bool) -> float:
    """Return the wall time at which to call again with *is_due*; infinity if nothing is left."""
    if not is_answered(node, task):
        return math.inf
    if not is_due and (delay_ms := _delay_ms(node.node_key, threads_of(node.replica, task)[-1])):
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
