"""Text output for goals and their breakdowns."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from cli.output.render import one_line, short


def breakdown_approval(data: dict[str, Any]) -> str:
    state = "wait for a person's approval" if data["required"] else "start without approval"
    return f"breakdowns in {one_line(data['title'])} {state}"


def breakdown_check(data: list[str]) -> str:
    return "\n".join(map(one_line, data))


def subtask_lines(subtasks: list[dict[str, Any]]) -> Iterator[str]:
    """Render a breakdown: each subtask with its dependencies, files and acceptance criteria."""
    numbers = {task["id"]: str(number) for number, task in enumerate(subtasks, 1)}
    for task in subtasks:
        yield f"{numbers[task['id']]:>2}. {one_line(task['title'])}  ({short(task)})"
        details = {
            "about": task["description"],
            "after": ", ".join(sorted(numbers.get(other, other[:8]) for other in task["after"])),
            "files": ", ".join(task["files"]),
            "done if": task["acceptance_criteria"],
            "goal": "an agent breaks it down later" if task["breakdown"] else None,
        }
        for label, text in details.items():
            for index, line in enumerate((text or "").splitlines()):
                yield f"    {'' if index else f'{label}:':<9}{one_line(line)}"
