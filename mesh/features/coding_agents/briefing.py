"""
The text of `mesh prime`, written for an agent that has no other context.

It states facts rather than giving orders, because coding agents treat orders from a hook as prompt
injection. Text written by members is quoted and kept on one line, so that a title cannot pass for
part of the briefing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from mesh.features.coding_agents.prime import Briefing, FinishedTask, PrimedTask
    from mesh.features.memory.handlers import RememberedView
    from mesh.features.memory.messages import MessageView
    from mesh.worknode.lookup.names import WorknodeRef

#: The budget for the whole text.
TOKENS_MAX: Final = 1_500
_TITLE_CHARACTERS: Final = 80
_TEXT_CHARACTERS: Final = 160
_WORD_OR_SYMBOL: Final = re.compile(r"[A-Za-z]+|[^\sA-Za-z]")
#: Estimated tokens for a character other than an ASCII letter, indexed by its size in UTF-8.
_TOKENS: Final = (0.0, 1.0, 1.0, 1.5, 3.0)

#: The command for each everyday job. A test does ten jobs with nothing else.
COMMANDS: Final = """\
Commands (ID: an id or its first characters; all take --json and work offline):
- Find: `mesh ready --brief`, `mesh list --brief` (filters: --stage open, --label, --type, \
--assignee, --parent, --due, --mine), `mesh search WORDS --brief`, `mesh show ID`, `mesh why ID`, \
`mesh log --since 1d`, `mesh backlog`. Without --brief, lists can be very long
- Take: `mesh ready --claim` or `mesh claim ID`. Claims end with your session; \
`mesh claim ID --offline 8h` survives going offline
- Work: `mesh progress ID 40 --note "…"` (exit code 4: claim lost, stop), `mesh comment ID "…"`, \
`mesh ask ID "…"` asks a person
- End: `mesh done ID --result "…"`, `mesh fail ID --reason "…"`, `mesh release ID --note "…"`
- Create: `mesh create "Title" -d "…" -t bug -p 1 -l LABEL -a WHO --parent ID --after ID \
--discovered-from ID` (priority 0 is highest, 4 lowest); many at once: `mesh batch JSON`, an array \
of {title, after: [titles], subtasks}
- Change: `mesh update ID` with those options (-a and -l add), --remove-assignee, \
--remove-label, --due, --title or --append; `mesh dep add ID BLOCKER`, \
`mesh dep remove`, `mesh close ID --duplicate-of ID`, `mesh cancel ID`, `mesh reopen ID`, \
`mesh defer ID --until monday`
- Remember: `mesh decide "Question?" --choice "…" --why "…"`, `mesh remember "…"`, \
`mesh recall WORDS`, `mesh error find "MESSAGE"`, `mesh error add "MESSAGE" --fix "…"`"""

#: Those that a sandbox allows.
CONFINED_COMMANDS: Final = """\
Commands that work in this sandbox (ID: an id or its first characters; all take --json):
- Read: `mesh show ID --work-log`, `mesh list --brief`, `mesh search WORDS --brief`, `mesh why ID`
- On your task: `mesh progress ID 40 --note "…"`, `mesh comment ID "…"`, `mesh create "Title"` \
adds a subtask that it waits for (with --discovered-from ID, a follow-up that it does not), \
`mesh ask ID "…"` asks a person
- Remember: `mesh decide "Question?" --choice "…" --why "…"`, `mesh remember "…"`, \
`mesh recall WORDS`, `mesh error find "MESSAGE"`, `mesh error add "MESSAGE" --fix "…"`
- End with your final message; the worker submits the work"""


def text_of(data: Briefing, *, commands: str | None = None) -> str:
    """
    Render the `mesh prime` text that introduces a coding agent to its tasks.

    The most useful sections come first, and lines that exceed the LLM token budget are omitted.
    """
    if commands is None:
        commands = CONFINED_COMMANDS if data.get("confined") else COMMANDS
    intro = f"The mesh {_quoted(data['mesh'])} is a task list shared by agents and people"
    lines = [f"{intro} across machines. You are {_one_line(data['agent'])}."]
    if not data["running"]:
        lines.append("The node is not running: your writes will replicate after `mesh up`.")
    remaining = TOKENS_MAX - tokens("\n".join([*lines, commands]))
    for title, items in _sections(data):
        # The heading is printed only together with its first item.
        head = f"{title}:"
        for item in items:
            line = f"- {item}"
            size = tokens(f"{head} {line}")
            if size > remaining:
                break
            remaining -= size
            lines += [head, line] if head else [line]
            head = ""
    return "\n".join([*lines, commands]).rstrip()


def tokens(text: str) -> float:
    """Estimate the LLM tokens in *text*; calibrated on one tokenizer, and rarely too low."""
    return sum(
        (len(word) + 5) // 6 if word[0].isalpha() and word.isascii() else _TOKENS[_size(word)]
        for word in _WORD_OR_SYMBOL.findall(text)
    )


def _size(character: str) -> int:
    return len(character.encode(errors="replace"))


def _sections(data: Briefing) -> Iterator[tuple[str, Iterator[str]]]:
    yield "Claimed by you", map(_task, data["claims"])
    read = "Messages to you (`mesh inbox` marks them as read, `mesh tell WHOM TEXT` replies)"
    yield "Messages to you" if data.get("confined") else read, map(_message, data["messages"])
    yield "Violations of plans that you may change", map(_quoted, data["broken"])
    if not data["ready"] and not data.get("confined"):
        yield "Ready tasks", iter(["nothing"])
    yield "Ready tasks, most urgent first", map(_task, data["ready"])
    yield "Decisions", map(_decision, data["decisions"])
    yield "Solved errors", (_error(item) for item in data["errors"] if item["fix"])
    yield "Unsolved errors", (_error(item) for item in data["errors"] if not item["fix"])
    yield "Waiting", (f"{_label(item)} {_one_line(item['why'])}" for item in data["blocked"])
    yield "Recently finished", map(_ended, data["ended"])
    yield "Notes", (_quoted(item["body"] or item["title"]) for item in data["notes"])


def _one_line(text: object, limit: int = _TEXT_CHARACTERS) -> str:
    """Return *text* on one line, truncated, and without characters that could end a quotation."""
    line = " ".join(str(text).replace('"', "'").split())
    line = "".join(c for c in line if c.isprintable())
    return line if len(line) <= limit else line[: limit - 1] + "…"


def _quoted(text: object, limit: int = _TEXT_CHARACTERS) -> str:
    return f'"{_one_line(text, limit)}"'


def _label(item: WorknodeRef) -> str:
    return f"{item['short']} {_quoted(item['title'], _TITLE_CHARACTERS)}"


def _task(task: PrimedTask) -> str:
    parts = [_label(task)]
    if task["progress"]:
        parts.append(f"{task['progress']} % done")
    if task["branch"]:
        parts.append(f"branch {_one_line(task['branch'])}")
    if task["note"]:
        parts.append(f"last note {_quoted(task['note']['text'])}")
    if task["failed"]:
        parts.append(f"failed before: {_quoted(task['failed'])}")
    claim = task["claim"]
    if claim and not claim["won"] and claim["lease"] == "silent":
        parts.append(f"claimed by {_one_line(claim['name'])}, who is unresponsive")
    return ", ".join(parts)


def _message(message: MessageView) -> str:
    return f"{_one_line(message['from'])}: {_quoted(message['text'])}"


def _decision(decision: RememberedView) -> str:
    why = f", because {_quoted(decision['rationale'])}" if decision["rationale"] else ""
    by = f" (by {_one_line(decision.get('made_by') or decision['by'], _TITLE_CHARACTERS)})"
    question = _quoted(decision["question"] or decision["title"])
    return f"{question} {_quoted(decision['choice'] or decision['status'])}{why}{by}"


def _error(error: RememberedView) -> str:
    fix = f": {_quoted(error['fix'])}" if error["fix"] else ""
    return f"{_quoted(error['title'])}{fix}"


def _ended(task: FinishedTask) -> str:
    result = f": {_quoted(task['result'])}" if task["result"] else ""
    return f"{_label(task)} by {_one_line(task['by'])}{result}"
