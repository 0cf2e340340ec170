"""
Fuzzy matching: which choice, priority or name a text means, and which is the nearest.

Case, spaces and dashes never matter. A word that matches several choices of a field matches none.
"""

from __future__ import annotations

import difflib
import re
import unicodedata
from collections.abc import Iterable, Sequence
from typing import Final

#: Synonyms for statuses, from other trackers and everyday speech.
_SYNONYMS: Final = (
    frozenset({"pending", "open", "to_do", "todo", "new", "not_started", "unstarted"}),
    frozenset({"in_progress", "inprogress", "doing", "started", "wip", "working", "active"}),
    frozenset(
        {"completed", "complete", "done", "closed", "finished", "fixed", "resolved", "solved"}
    ),
    frozenset(
        {"cancelled", "canceled", "cancel", "deleted", "tombstone", "dropped", "abandoned"}
        | {"wont_fix", "wontfix", "wont_do", "obsolete"}
    ),
    frozenset({"blocked", "stuck", "on_hold", "waiting", "paused"}),
    frozenset({"failed", "failure", "error"}),
)
#: The statuses by which other trackers put off a task together with its subtasks.
_DEFERRED: Final = frozenset(
    {"deferred", "on_hold", "paused", "postponed", "parked", "shelved", "snoozed", "icebox"}
    | {"later", "someday", "someday_maybe", "zurückgestellt", "verschoben", "pausiert", "später"}
)
#: The words for each priority, from 0 on. `P1` and `1` are understood, too.
_PRIORITIES: Final = (
    frozenset({"critical", "urgent", "highest", "blocker"}),
    frozenset({"high", "important", "major"}),
    frozenset({"medium", "normal", "moderate", "default"}),
    frozenset({"low", "minor"}),
    frozenset({"backlog", "lowest", "trivial", "someday"}),
)
_LEVEL: Final = re.compile(r"(?:p(?:riority)?[ _-]?)?([0-9]{1,3})(?:\.0*)?")
#: Other trackers' field names, mapped to ours.
FIELD_ALIASES: Final = {
    "assigned": "assignees",
    "assigned_to": "assignees",
    "assignee": "assignees",
    "blocked_by": "depends_on",
    "comment": "comments",
    "deadline": "due",
    "desc": "description",
    "due_by": "due",
    "due_date": "due",
    "duedate": "due",
    "label": "labels",
    "owner": "assignees",
    "prio": "priority",
    "state": "status",
    "summary": "title",
    "tag": "labels",
    "tags": "labels",
}
#: The similarity from which a name is taken for a typo of another. A guess: `prioriy` and
#: `priority` have 0.93, `size` and `title` 0.44.
_TYPO_SIMILARITY: Final = 0.75
#: From this similarity to a name of this length, a name is hardly a word of its own. Guesses:
#: `max_retires` and `max_retries` have 0.91, but so have `block` and the shorter `blocks`.
_MISSPELLING_SIMILARITY: Final = 0.9
_MISSPELLING_CHARACTERS_MIN: Final = 8


def as_choice(text: str) -> str:
    """Normalize an enum value for comparison: `In Progress` becomes `in_progress`."""
    return "_".join(text.lower().replace("-", " ").replace("_", " ").split())


def choice_of(text: str, choices: Iterable[str]) -> str | None:
    """Return the choice that *text* spells or is a synonym of; None unless exactly one fits."""
    word = as_choice(text)
    known = {as_choice(choice): choice for choice in choices}
    if word in known:
        return known[word]
    synonyms = next((words for words in _SYNONYMS if word in words), frozenset())
    matches = [known[other] for other in known if other in synonyms]
    return matches[0] if len(matches) == 1 else None


def is_deferred(status: str) -> bool:
    """Whether another tracker's *status* means that the work is put off. Symbols are ignored."""
    return as_choice("".join(c if c.isalnum() else " " for c in composed(status))) in _DEFERRED


def priority_of(text: str) -> int | None:
    """
    Parse a priority such as `high`, `P1` or `1` into its number; None if it is not one.

    The range is not checked.
    """
    level = _LEVEL.fullmatch(text.strip().lower())
    if level is not None:
        return int(level[1])
    word = as_choice(text).removesuffix("_priority")
    return next((at for at, words in enumerate(_PRIORITIES) if word in words), None)


def nearest(name: str, known: Sequence[str]) -> str | None:
    """Return the known name that *name* most likely means; None if none is similar."""
    word = as_choice(name)
    by_word = {as_choice(candidate): candidate for candidate in known}
    canonical = FIELD_ALIASES.get(word, word)
    if canonical in by_word:
        return by_word[canonical]
    matches = difflib.get_close_matches(word, by_word, n=1, cutoff=_TYPO_SIMILARITY)
    return by_word[matches[0]] if matches else None


def is_misspelling(name: str, known: str) -> bool:
    """Whether *name* can only be meant as *known*. A synonym may be a user's own field."""
    similarity = difflib.SequenceMatcher(None, as_choice(name), known).ratio()
    return len(known) >= _MISSPELLING_CHARACTERS_MIN and similarity >= _MISSPELLING_SIMILARITY


def composed(text: str) -> str:
    """Normalize *text* to Unicode NFC, because an accented letter has several encodings."""
    return text if text.isascii() else unicodedata.normalize("NFC", text)


#: Combining diacritical marks. Other scripts use other marks, which change the letter.
_ACCENTS: Final = re.compile("[\u0300-\u036f]")


def searchable(text: str) -> str:
    """Normalize a text for comparison, ignoring case and the encoding of accents."""
    return text.lower() if text.isascii() else composed(composed(text).casefold())


def unaccented(text: str) -> str:
    """Normalize text for search: fold case, and strip Latin, Greek and Cyrillic accents."""
    if text.isascii():
        return text.lower()
    return composed(_ACCENTS.sub("", unicodedata.normalize("NFD", searchable(text))))


def alternatives(name: str, known: Sequence[str]) -> str:
    """Return an error hint for an unknown name: the most similar known name, then all of them."""
    suggestion = nearest(name, known)
    if suggestion is None:
        # `finnished` resembles a synonym of one of them.
        synonym = nearest(name, sorted(frozenset().union(*_SYNONYMS)))
        suggestion = synonym and choice_of(synonym, known)
    return (
        ("" if suggestion is None else f"did you mean {suggestion}? ")
        + "there are "
        + ", ".join(known)
    )
