"""
The guard against a yes for a question that its author has not read.

`mesh answer TASK yes` answers whatever the task is asking at that moment. If a colleague has
answered a second earlier, that is already the task's next question.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from cli.client.session import is_typed_at_prompt
from mesh.core.errors import Precondition

if TYPE_CHECKING:
    from cli.app import App

_YES: Final = frozenset({"y", "yes"})


def may_be_unread(app: App, args: Mapping[str, Any]) -> bool:
    """Whether a person at a shell prompt says yes without naming the question."""
    is_yes = str(args.get("text")).strip().rstrip(".!").casefold() in _YES
    is_unnamed = "question" not in args and not app.is_json
    return is_yes and is_unnamed and sys.stdin.isatty() and is_typed_at_prompt()


def chosen_question(app: App, task: Mapping[str, Any]) -> str | None:
    """
    Return the id of the confirmation that the yes is for; None if the node is to decide.

    A task's later confirmation is shown first. Raises Precondition unless the person agrees again.
    """
    questions = task.get("questions", [])
    unanswered = [question for question in questions if not question["answer"]]
    if len(unanswered) != 1 or not unanswered[0].get("confirmation"):
        return None
    (question,) = unanswered
    if len(questions) > 1:
        lines = "\n".join(f"    {line}" for line in question["text"].splitlines())
        app.note(f"this task has asked before, and now asks:\n{lines}")
        print("Say yes to that? [y/N] ", end="", file=sys.stderr, flush=True)
        if sys.stdin.readline().strip().casefold() not in _YES:
            raise Precondition(
                "nothing was answered, and the question is still open",
                hint=f"mesh answer {task['short']} --question {question['id']} yes (or no)",
            )
    return str(question["id"])
