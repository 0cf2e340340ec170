"""
Questions and answers on a task.

Both are stored as comments with a `type`, so nodes of earlier versions show them too. An answer
applies to all unanswered questions before it.
"""

from __future__ import annotations

from typing import Final, Literal, TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT
from crdt.hlc import milliseconds
from mesh.core.writes import Append
from mesh.operations.context import Context
from mesh.worknode.reading import log
from mesh.worknode.text import from_json, iso, to_json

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


def dialogue_write(
    task_id: WorknodeId,
    kind: Literal["question", "answer"],
    text: str,
    *,
    author: str,
    attempt: int | None = None,
) -> Append:
    """Return the write that adds a question or an answer to a task, as a comment."""
    comment: dict[str, object] = {"type": kind, "author": author, "text": _PREFIXES[kind] + text}
    if attempt is not None:
        comment["attempt"] = attempt
    return Append(task_id, NS_COMMENT, _COMMENTS, from_json(comment))


def questions_of(context: Context, task_id: WorknodeId) -> list[Question]:
    """Return the questions that were asked on a task, with their answers, oldest first."""
    questions: list[Question] = []
    for hlc, _, value in log(context.node.replica, task_id, NS_COMMENT, _COMMENTS):
        match comment := to_json(value):
            case {"type": "question" | "answer" as kind, "text": str(text), "author": str(by)}:
                text = text.removeprefix(_PREFIXES[kind])
                entry = Answer(text=text, by=by, at=iso(milliseconds(hlc)))
            case _:
                continue
        if kind == "question":
            attempt = comment.get("attempt")
            attempt = attempt if type(attempt) is int else None
            questions.append({**entry, "attempt": attempt, "answer": None})
        else:
            for question in questions:
                question["answer"] = question["answer"] or entry
    return questions
