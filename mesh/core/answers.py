"""The words that answer a question, and the command by which a person gives them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

YES: Final = "yes"
NO: Final = "no"
#: Lets a `once` step or an exclusive task run a second time. It is a word of its own, since people
#: and programs that say yes to every confirmation must repeat no payment. It is stored as `YES`.
REPEAT: Final = "repeat"
_WORDS: Final = {YES: YES, "y": YES, NO: NO, "n": NO, REPEAT: REPEAT}


def word_in(text: str) -> str | None:
    """Return `YES`, `NO` or `REPEAT` if *text* says that, and nothing else."""
    return _WORDS.get(text.strip().rstrip(".!").casefold())


def consent_to(question: Mapping[str, Any]) -> str | None:
    """Return the word that a question takes besides `NO`; None if it takes any text."""
    if question.get("repeat"):
        return REPEAT
    return YES if question.get("confirmation") else None


def answer_given(question: Mapping[str, Any]) -> str:
    """Return the answer to a question as its author has worded it."""
    text: str = question["answer"]["text"]
    return REPEAT if question.get("repeat") and text == YES else text


def answer_command(task: str, question: Mapping[str, Any]) -> str:
    """Return the command that answers this question of *task*, and no later one."""
    consent = consent_to(question)
    words = f"{consent} (or {NO})" if consent else "TEXT"
    return f"mesh answer {task} --question {question['id']} {words}"
