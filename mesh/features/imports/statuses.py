"""
Other tools' statuses, and what each means here.

A status that is not understood may mean that the work is finished or must wait. So such a task is
held: it arrives as `blocked`, and the import says so.
"""

from __future__ import annotations

import re
import unicodedata
from typing import Final

from mesh.worknode.items.kinds import TASK_STATUSES
from mesh.worknode.syntax.fuzzy_match import as_choice, choice_of, is_deferred

HELD: Final = "blocked"
CLOSED: Final = frozenset({"completed", "cancelled"})
#: A claim in another tracker is not a claim here.
_UNCLAIMED: Final = frozenset({"claimed", "in_progress", "ready"})


def _by_word(words_by_status: dict[str, str]) -> dict[str, str]:
    return {word: status for status, words in words_by_status.items() for word in words.split()}


#: Statuses that `fuzzy_match` does not know.
_SYNONYMS: Final = _by_word(
    {
        "pending": "offen neu geplant zu_erledigen in_arbeit in_bearbeitung begonnen läuft laufend",
        "completed": "merged erledigt fertig abgeschlossen",
        "cancelled": "duplicate declined rejected not_planned cannot_reproduce invalid"
        " abgebrochen storniert verworfen entfällt",
        "blocked": "blockiert wartet wartend",
    }
)
#: Stages of a workflow. They say more than their status, so a task keeps them as a label.
_STAGES: Final = _by_word(
    {
        "pending": "backlog product_backlog planned queued next up_next next_up today reopened"
        " assigned todos to_dos to_be_done not_done incomplete ongoing work_in_progress"
        " in_development selected_for_development ready_for_dev ready_for_development"
        " ready_to_start ☐",
        "completed": "shipped released deployed delivered ✓ ✔ ☑ ✅",
    }
)
#: Words that only say when or what, as in `Done this week` and `Completed tasks`.
_QUALIFIER: Final = re.compile(
    r"\b([qvw]?\d+|sprint|iteration|phase|week|month|this|last|current|tasks|cards|items)\b"
)
_SEPARATOR: Final = re.compile(r"\s-\s|[–—:(\[|/,]")


def status_of(text: str) -> str | None:
    """
    Map another tool's word for a status to a task's status; None if it is no such word.

    Emoji and punctuation are ignored. A task in progress becomes pending, as no agent has claimed
    it here.
    """
    if is_deferred(text):
        return "blocked"
    word = as_choice(re.sub(r"[^\w\s-]", "", unicodedata.normalize("NFKC", text)))
    status = _SYNONYMS.get(word) or choice_of(word, TASK_STATUSES)
    return "pending" if status in _UNCLAIMED else status


def understood_status(name: str) -> str | None:
    """
    Like `status_of`, but also read a name such as `Done - Sprint 1` or `Blocked by legal`.

    A known word alone is not enough: `Almost done` and `Ready for review` give None.
    """
    if not name.strip(" -–—"):
        return "pending"
    if status := status_of(name) or _STAGES.get(name.strip(" \ufe0f")):
        return status
    parts = (_QUALIFIER.sub("", part) for part in _SEPARATOR.split(name.casefold()))
    phrases = (as_choice(re.sub(r"[^\w\s-]", "", part)) for part in parts)
    statuses = [_of_phrase(phrase) for phrase in phrases if phrase]
    if len(set(statuses)) == 1:
        return statuses[0]
    known = set(statuses) - {None}
    if known == CLOSED:
        return "cancelled"
    # A remark may say why open work must not start, but it does not reopen any.
    if len(known) == 1 and statuses[0] != "pending":
        return statuses[0]
    return None


def _of_phrase(phrase: str) -> str | None:
    if status_of(phrase.partition("_")[0]) == "blocked":
        return "blocked"
    return status_of(phrase) or _STAGES.get(phrase)
