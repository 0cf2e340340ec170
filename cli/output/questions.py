"""Text output of questions and answers."""

from __future__ import annotations

from typing import Any

from cli.output.render import done, elapsed, one_line, seconds_since, short


def ask(data: dict[str, Any]) -> str:
    return f"{done('asked a question on', data)}\n  answer with: mesh answer {short(data)} TEXT"


def answer(data: dict[str, Any]) -> str:
    return f"{done('answered', data)}  [{one_line(data['status'])}]"


def questions(data: list[dict[str, Any]]) -> str:
    """Render each question that awaits a person's answer in full, below its task's title."""
    lines = []
    for question in data:
        task, age = question["task"], elapsed(seconds_since(question["at"]))
        asked = f"asked {age} ago by {one_line(question['by'])}"
        lines.append(f"{short(task)}  {one_line(task['title'])}  ({asked})")
        lines += [f"    {line}" for line in question["text"].splitlines()]
    return "\n".join([*lines, "answer with: mesh answer TASK TEXT"]) if data else "no questions"
