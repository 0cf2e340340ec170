"""
Operations that block a task on a question, and resume it with the answer.

Such a task has the stop `Asked`. Asking also opens an escalation with a message to all people, so
it needs no set-up; if escalation contacts are set, they are notified too.
"""

from __future__ import annotations

import textwrap
from collections.abc import Mapping
from contextlib import suppress
from typing import NotRequired, TypedDict, cast

import trio

from capability.ids import WorknodeId
from capability.permissions import APPROVE, COMMENT, WRITE
from crdt.classes import define, field
from mesh.core.answers import NO, REPEAT, YES, answer_command, consent_to, word_in
from mesh.core.effects import Log
from mesh.core.errors import Conflict, Denied, NotFound, Precondition, UsageError
from mesh.core.writes import ReleaseTask, Write
from mesh.features.agents.approvers import may_sign_approval
from mesh.features.agents.authority import is_restricted_to_fields, permission_filter
from mesh.features.agents.claim_views import Caller, current_delivery, holder_name, writer_for
from mesh.features.agents.questions import (
    ASKED_AGAIN,
    Question,
    Terms,
    Thread,
    answer_write,
    approval_write,
    open_threads,
    question_view,
    question_write,
    questions_of,
    says_yes,
    threads_of,
)
from mesh.features.memory.handlers import caller_name, comment_on
from mesh.features.memory.question_alerts import escalation_writes
from mesh.features.monitoring.open_questions import heading_and_remedy
from mesh.features.runs.running_tasks import RunningTasks
from mesh.features.tasks.goals import file_requests
from mesh.features.tasks.outcomes.claim_outcomes import claim_state
from mesh.features.tasks.steering import step_questions
from mesh.features.tasks.steering.answers import is_waiting, record_answer, resume
from mesh.operations.args import AnswerArgs, AskArgs, QuestionsArgs, StepsQuestionArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.decisions import stops
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import WorknodeSummary, kind_of
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import ancestors_of, short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.resumption.parts import address_of, has_ever_restarted
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import ENDED
from mesh.worknode.swarms.tenants import TaskRef, task_reference
from mesh.worknode.syntax.text import Json, id_text


class TaskQuestions(WorknodeSummary):
    """A task's summary, with the questions that were asked on it and their answers."""

    questions: list[Question]


class Answered(TaskQuestions):
    """The same, with the ids of the questions that an answer was for."""

    answered: list[str]
    #: The next step, if the answer has left the task waiting.
    hint: NotRequired[str]


class StepQuestion(TypedDict):
    """Whether a step question is waiting or has an outcome; its answer is None after a timeout."""

    is_open: bool
    is_closed: bool
    answer: str | None
    #: Only for a call that needs an approver: whether an approver has said yes.
    is_approved: NotRequired[bool]


class OpenQuestion(Terms):
    """An unanswered question that blocks a task, with who asked it and when."""

    id: str
    task: TaskRef
    text: str
    by: str
    at: str


@define
class _Asking:
    lock: trio.Lock = field(factory=trio.Lock)


async def ask(context: Context, args: AskArgs) -> TaskQuestions:
    """
    Ask people a question about a task, and block the task until it is answered.

    The task must be unclaimed, or claimed by the caller, whose claim is then released. Repeating
    the same question has no effect.
    """
    replica = context.node.replica
    task_id = _task(context, args["node"])
    text = _require_text(args["text"], "question")
    task_state = replica.store.task_state(task_id)
    own = Caller.of(context).last_claim(replica, task_state)
    is_holder = own is not None and own is task_state.holder
    for earlier in () if is_holder else questions_of(context, task_id):
        is_retry = own is not None and earlier["attempt"] == own.attempt
        if earlier["text"] == text and (is_retry or is_waiting(context, task_id)):
            return _view(context, task_id)
    await _ask(context, task_id, text, own.attempt if own is not None and is_holder else None)
    return _view(context, task_id)


