"""
Questions and answers on a task.

Both are stored as comments with a `type`. An answer names the open questions that its author's node
had, and applies only to those. One that 0.5.0 or earlier has stored names none, and applies to all
unanswered questions before it.

A *step question* belongs to one call of `task.confirm`, or of `task.ask` unless `again=False`.
It records that call's key and its line's anchor, so no other call can use its answer. If its line
is given up, it is *withdrawn* by a comment in the form of an answer to several questions at once.
For a step question, that counts as none.

A question about running a `once` step or an exclusive task again takes the word `repeat`, which is
stored as a yes. That of a step is stored as a confirmation, but is not shown as one.

A yes from a member with APPROVE comes with an *approval*: a record that names the question and its
text, in a namespace that every replica guards with that permission. The answer's comment alone
would prove nothing, since it needs only COMMENT, and its author chooses the name in it. Replicas
check that permission where the task was created, and `places` checks it where the task is.

An imported question or answer is recognized by the time (`at`) in its comment. It is only history,
and no run reads it.
"""

from __future__ import annotations

import hashlib
from base64 import b32encode
from typing import Final, Literal, NamedTuple, NotRequired, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_APPROVAL, NS_COMMENT, NS_PLAIN
from crdt.cells import LOG, DotCell, dot_entry
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.answers import YES, answer_command, word_in
from mesh.core.step_keys import OnceQuestion
from mesh.core.workers import asks_unknown_outcome
from mesh.core.writes import Append, SetRegister
from mesh.features.agents.principals import display_name
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.descent import LIMIT_QUESTION
from mesh.worknode.lifecycle.delivery import QUESTION
from mesh.worknode.lifecycle.facts import PREFIX_BYTES
from mesh.worknode.lookup.names import short_id
from mesh.worknode.lookup.reading import log, register
from mesh.worknode.syntax.bookkeeping import APPROVALS
from mesh.worknode.syntax.text import Json, from_json, iso, to_json
lazy from mesh.features.agents.approvers import approvers_of
lazy from mesh.features.agents.places import approval_counts

COMMENTS: Final = "comments"
_PREFIXES: Final = {"question": "Question: ", "answer": "Answer: "}
_ID_CHARACTERS: Final = 6
#: Follows the text of a repeated question. It is stored as part of that text.
ASKED_AGAIN: Final = (
    "\n\nAsked again: a yes counts only from a member with the permission APPROVE, "
    "on version 0.9.0 or later."
)
TIMED_OUT: Final = "Nobody answered in time."
_WITHDRAWN: Final = "Withdrawn, since the task has gone on without this question."
#: The start of the year 3000.
_DEADLINE_MS_MAX: Final = 32_503_680_000_000


class Said(TypedDict):
    """A text, its author and its time."""

    text: str
    by: str
    at: str


class Answer(Said):
    """
    An answer to a question on a task, or the note of a node that has closed it.

    `by` is the name that its author has given, and `signed_by` the member whose key has signed it.
    `on_behalf_of` names the person for whom the author says it has answered.
    """

    signed_by: NotRequired[str]
    on_behalf_of: NotRequired[str]
    #: Only on a yes that needs an approver: whether it counts as an approver's where the task is.
    counts: NotRequired[bool]
    timed_out: NotRequired[bool]
    withdrawn: NotRequired[bool]


class Terms(TypedDict, total=False):
    """
    Which answers a question takes, from whom, and until when.

    A `confirmation` takes only yes or no, and a question with `repeat` only that word or no.

    With `approver`, a yes needs APPROVE. While the question is open, `approvers` names members that
    have that permission. `moved` says that the task was moved to a place with other approvers, so
    that a yes needs APPROVE at both places.
    """

    confirmation: bool
    repeat: bool
    approver: bool
    approvers: list[str]
    moved: bool
    deadline: str


class Question(Said, Terms):
    """
    A question asked on a task, with its answer if it has one.

    `attempt` is the number of the attempt that asked it, or None if the asker had no claim.
    """

    id: str
    attempt: int | None
    answer: Answer | None


class Reply(NamedTuple):
    """An answer, whether it names only the question that has it, and when it was given."""

    answer: Answer
    is_alone: bool
    at_ms: int
    signer: NodeKey
    has_approval: bool


