"""
Questions and answers on a task.

Both are stored as comments with a `type`, so nodes of earlier versions show them too. An answer
names the open questions that its author's node had, and applies only to those. One of a node up to
0.5.0 names none, and applies to all unanswered questions before it.
"""

from __future__ import annotations

from typing import Final, Literal, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN
from crdt.hlc import milliseconds
from mesh.core.writes import Append, SetRegister
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.delivery import QUESTION
from mesh.worknode.lifecycle.facts import PREFIX_BYTES
from mesh.worknode.reading import log, register
from mesh.worknode.text import Json, from_json, iso, to_json

_COMMENTS: Final = "comments"
_PREFIXES: Final = {"question": "Question: ", "answer": "Answer: "}


class Answer(TypedDict):
    """An answer to a question on a task: its text, author and time."""

    text: str
    by: str
    at: str


class Question(Answer):
    """
    A question asked on a task, with its answer if it has one.

    `attempt` is the number of the attempt that asked it, or None if the asker had no claim.
    """

    attempt: int | None
    answer: Answer | None


def question_write(task_id: WorknodeId, text: str, *, author: str, attempt: int | None) -> Append:
    more = {} if attempt is None else {"attempt": attempt}
    return _comment(task_id, "question", text, author=author, **more)


def answer_write(replica: Replica, task_id: WorknodeId, text: str, *, author: str) -> Append:
    """Return the write that answers the questions which are open on this node."""
    keys = [key for key, question in _questions(replica, task_id) if question["answer"] is None]
    return _comment(task_id, "answer", text, author=author, answers=keys)


def _comment(
    task_id: WorknodeId, kind: Literal["question", "answer"], text: str, **more: Json
) -> Append:
    comment = {"type": kind, "text": _PREFIXES[kind] + text, **more}
    return Append(task_id, NS_COMMENT, _COMMENTS, from_json(comment))


def question_key(hlc: int, signer: NodeKey) -> str:
    """Return the name by which an answer refers to a question."""
    return f"{hlc:x}-{signer[:PREFIX_BYTES].hex()}"


def answered_keys(answer: Json) -> list[Json] | None:
    """Return the keys of the questions that a stored answer names; None for an older node's."""
    keys = answer.get("answers")
    return keys if isinstance(keys, list) else None


def questions_of(context: Context, task_id: WorknodeId) -> list[Question]:
    """Return the questions that were asked on a task, with their first answers, oldest first."""
    return [question for _, question in _questions(context.node.replica, task_id)]


def _questions(replica: Replica, task_id: WorknodeId) -> list[tuple[str, Question]]:
    questions: list[tuple[str, Question]] = []
    for hlc, signer, value in log(replica, task_id, NS_COMMENT, _COMMENTS):
        match comment := to_json(value):
            case {"type": "question" | "answer" as kind, "text": str(text), "author": str(by)}:
                text = text.removeprefix(_PREFIXES[kind])
                entry = Answer(text=text, by=by, at=iso(milliseconds(hlc)))
            case _:
                continue
        if kind == "question":
            attempt = comment.get("attempt")
            attempt = attempt if type(attempt) is int else None
            asked: Question = {**entry, "attempt": attempt, "answer": None}
            questions.append((question_key(hlc, signer), asked))
            continue
        named = answered_keys(comment)
        for key, question in questions:
            if question["answer"] is None and (named is None or key in named):
                question["answer"] = entry
    return questions


def question_alert_write(alert: WorknodeId) -> SetRegister:
    """Return the write that marks an alert as one that announces a question, and ends with it."""
    return SetRegister(alert, NS_PLAIN, QUESTION, True)


def is_question_alert(replica: Replica, alert: WorknodeId) -> bool:
    return bool(register(replica, alert, NS_PLAIN, QUESTION))