async def step_question(context: Context, args: StepsQuestionArgs) -> StepQuestion:
    node = context.node
    task_id = _task(context, args["node"])
    replica = node.replica
    call = _call_of(args)
    result: StepQuestion = {"is_open": False, "is_closed": False, "answer": None}
    if args["approver"]:
        result["is_approved"] = step_questions.is_approved(replica, task_id, call)
    if (outcome := step_questions.outcome_of(replica, task_id, call)) is not None:
        return {**result, "is_closed": True, "answer": outcome.answer}
    if args["text"] is None or args["dry_run"]:
        return {**result, "is_open": any(map(call.has_asked, open_threads(replica, task_id)))}
    text = _require_text(args["text"], "question")
    # Several questions of one run arrive together, and the first releases the claim.
    async with context.services.get(_Asking).lock:
        await node.settled()
        own = Caller.of(context).last_claim(replica, replica.store.task_state(task_id))
        if own is None or claim_state(context, task_id, own.attempt).is_lost:
            raise Conflict(
                f"your claim on task {short_id(replica, task_id)} has ended",
                hint="stop working on it",
            )
        # The question ends the claim. Until the run has ended too, no other job of its session may
        # claim the task, or the run's further questions would end that job's claim.
        context.services.get(RunningTasks).supervise(context, (task_id, own.attempt))
        earlier = list(filter(call.has_asked, threads_of(replica, task_id)))
        if waiting := [thread for thread in earlier if not thread.replies]:
            await _wait_again(context, task_id, waiting[-1].question["text"])
        else:
            seconds = args["seconds"]
            now_ms = node.now().wall_ms
            terms = {
                "step": call.step,
                "confirmation": call.is_confirmation or None,
                "approver": args["approver"] or None,
                "deadline_ms": None if seconds is None else now_ms + round(1_000 * seconds),
            }
            if args["approver"] and any(says_yes(it.replies[0].answer) for it in earlier):
                text += ASKED_AGAIN
            await _ask(context, task_id, text, own.attempt, terms)
        await node.settled()
        # A line with too many open questions names none, and then none is closed.
        own_questions = {f"{args['era']} {key}" for key in args["own_questions"] or ()}
        await step_questions.withdraw_other_lines(context, task_id, own_questions or None)
    return {**result, "is_open": True}


def _call_of(args: StepsQuestionArgs) -> step_questions.Call:
    step = f"{args['era']} {args['key']}"
    if not args["approver"]:
        return step_questions.Call(step, args["confirmation"])
    text = _require_text(args["text"] or "", "question").removesuffix(ASKED_AGAIN)
    return step_questions.Call(step, is_confirmation=True, approved_text=text)


async def _wait_again(context: Context, task_id: WorknodeId, text: str) -> None:
    """Stop a task for a question that is still open, as after a reopening without an answer."""
    if stops.Asked(text) not in context.node.tasks.stops(task_id):
        stop = stops.put(writer_for(context, task_id), stops.Asked(text))
        await context.submit([*stop, *_release(context, task_id)])
    elif release := _release(context, task_id):
        await context.submit(release)


def _release(context: Context, task_id: WorknodeId) -> list[Write]:
    replica = context.node.replica
    holder = replica.store.task_state(task_id).holder
    is_holder = holder is not None and Caller.of(context).has_made(replica, holder)
    return [ReleaseTask(task_id)] if is_holder else []


async def _ask(
    context: Context,
    task_id: WorknodeId,
    text: str,
    attempt: int | None,
    terms: Mapping[str, Json] | None = None,
) -> None:
    replica = context.node.replica
    release = _release(context, task_id)
    holder = replica.store.task_state(task_id).holder
    short = short_id(replica, task_id)
    if (status := read_fields(replica, task_id).register(*STATUS)) in ENDED:
        raise Precondition(
            f"task {short} is {status}, so it cannot be paused for a question",
            hint=f"comment on it instead: mesh comment {short} TEXT",
        )
    if current_delivery(replica, task_id) is not None:
        raise Precondition(
            f"the work on {short} was already submitted, so it cannot be paused for a question",
            hint=f"comment on it instead: mesh comment {short} TEXT",
        )
    if holder is not None and not release:
        raise Conflict(
            f"cannot pause task {short} for a question: it is claimed by "
            f"{holder_name(context, holder)}",
            hint=f"send that agent a message: mesh tell {short} TEXT",
        )
    await context.submit([*question_writes(context, task_id, text, attempt, terms), *release])
    await context.node.settled()
    if file_requests.is_routine(context, task_id):
        await file_requests.settle(context.node)
    else:
        await notify(context, task_id, text)


def question_writes(
    context: Context,
    task_id: WorknodeId,
    text: str,
    attempt: int | None = None,
    terms: Mapping[str, Json] | None = None,
) -> list[Write]:
    author = caller_name(context)
    return [
        *stops.put(writer_for(context, task_id), stops.Asked(text)),
        question_write(task_id, text, author=author, attempt=attempt, **(terms or {})),
    ]