@define
class Thread:
    """
    A question with all its answers, the oldest first.

    Attributes:
        key: The name by which an answer refers to it.
        step: For a step question: the era, the call's key and any anchor, joined by spaces.
        is_confirmation: It is a step question whose stored answer is yes or no.
    """

    key: str
    signer: NodeKey
    question: Question
    step: str | None = None
    deadline_ms: int | None = None
    is_confirmation: bool = False
    is_imported: bool = False
    replies: list[Reply] = field(factory=list)

    @property
    def is_about_repeat(self) -> bool:
        return self.question.get("repeat", False)

    @property
    def needs_approver(self) -> bool:
        return self.question.get("approver", False)

    @property
    def action(self) -> str:
        """The question's text as the handler has passed it, without the `ASKED_AGAIN` suffix."""
        return self.question["text"].removesuffix(ASKED_AGAIN)

    @property
    def approval(self) -> str:
        """The record by which an approver says yes to this question."""
        text = self.question["text"].encode(errors="replace")
        return f"{self.key} {hashlib.blake2b(text, digest_size=16).hexdigest()}"

    @property
    def era(self) -> str:
        return str(self.step).partition(" ")[0]

    @property
    def call(self) -> str:
        """The era and key of a step question's call, which are the same in all lines."""
        return " ".join(str(self.step).split(" ")[:2])

    @property
    def about_once(self) -> OnceQuestion | None:
        """What it asks about a `once` step, if it does."""
        if self.step is None or self.is_imported:
            return None
        return OnceQuestion.read(self.call.partition(" ")[2])

    def is_overdue(self, at_ms: int) -> bool:
        return self.deadline_ms is not None and self.deadline_ms <= at_ms


def question_write(
    task_id: WorknodeId, text: str, *, author: str, attempt: int | None, **terms: Json
) -> Append:
    """*terms* are those of a step question: `step`, `confirmation`, `approver`, `deadline_ms`."""
    more = {name: it for name, it in {"attempt": attempt, **terms}.items() if it is not None}
    return _comment(task_id, "question", text, author=author, **more)


def answer_write(
    task_id: WorknodeId, keys: list[str], text: str | None, *, author: str, on_behalf_of: str = ""
) -> Append:
    """Return the write that answers the questions with these *keys*; None is their timeout."""
    if text is None:
        return _comment(task_id, "answer", TIMED_OUT, author=author, answers=keys, timed_out=True)
    more = {"on_behalf_of": on_behalf_of} if on_behalf_of else {}
    return _comment(task_id, "answer", text, author=author, answers=keys, **more)


def approval_write(task_id: WorknodeId, thread: Thread) -> Append:
    return Append(task_id, NS_APPROVAL, APPROVALS, thread.approval)


def withdrawal_write(task_id: WorknodeId, keys: list[str], *, author: str) -> Append:
    """Return the write that closes the step questions with these *keys*, without any outcome."""
    names: list[Json] = [*keys, "withdrawn"]
    return _comment(task_id, "answer", _WITHDRAWN, author=author, answers=names, withdrawn=True)


def _comment(
    task_id: WorknodeId, kind: Literal["question", "answer"], text: str, **more: Json
) -> Append:
    comment = {"type": kind, "text": _PREFIXES[kind] + text, **more}
    return Append(task_id, NS_COMMENT, COMMENTS, from_json(comment))


def question_key(hlc: int, signer: NodeKey) -> str:
    """Return the name by which an answer refers to a question."""
    return f"{hlc:x}-{signer[:PREFIX_BYTES].hex()}"


def answered_keys(answer: Json) -> list[Json] | None:
    """Return the keys of the questions that an answer names; None if 0.5.0 or earlier wrote it."""
    keys = answer.get("answers")
    return keys if isinstance(keys, list) else None


def says_yes(answer: Json) -> bool:
    """Return whether a stored answer's text is a yes."""
    return word_in(str(answer.get("text")).removeprefix(_PREFIXES["answer"])) == YES


def is_imported(comment: Json) -> bool:
    return "at" in comment


def questions_of(context: Context, task_id: WorknodeId) -> list[Question]:
    """Return the questions that were asked on a task, with their first answers, oldest first."""
    threads = threads_of(context.node.replica, task_id)
    return [question_view(context, task_id, thread) for thread in threads]


def question_view(context: Context, task_id: WorknodeId, thread: Thread) -> Question:
    """Return a thread's question, with the member that has answered it, or those that may."""
    question = thread.question
    if thread.replies:
        first = thread.replies[0]
        first.answer["signed_by"] = display_name(context, first.signer)
        if thread.needs_approver and says_yes(first.answer):
            first.answer["counts"] = any(reply.has_approval for reply in thread.replies)
    elif thread.needs_approver:
        approvers = approvers_of(context, task_id)
        question["approvers"] = approvers.names
        if approvers.differ_by_place:
            question["moved"] = True
    return question


