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
    from mesh.features.query.listing import WorknodeRef

#: The budget for the whole text.
TOKENS_MAX: Final = 1_500
_TITLE_CHARACTERS: Final = 80
_TEXT_CHARACTERS: Final = 160
_PIECE: Final = re.compile(r"[A-Za-z]+|[^\sA-Za-z]")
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


def text_of(data: Briefing, *, commands: str = COMMANDS) -> str:
    """Render a briefing, most useful sections first, omitting what exceeds the budget."""
    intro = f"The mesh {_quoted(data['mesh'])} is a task list shared by agents and people"
    lines = [f"{intro} across machines. You are {_plain(data['agent'])}."]
    if not data["running"]:
        lines.append("The node is not running: your writes will replicate after `mesh up`.")
    left = TOKENS_MAX - tokens("\n".join([*lines, commands]))
    for title, items in _sections(data):
        # The heading is printed only together with its first item.
        head = f"{title}:"
        for item in items:
            line = f"- {item}"
            size = tokens(f"{head} {line}")
            if size > left:
                break
            left -= size
            lines += [head, line] if head else [line]
            head = ""
    return "\n".join([*lines, commands]).rstrip()


def tokens(text: str) -> float:
    """Estimate the tokens in *text*. Calibrated against one tokenizer; rarely an underestimate."""
    return sum(
        (len(piece) + 5) // 6 if piece[0].isalpha() and piece.isascii() else _TOKENS[_size(piece)]
        for piece in _PIECE.findall(text)
    )


def _size(character: str) -> int:
    return len(character.encode(errors="replace"))


def _sections(data: Briefing) -> Iterator[tuple[str, Iterator[str]]]:
    yield "Claimed by you", map(_task, data["claims"])
    read = "Messages to you (`mesh inbox` marks them as read, `mesh tell WHOM TEXT` replies)"
    yield read, map(_message, data["messages"])
    yield "Violations of plans that you may change", map(_quoted, data["broken"])
    if not data["ready"]:
        yield "Ready tasks", iter(["nothing"])
    yield "Ready tasks, most urgent first", map(_task, data["ready"])
    yield "Decisions", map(_decision, data["decisions"])
    yield "Solved errors", (_error(one) for one in data["errors"] if one["fix"])
    yield "Unsolved errors", (_error(one) for one in data["errors"] if not one["fix"])
    yield "Waiting", (f"{_label(one)} {_plain(one['why'])}" for one in data["blocked"])
    yield "Recently finished", map(_ended, data["ended"])
    yield "Notes", (_quoted(one["body"] or one["title"]) for one in data["notes"])


def _plain(text: object, most: int = _TEXT_CHARACTERS) -> str:
    """Return *text* on one line, truncated, and without characters that could end a quotation."""
    line = " ".join(str(text).replace('"', "'").split())
    line = "".join(c for c in line if c.isprintable())
    return line if len(line) <= most else line[: most - 1] + "…"


def _quoted(text: object, most: int = _TEXT_CHARACTERS) -> str:
    return f'"{_plain(text, most)}"'


def _label(one: WorknodeRef) -> str:
    return f"{one['short']} {_quoted(one['title'], _TITLE_CHARACTERS)}"


def _task(one: PrimedTask) -> str:
    parts = [_label(one)]
    if one["progress"]:
        parts.append(f"{one['progress']} % done")
    if one["branch"]:
        parts.append(f"branch {_plain(one['branch'])}")
    if one["note"]:
        parts.append(f"last note {_quoted(one['note']['text'])}")
    if one["failed"]:
        parts.append(f"failed before: {_quoted(one['failed'])}")
    claim = one["claim"]
    if claim and not claim["won"] and claim["lease"] == "silent":
        parts.append(f"claimed by {_plain(claim['name'])}, who is unresponsive")
    return ", ".join(parts)


def _message(one: MessageView) -> str:
    return f"{_plain(one['from'])}: {_quoted(one['text'])}"


def _decision(one: RememberedView) -> str:
    why = f", because {_quoted(one['rationale'])}" if one["rationale"] else ""
    question = _quoted(one["question"] or one["title"])
    return f"{question} {_quoted(one['choice'] or one['status'])}{why}"


def _error(one: RememberedView) -> str:
    fix = f": {_quoted(one['fix'])}" if one["fix"] else ""
    return f"{_quoted(one['title'])}{fix}"


def _ended(one: FinishedTask) -> str:
    result = f": {_quoted(one['result'])}" if one["result"] else ""
    return f"{_label(one)} by {_plain(one['by'])}{result}"
