"""
The prompt of an attempt, made from a template, the task and its brief.

Each placeholder is a whole Markdown section, or empty if there is nothing to say. Text from the
mesh is substituted once, so a `$` in a task stays a `$`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from string import Template
from typing import Any, Final

from mesh.core.errors import UsageError

#: A repository's own template, relative to its top folder.
TEMPLATE_PATH: Final = Path(".mesh/prompt.md")
#: The latest attempts, questions and comments that a prompt includes, and the length of each.
ITEMS_MAX: Final = 10
ITEM_CHARACTERS_MAX: Final = 4_000

_FAILURES: Final = {"failed": "failed", "rejected": "was rejected in review or landing"}

DEFAULT_TEMPLATE: Final = """\
You are working unattended on one task of a shared backlog, in the current folder.

$task$acceptance$context$prerequisites$attempts$workspace$answers$comments$finish"""

_FINISH: Final = """\
Do only this task, and run the checks that apply. In a git repository, commit your work on the \
current branch and do not push. No one is watching this session, so do not wait for replies.

Start the last paragraph of your final message with one of these:

- `DONE:` and a summary, if the task is finished. Tasks that depend on it receive your message.
- `FAILED:` and the reason, if you could not do it. The next attempt receives the reason.
- `QUESTION:` and a self-contained question, if only a person can decide. The task then waits, \
and the next attempt receives the answer.

You may instead run `mesh done {id} --result TEXT`, `mesh fail {id} --reason TEXT` or \
`mesh ask {id} TEXT`, or use the mesh's `finish` tool. Do not claim other tasks."""


def load_template(named: Path | None, folder: Path) -> Template:
    """Load the prompt template: the file *named*, else the repository's, else the built-in one."""
    top = next(
        (ancestor for ancestor in (folder, *folder.parents) if (ancestor / ".git").exists()), folder
    )
    path = named or top / TEMPLATE_PATH
    if named is None and not path.exists():
        return Template(DEFAULT_TEMPLATE)
    try:
        template = Template(path.read_text(encoding="utf-8"))
    except (OSError, UnicodeDecodeError) as error:
        raise UsageError(
            f"cannot read the prompt template {path}: {error}", hint="it must be UTF-8 text"
        ) from None
    if not {"task", "title"} & set(template.get_identifiers()):
        raise UsageError(
            f"the prompt template {path} does not include the task", hint="add $task to it"
        )
    return template


def render(
    template: Template, task: Mapping[str, Any], brief: Mapping[str, Any], workspace: str = ""
) -> str:
    """
    Fill in the prompt template for a coding agent that is to work on *task*.

    *brief* has the task's parents, dependencies, earlier attempts and questions; *workspace* has
    notes on the state of its working directory.
    """
    fields = task["fields"]
    heading = f"# Task {task['short']}: {task['title']}"
    details = (fields.get(name) for name in ("description", "design", "notes"))
    comments = (
        _item(f"{comment.get('author')} wrote", comment.get("text"))
        for comment in fields.get("comments", ())
        if isinstance(comment, dict) and comment.get("type") not in ("question", "answer")
    )
    parents = (
        _item(f'Part of the {parent["kind"]} "{parent["title"]}"', parent["description"])
        for parent in brief.get("parents", ())
    )
    failures = (
        _item(
            f"Attempt {attempt.get('run', attempt['attempt'])} {_FAILURES[attempt['outcome']]}",
            attempt["reason"],
        )
        for attempt in brief.get("attempts", ())
        if attempt["outcome"] in _FAILURES
    )
    alerts = [
        _item("Escalated, still open", alert["title"]) for alert in brief.get("escalations", ())
    ]
    text = template.safe_substitute(
        id=task["short"],
        title=task["title"],
        task="".join(f"{part}\n\n" for part in (heading, *details) if part),
        acceptance=_section("Acceptance criteria", [str(fields.get("acceptance_criteria") or "")]),
        context=_section("Context", parents),
        prerequisites=_section("Prerequisites", map(_prerequisite, brief.get("prerequisites", ()))),
        attempts=_section("Earlier attempts", _latest(failures)),
        workspace=_section("Your folder", [workspace.strip()]),
        answers=_section(
            "Questions and answers", [*_latest(map(_dialogue, brief.get("questions", ()))), *alerts]
        ),
        comments=_section("Comments", _latest(comments)),
        finish=_section("How to finish", [_FINISH.format(id=task["short"])]),
    )
    return text.rstrip() + "\n"


def _section(title: str, items: Iterable[str]) -> str:
    body = "\n".join(items)
    return f"## {title}\n\n{body}\n\n" if body else ""


def _latest(items: Iterable[str]) -> list[str]:
    return list(items)[-ITEMS_MAX:]


def _item(label: str, text: object) -> str:
    """Format a Markdown list item, indented so that *text* cannot pass for another section."""
    body = str(text or "").strip()
    if len(body) > ITEM_CHARACTERS_MAX:
        body = body[:ITEM_CHARACTERS_MAX] + "…"
    return "\n    ".join((f"- {label}: {body}" if body else f"- {label}").splitlines())


def _prerequisite(other: Mapping[str, Any]) -> str:
    state = ", ".join(
        filter(None, [other["status"], other["branch"] and f"branch {other['branch']}"])
    )
    return _item(f'{other["short"]} "{other["title"]}" ({state})', other["result"])


def _dialogue(question: Mapping[str, Any]) -> str:
    answer = question["answer"]
    reply = _item(f"Answer by {answer['by']}", answer["text"]) if answer else "- Not answered"
    return f"{_item('Question', question['text'])}\n{reply}"