def open_threads(replica: Replica, task_id: WorknodeId) -> list[Thread]:
    return [thread for thread in threads_of(replica, task_id) if not thread.replies]


def answer_hint(replica: Replica, task_id: WorknodeId, text: str | None = None) -> str:
    """Return the command that answers a task's open question with *text*, or else its latest."""
    short = short_id(replica, task_id)
    threads = open_threads(replica, task_id)
    if any(it.question["text"].startswith(LIMIT_QUESTION) for it in threads):
        return f"mesh resume {short}"
    if not any(it.step is not None or it.is_about_repeat for it in threads):
        return f"mesh answer {short} TEXT"
    meant = [it for it in threads if it.question["text"] == text] or threads
    return answer_command(short, meant[-1].question)


def threads_of(replica: Replica, task_id: WorknodeId) -> list[Thread]:
    threads: list[Thread] = []
    approvals = _approvals(replica, task_id)
    for hlc, signer, value in log(replica, task_id, NS_COMMENT, COMMENTS):
        match comment := to_json(value):
            case {"type": "question" | "answer" as kind, "text": str(text), "author": str(by)}:
                text = text.removeprefix(_PREFIXES[kind])
                said = Said(text=text, by=by, at=iso(milliseconds(hlc)))
            case _:
                continue
        if kind == "question":
            threads.append(_thread(question_key(hlc, signer), signer, said, comment))
            continue
        answer = Answer(text=text, by=by, at=said["at"])
        if comment.get("timed_out"):
            answer["timed_out"] = True
        if comment.get("withdrawn"):
            answer["withdrawn"] = True
        if isinstance(person := comment.get("on_behalf_of"), str):
            answer["on_behalf_of"] = person
        named = answered_keys(comment)
        for thread in threads:
            if is_imported(comment) and thread.step is not None and not thread.is_imported:
                continue
            if thread.key in (named or ()) or (named is None and not thread.replies):
                has_approval = thread.is_confirmation and (signer, thread.approval) in approvals
                is_alone = named == [thread.key]
                reply = Reply(answer.copy(), is_alone, milliseconds(hlc), signer, has_approval)
                thread.replies.append(reply)
                thread.question["answer"] = thread.replies[0].answer
    return threads


def _approvals(replica: Replica, task_id: WorknodeId) -> list[tuple[NodeKey, object]]:
    """Return the signer and record of each approval that counts where the task is."""
    cell = replica.store.cell(task_id, (NS_APPROVAL, APPROVALS, LOG))
    dots = cell.dots if isinstance(cell, DotCell) else {}
    return [
        (replica.author_of(at), record)
        for at, (_, record) in dots.items()
        if approval_counts(replica, task_id, dot_entry(at))
    ]


def _thread(key: str, signer: NodeKey, said: Said, comment: Json) -> Thread:
    digest = b32encode(hashlib.blake2b(key.encode(), digest_size=5).digest())
    attempt, step, deadline_ms = map(comment.get, ("attempt", "step", "deadline_ms"))
    question: Question = {
        "text": said["text"],
        "by": said["by"],
        "at": said["at"],
        "id": digest.decode().lower()[:_ID_CHARACTERS],
        "attempt": attempt if type(attempt) is int else None,
        "answer": None,
    }
    thread = Thread(key, signer, question, step if isinstance(step, str) else None)
    thread.is_imported = is_imported(comment)
    if thread.step and comment.get("confirmation") is True:
        thread.is_confirmation = True
        question["repeat" if thread.about_once else "confirmation"] = True
        if comment.get("approver") is True:
            question["approver"] = True
    elif not thread.step and asks_unknown_outcome(said["text"]):
        question["repeat"] = True
    if thread.step and type(deadline_ms) is int and 0 < deadline_ms < _DEADLINE_MS_MAX:
        thread.deadline_ms, question["deadline"] = deadline_ms, iso(deadline_ms)
    return thread


def question_alert_write(alert: WorknodeId) -> SetRegister:
    """Return the write that marks an alert as one that announces a question, and ends with it."""
    return SetRegister(alert, NS_PLAIN, QUESTION, True)


def is_question_alert(replica: Replica, alert: WorknodeId) -> bool:
    return bool(register(replica, alert, NS_PLAIN, QUESTION))
