"""
The prompt of a resumed session: what differs from the prompt that it was last given.

Prompts are compared as text, section by section, so this serves every role and template.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from typing import Final

_OPENING: Final = """\
This conversation continues in a new attempt. Others may have changed the files, and those that \
git ignores may be gone, so look before you rely on them. """
_WHOLE: Final = """\
What follows replaces your earlier instructions, and its work log tells what has happened since.

"""
_CHANGES: Final = """\
Your instructions still apply, also on how to finish; `mesh show {task}` repeats the task. \
Any section below replaces the one of its name, unless it is marked as an update.

"""
#: Sections whose entries stay true when a later prompt shortens or drops them.
_LOGS: Final = ("Work log", "Earlier attempts", "Questions and answers", "Comments")
#: Sections whose entries can be read alone.
_LISTS: Final = ("Context", "Decisions and known fixes", "Prerequisites", "Your folder")


def resuming(prompt: str, known: str | None, task: str) -> str:
    """Return what brings a session up to *prompt*. *known* is its last one, if it surely has it."""
    if known is None:
        return _OPENING + _WHOLE + prompt
    changes = "\n\n".join(_changes(_sections(known), _sections(prompt)))
    return f"{_OPENING}{_CHANGES.format(task=task)}{changes or 'Nothing is new. Go on.'}\n"


def _sections(prompt: str) -> dict[str, str]:
    """Return each section by its title, which is empty for the text before the first."""
    found: dict[str, str] = {}
    for text in re.split(r"(?m)^(?=## )", prompt):
        title = text.partition("\n")[0][3:] if text.startswith("## ") else ""
        found[title] = f"{found.get(title, '')}\n\n{text}".strip()
    return found


def _changes(old: dict[str, str], new: dict[str, str]) -> Iterator[str]:
    for title, text in new.items():
        if text == old.get(title):
            continue
        before = _entries(old.get(title, ""))
        now = _entries(text)
        if not before or not (title in _LOGS or (title in _LISTS and _is_update(before, now))):
            yield text
            continue
        unmatched = Counter(before)
        added = []
        for entry in now:
            unmatched[entry] -= 1
            if unmatched[entry] < 0:
                added.append(entry)
        if added:
            yield "\n".join((f"## {title} (update)\n", *added))
    yield from (f"## {title}\n\n(removed)" for title in old if title not in new)


def _entries(section: str) -> list[str]:
    return re.split(r"\n+(?=\S)", section)[1:]


def _is_update(before: list[str], now: list[str]) -> bool:
    """Whether each entry is still there, or has a successor that its label alone identifies."""
    old, new = (Counter(entry.partition(": ")[0] for entry in it) for it in (before, now))
    labels = (entry.partition(": ")[0] for entry in before if entry not in now)
    return all(old[label] == new[label] == 1 for label in labels)
