"""
The prompt of an attempt, made from a template, the task and its brief.

Each placeholder is a whole Markdown section, or empty if there is nothing to say. Text from the
mesh is substituted once, so a `$` in a task stays a `$`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from string import Template
from typing import Any, Final

from mesh.core.errors import UsageError

#: A repository's own template, relative to its top folder.
TEMPLATE_PATH: Final = Path(".mesh/prompt.md")
#: The latest attempts, questions and comments that a prompt includes, and the length of each.
ITEMS_MAX: Final = 10
ITEM_CHARACTERS_MAX: Final = 4_000

_FAILURES: Final = {
    "failed": "failed",
    "rejected": "was rejected in review or landing",
    "returned": "was returned",
}

DEFAULT_TEMPLATE: Final = """\
You are working unattended on one task of a shared backlog, in the current folder.

$task$acceptance$context$memory$files$prerequisites$attempts$workspace$answers$comments$finish"""

_FINISH: Final = """\
Do only this task, and run the checks that apply. In a git repository, commit your work on the \
current branch. Do not push, and do not use `git stash`, which all worktrees share. No one is \
watching this session, so do not wait for replies.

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
    template: Template,
    task: Mapping[str, Any],
    brief: Mapping[str, Any],
    workspace: str = "",
    **more: str,
) -> str:
    """
    Fill in the prompt template for a coding agent that is to work on *task*.

    *brief* has the task's parents, dependencies, earlier attempts and questions; *workspace* has
    notes on the state of its working directory. *more* adds or replaces placeholders.
    """
    fields = task["fields"]
    heading = f"# Task {task['short']}: {task['title']}"
    details = (fields.get(name) for name in ("description", "design", "notes"))
    comments = (
        item(f"{comment.get('author')} wrote", comment.get("text"))
        for comment in fields.get("comments", ())
        if isinstance(comment, dict) and comment.get("type") not in ("question", "answer")
    )
    parents = (
        item(f'Part of the {parent["kind"]} "{parent["title"]}"', parent["description"])
        for parent in brief.get("parents", ())
    )
    failures = (
        item(
            f"Attempt {attempt.get('run', attempt['attempt'])} {_FAILURES[attempt['outcome']]}",
            attempt["reason"],
        )
        for attempt in brief.get("attempts", ())
        if attempt["outcome"] in _FAILURES
    )
    alerts = [
        item("Escalated, still open", alert["title"]) for alert in brief.get("escalations", ())
    ]
    text = template.safe_substitute(
        id=task["short"],
        title=task["title"],
        task="".join(f"{part}\n\n" for part in (heading, *details) if part),
        acceptance=section("Acceptance criteria", [str(fields.get("acceptance_criteria") or "")]),
        context=section("Context", parents),
        prerequisites=section("Prerequisites", map(_prerequisite, brief.get("prerequisites", ()))),
        attempts=section("Earlier attempts", _latest(failures)),
        workspace=section("Your folder", [workspace.strip()]),
        answers=section(
            "Questions and answers", [*_latest(map(_dialogue, brief.get("questions", ()))), *alerts]
        ),
        comments=section("Comments", _latest(comments)),
        memory=section("Decisions and known fixes", _memory(brief)),
        files=section("Files", (item("Rule", rule) for rule in brief.get("file_rules", ()))),
        **{"finish": section("How to finish", [_FINISH.format(id=task["short"])]), **more},
    )
    return text.rstrip() + "\n"


def section(title: str, items: Iterable[str]) -> str:
    body = "\n".join(items)
    return f"## {title}\n\n{body}\n\n" if body else ""


def fenced(text: str, language: str = "") -> str:
    """Format a code block that nothing in *text* can close."""
    fence = "`" * (max(map(len, re.findall("``+", text)), default=2) + 1)
    return f"{fence}{language}\n{text}\n{fence}"


def _memory(brief: Mapping[str, Any]) -> Iterator[str]:
    for decision in brief.get("decisions", ()):
        reason = f" (because: {decision['rationale']})" if decision["rationale"] else ""
        yield item(f'Decided on "{decision["title"]}"', f"{decision['choice'] or ''}{reason}")
    for error in brief.get("fixes", ()):
        yield item(f'Known fix for "{error["title"]}"', error["fix"])


def _latest(items: Iterable[str]) -> list[str]:
    return list(items)[-ITEMS_MAX:]


def item(label: str, text: object) -> str:
    """Format a Markdown list item, indented so that *text* cannot pass for another section."""
    body = str(text or "").strip()
    if len(body) > ITEM_CHARACTERS_MAX:
        body = body[:ITEM_CHARACTERS_MAX] + "…"
    return "\n    ".join((f"- {label}: {body}" if body else f"- {label}").splitlines())


def _prerequisite(other: Mapping[str, Any]) -> str:
    state = ", ".join(
        filter(None, [other["status"], other["branch"] and f"branch {other['branch']}"])
    )
    return item(f'{other["short"]} "{other["title"]}" ({state})', other["result"])


def _dialogue(question: Mapping[str, Any]) -> str:
    answer = question["answer"]
    reply = item(f"Answer by {answer['by']}", answer["text"]) if answer else "- Not answered"
    return f"{item('Question', question['text'])}\n{reply}"