async def notify(context: Context, task_id: WorknodeId, text: str) -> None:
    node = context.node
    replica = context.node.replica
    # Put the alert beside the address. Below it, the alert would keep the part from being pruned.
    parent = replica.store.parent(address_of(replica.store, task_id))
    assert parent is not None, "a task is never the root"
    title, remedy = heading_and_remedy(context, task_id, text)
    node.log(Log("warning", "task.asked", (("task", id_text(task_id)),)))
    # A caller that is confined to the task itself may not create anything beside it.
    for container in (parent, task_id):
        with suppress(Denied):
            await context.submit(
                escalation_writes(context, container, task_id, title, f"{text}\n{remedy}")
            )
            return
    context.warn("no message was sent, because that needs CREATE; `mesh questions` lists it")


async def answer(context: Context, args: AnswerArgs) -> Answered:
    """Answer a task's open questions, and unblock the task so that it can be claimed again."""
    task_id = _task(context, args["node"])
    text = _require_text(args["text"], "answer")
    person = (args["by"] or "").strip()
    replica = context.node.replica
    is_answered = all(question["answer"] for question in questions_of(context, task_id))
    if is_answered and not is_waiting(context, task_id):
        short = short_id(replica, task_id)
        raise Precondition(
            f"task {short} has no open question to answer",
            hint=f"to pass information to the next agent, add a comment: mesh comment {short} TEXT",
        )
    if file_requests.requested(context, task_id):
        context.warn("an answer grants no files; `mesh review TASK --approve` does")
    only = _chosen(context, task_id, args["question"])
    if only is not None and only.is_overdue(context.node.now().wall_ms):
        # No node was running at the deadline, so close the question now. An approver without WRITE
        # cannot, and leaves that to another node.
        with suppress(Denied):
            await record_answer(context, task_id, None, only=only)
        raise Precondition(
            f"the time for this question was up at {only.question['deadline']}, so it counts as "
            f"unanswered: {only.question['text']:.200}",
            hint=f"the task goes on without an answer; see: mesh show {short_id(replica, task_id)}",
        )
    answered = open_threads(replica, task_id) if only is None else [only]
    for thread in answered:
        if args["question"] is None and _needs_its_id(thread, text):
            _require_only_question(context, task_id, thread)
    if choice := next((it for it in answered if consent_to(it.question)), None):
        text = _stored_word(context, task_id, choice, text)
        if text == NO and choice.step is None:
            return await _decline_rerun(context, task_id, person)
    if only is not None and only.is_confirmation:
        await _answer_confirmation(context, task_id, only, text, person)
    else:
        await record_answer(context, task_id, text, only=only, on_behalf_of=person)
    return _answered(context, task_id, answered)


def _needs_its_id(thread: Thread, text: str) -> bool:
    """Whether the answer would do harm here if its author has meant another question."""
    if thread.is_about_repeat or thread.about_once:
        return word_in(text) is not None
    return thread.is_confirmation and word_in(text) == YES


def _require_only_question(context: Context, task_id: WorknodeId, thread: Thread) -> None:
    """Refuse an answer that names only the task, if its author may have read another question."""
    replica = context.node.replica
    address = address_of(replica.store, task_id)
    if len(threads_of(replica, task_id)) > 1 or has_ever_restarted(replica.store, address):
        short = short_id(replica, address)
        raise Precondition(
            f"name the question that you answer, since task {short} may have had others. "
            f"It now asks: {thread.question['text']:.200}",
            hint=answer_command(short, thread.question),
        )


def _stored_word(context: Context, task_id: WorknodeId, thread: Thread, text: str) -> str:
    """Return the yes or no that *text* means for a question that takes only two words."""
    word = word_in(text)
    if word in (consent_to(thread.question), NO):
        return NO if word == NO else YES
    if not thread.is_about_repeat:
        raise UsageError(
            f"{text!r:.60} does not answer a confirmation",
            hint="answer yes or no; to say more, use `mesh comment`",
        )
    command = answer_command(short_id(context.node.replica, task_id), thread.question)
    raise UsageError(
        f"{text!r:.60} does not answer this question, which takes only `{REPEAT}` or `{NO}`: "
        + textwrap.shorten(thread.question["text"], 200, placeholder=" …"),
        hint=f"check its effects first, and then: {command}",
    )


def _answered(context: Context, task_id: WorknodeId, threads: list[Thread]) -> Answered:
    ids = [thread.question["id"] for thread in threads]
    return cast("Answered", {**_view(context, task_id), "answered": ids})


