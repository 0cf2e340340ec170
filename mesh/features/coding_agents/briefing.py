"""
What `mesh prime` says, as a text for an agent that has just begun and will read this alone.

Facts and no orders: coding agents take orders from such a place for an attack. What members have
written stands in quotes, each on one line, so that nobody's title passes for a word of the mesh.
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

#: Of the whole text.
TOKENS_MAX: Final = 1_500
_TITLE_CHARACTERS: Final = 80
_TEXT_CHARACTERS: Final = 160
_PIECE: Final = re.compile(r"[A-Za-z]+|[^\sA-Za-z]")
#: Tokens of a character that is no letter of English, by its bytes in UTF-8.
_TOKENS: Final = (0.0, 1.0, 1.0, 1.5, 3.0)

#: The command for each everyday job. A test does ten jobs with nothing else.
COMMANDS: Final = """\
Commands (ID: an id or its first characters; all take --json and work offline):
- Find: `mesh ready --brief`, `mesh list --brief` (filters: --stage, --label, --type, --assignee, \
--parent, --mine), `mesh search WORDS --brief`, `mesh show ID`, `mesh why ID`, \
`mesh log --since 1d`, `mesh backlog`. Without --brief, lists can be very long
- Take: `mesh ready --claim` or `mesh claim ID`. Claims end with your session; \
`mesh claim ID --offline 8h` survives going offline
- Work: `mesh progress ID 40 --note "…"` (exit code 4: claim lost, stop), `mesh comment ID "…"`, \
`mesh ask ID "…"` asks a person
- End: `mesh done ID --result "…"`, `mesh fail ID --reason "…"`, `mesh release ID --note "…"`
- Create: `mesh create "Title" -d "…" -t bug -p 1 -l LABEL -a WHO --parent ID --after ID \
--discovered-from ID` (priority 0 is highest, 4 lowest); many at once: `mesh batch JSON`, an array \
of {title, after: [titles], subtasks}
- Change: `mesh update ID` with those options, --title or --append; `mesh dep add ID BLOCKER`, \
`mesh dep remove`, `mesh close ID --duplicate-of ID`, `mesh cancel ID`, `mesh reopen ID`, \
`mesh defer ID --until monday`
- Remember: `mesh decide "Question?" --choice "…" --why "…"`, `mesh remember "…"`, \
`mesh recall WORDS`, `mesh error find "MESSAGE"`, `mesh error add "MESSAGE" --fix "…"`"""


def text_of(data: Briefing, *, commands: str = COMMANDS) -> str:
    """The text of what `prime` answers, the most useful first; what has no room is left out."""
    whose = f"The mesh {_quoted(data['mesh'])} is one list of work for agents and people"
    lines = [f"{whose} on all its machines. You are {_plain(data['agent'])} there."]
    if not data["running"]:
        lines.append("The node is not running: what is written spreads after `mesh up`.")
    left = TOKENS_MAX - tokens("\n".join([*lines, commands]))
    for title, items in _sections(data):
        # An item without its title would say nothing.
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
    """About how many tokens a model reads in *text*; measured against one, seldom too few."""
    return sum(
        (len(piece) + 5) // 6 if piece[0].isalpha() and piece.isascii() else _TOKENS[_size(piece)]
        for piece in _PIECE.findall(text)
    )


def _size(character: str) -> int:
    return len(character.encode(errors="replace"))


def _sections(data: Briefing) -> Iterator[tuple[str, Iterator[str]]]:
    yield "You hold", map(_task, data["claims"])
    read = "Messages to you, which `mesh inbox` marks as read and `mesh tell WHOM TEXT` answers"
    yield read, map(_message, data["messages"])
    yield "Against the plan, which you may change", map(_quoted, data["broken"])
    if not data["ready"]:
        yield "Ready for anybody", iter(["nothing"])
    yield "Ready for anybody, best first", map(_task, data["ready"])
    yield "Decided", map(_decision, data["decisions"])
    yield "Errors solved before", (_error(one) for one in data["errors"] if one["fix"])
    yield "Errors not solved yet", (_error(one) for one in data["errors"] if not one["fix"])
    yield "Waiting", (f"{_called(one)} {_plain(one['why'])}" for one in data["blocked"])
    yield "Finished last", map(_ended, data["ended"])
    yield "Notes", (_quoted(one["body"] or one["title"]) for one in data["notes"])


def _plain(text: object, most: int = _TEXT_CHARACTERS) -> str:
    """On one line, without what could end a quotation, and not too long."""
    line = " ".join(str(text).replace('"', "'").split())
    line = "".join(c for c in line if c.isprintable())
    return line if len(line) <= most else line[: most - 1] + "…"


def _quoted(text: object, most: int = _TEXT_CHARACTERS) -> str:
    return f'"{_plain(text, most)}"'


def _called(one: WorknodeRef) -> str:
    return f"{one['short']} {_quoted(one['title'], _TITLE_CHARACTERS)}"


def _task(one: PrimedTask) -> str:
    parts = [_called(one)]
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
        parts.append(f"held by {_plain(claim['name'])}, who is silent")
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
    return f"{_called(one)} by {_plain(one['by'])}{result}"
