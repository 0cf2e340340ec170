"""The job of breaking a goal down: the prompt, and the subtasks in the agent's answer."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from string import Template
from typing import TYPE_CHECKING, Any, Final

from attrs import frozen

from mesh.observe.prose import masked_json
from mesh.runs.outcomes import Outcome, Report
from mesh.worker.agents.jobs import WORK_WORDS, Incomplete, given_up
from mesh.worker.agents.prompt import choosing, fenced, render, section
from mesh.worker.agents.verdict import CODE_BLOCK, find_verdict
from mesh.worker.shell import mask

if TYPE_CHECKING:
    from mesh.features.tasks.goals.breakdown import Planning

_TEMPLATE: Final = Template("""\
You are planning one goal of a shared backlog, unattended. Read the project, and break the goal \
down into subtasks for other agents. Do not implement anything.

$task$acceptance$context$memory$files$checks$prerequisites$log$rejected$workspace$finish""")
_OPENING: Final = """\
End your final message with a short rationale and a JSON array of subtasks in a code block:

"""
_FORMAT: Final = """\
```json
[
  {"ref": "parser", "title": "Parse prices", "description": "What to do, and where",
   "acceptance_criteria": ["A checkable statement"], "files": ["src/prices.py", "tests/**"]},
  {"ref": "total", "title": "Show the total", "description": "…", "after": ["parser"],
   "acceptance_criteria": ["…"], "files": ["src/cart.py", "tests/**"]}
]
```

- Use as few subtasks as the goal needs. Each must pass the project's checks on its own.
- A subtask's agent sees the goal, your rationale, its subtask and the others' titles.
- `files` has git patterns for everything that the subtask may add, change or delete, including \
tests and lock files. Any other change is refused.
- Subtasks run in parallel unless `after` orders them. Order those that edit the same lines.
"""
_CLOSING: Final = """
A person may review the breakdown. If you cannot make one, start your last paragraph with \
`FAILED:` and the reason, or with `QUESTION:` and a question that only a person can decide."""
_NESTING: Final = '- Mark a subtask that needs a breakdown of its own with `"breakdown": true`.\n'
_REMINDER: Final = (
    "The breakdown cannot be used:\n\n{}\n\nReply with the whole corrected JSON array."
)
_BARE_ARRAY: Final = re.compile(r"^\[\s*\{", re.MULTILINE)


@frozen
class Breakdown:
    """The job of planning a goal. *errors_of* has the node validate a proposal."""

    prompt: str
    errors_of: Callable[[str], list[str]]

    def read(self, answer: str) -> Report | Incomplete:
        subtasks, rest = split_answer(answer)
        subtasks = masked_json(subtasks)
        rest = mask(rest)
        verdict = find_verdict(rest, WORK_WORDS)
        if verdict is not None and verdict.word != WORK_WORDS[0]:
            return given_up(verdict)
        errors = self.errors_of(subtasks) if subtasks else ["it has no JSON array of subtasks"]
        if not errors:
            summary = verdict.summary if verdict else rest
            return Report(Outcome.DONE, summary, done_arguments={"subtasks": subtasks})
        failure = Report(Outcome.TASK_FAILED, f"the breakdown is invalid: {'; '.join(errors):.950}")
        return Incomplete(_REMINDER.format("\n".join(f"- {error}" for error in errors)), failure)


def split_answer(answer: str) -> tuple[str, str]:
    """Return the last JSON in *answer*, in a code block or bare, and the text around all of it."""
    blocks = [
        block for block in CODE_BLOCK.finditer(answer) if block["code"].lstrip()[:1] in ("[", "{")
    ]
    found, rest = (blocks[-1]["code"], blocks[-1].end()) if blocks else ("", 0)
    if bare := [array.start() for array in _BARE_ARRAY.finditer(answer, rest)]:
        end = max(answer.rfind("]") + 1, bare[-1]) if "]" in answer[bare[-1] :] else len(answer)
        found = answer[bare[-1] : end]
        answer = answer[: bare[-1]] + answer[end:]
    for block in reversed(blocks):
        answer = answer[: block.start()] + answer[block.end() :]
    return found, answer.strip()


def planning_prompt(task: Mapping[str, Any], brief: Mapping[str, Any], notes: str = "") -> str:
    planning: Planning = brief["planning"]
    return render(
        _TEMPLATE,
        task,
        brief,
        notes,
        rejected=rejected_section(planning),
        finish=section(
            "How to finish", [*choosing(brief), _OPENING + breakdown_format(planning) + _CLOSING]
        ),
    )


def breakdown_format(planning: Planning) -> str:
    return _FORMAT + (_NESTING if planning["may_nest"] else "")


def rejected_section(planning: Planning) -> str:
    return section("A breakdown that was rejected", _rejected(planning))


def _rejected(planning: Planning) -> list[str]:
    if planning["rejection"] is None:
        return []
    titles = {task["id"]: task["title"] for task in planning["rejected"]}
    subtasks = (
        {
            "title": task["title"],
            "description": task["description"],
            "acceptance_criteria": task["acceptance_criteria"],
            "after": [titles[other] for other in task["after"] if other in titles],
            "files": task["files"],
        }
        for task in planning["rejected"]
    )
    lines = "\n".join(json.dumps(subtask, ensure_ascii=False) for subtask in subtasks)
    return [
        fenced(lines),
        "",
        "The reason, which your breakdown must address:",
        "",
        planning["rejection"],
    ]