async def _decline_rerun(context: Context, task_id: WorknodeId, person: str) -> Answered:
    """Note a no to running an interrupted exclusive task again, and leave the question open."""
    replica = context.node.replica
    text = "No: do not run this task again." + (f" On behalf of {person}." if person else "")
    await context.submit([comment_on(context, task_id, text)])
    short = short_id(replica, address_of(replica.store, task_id))
    hint = (
        f"task {short} does not run again, and keeps waiting; if its work is done: "
        f"mesh done {short}; otherwise: mesh cancel {short}"
    )
    context.warn(hint)
    return {**_answered(context, task_id, []), "hint": hint}


def _chosen(context: Context, task_id: WorknodeId, name: str | None) -> Thread | None:
    """Return the question that an answer is for; None if it is for all that are open."""
    threads = open_threads(context.node.replica, task_id)
    short = short_id(context.node.replica, task_id)
    listed = "; ".join(f"{it.question['id']}: {it.question['text']:.60}" for it in threads[:5])
    hint = f"choose one with mesh answer {short} --question ID TEXT. Open are {listed or 'none'}"
    if name is not None:
        for thread in threads:
            if thread.question["id"] == name.strip().lower():
                return thread
        raise NotFound(f"task {short} has no open question {name!r:.40}", hint=hint)
    if all(thread.step is None for thread in threads):
        return None
    if len(threads) > 1:
        raise UsageError(
            f"task {short} has {len(threads)} open questions that need an answer each", hint=hint
        )
    return threads[0]


async def _answer_confirmation(
    context: Context, task_id: WorknodeId, thread: Thread, word: str, person: str
) -> None:
    """Record a yes or no. `mesh.features.policy.protected_effects` decides who may say yes."""
    if not may_sign_approval(context, task_id) or is_restricted_to_fields(context):
        await record_answer(context, task_id, word, only=thread, on_behalf_of=person)
        return
    approval = [approval_write(task_id, thread)] if word == YES else []
    if permission_filter(context, APPROVE | COMMENT | WRITE)(task_id):
        await record_answer(context, task_id, word, *approval, only=thread, on_behalf_of=person)
        return
    # One grant must cover a whole entry, and the caller has WRITE from another grant, if at all.
    comment = answer_write(
        task_id, [thread.key], word, author=caller_name(context), on_behalf_of=person
    )
    await context.submit([comment, *approval])
    if step_questions.is_answered(context.node, task_id):
        with suppress(Denied):  # A node with WRITE then resumes the task.
            await resume(context, task_id)


async def questions(context: Context, args: QuestionsArgs) -> list[OpenQuestion]:
    """List the unanswered questions that are blocking tasks, oldest first."""
    await refresh_backlog(context.node, TimeSlices(context.node))
    replica = context.node.replica
    backlog = context.node.tasks
    root = context.subtree(args["under"])
    parked = (
        task_id
        for task_id in backlog.parked(Stage.NEEDS_ANSWER)
        if root in (task_id, *ancestors_of(replica.store, task_id))
    )
    unanswered: list[OpenQuestion] = [
        _open_question(task_reference(replica, task_id), question_view(context, task_id, thread))
        for task_id in parked
        for thread in open_threads(replica, task_id)
        if not thread.is_overdue(context.node.now().wall_ms)
    ]
    return sorted(unanswered, key=lambda question: question["at"])


def _open_question(task: TaskRef, question: Question) -> OpenQuestion:
    found = OpenQuestion(
        id=question["id"], task=task, text=question["text"], by=question["by"], at=question["at"]
    )
    if "confirmation" in question:
        found["confirmation"] = question["confirmation"]
    if "repeat" in question:
        found["repeat"] = question["repeat"]
    if "approver" in question:
        found["approver"] = question["approver"]
        found["approvers"] = question["approvers"]
    if "moved" in question:
        found["moved"] = question["moved"]
    if "deadline" in question:
        found["deadline"] = question["deadline"]
    return found


def _task(context: Context, name: str) -> WorknodeId:
    replica = context.node.replica
    task_id = resolve(replica, name)
    if (kind := kind_of(replica.store, task_id)) not in CLAIMABLE:
        raise Precondition(
            f"{short_id(replica, task_id)} is a {kind}, and only tasks can have questions",
            hint="name a task; `mesh questions` lists those that have a question",
        )
    return task_id


def _require_text(text: str, name: str) -> str:
    if not text.strip():
        raise UsageError(f"the {name} is empty", hint="write the text after the task's id")
    return text.strip()


def _view(context: Context, task_id: WorknodeId) -> TaskQuestions:
    return {**context.response(task_id), "questions": questions_of(context, task_id)}
