"""The words of people's tables: what a column is, and what its cells say, in English and German."""

from __future__ import annotations

import re
from typing import Final

from mesh.worknode.fuzzy_match import as_choice

_COLUMNS: Final = {
    "id": "id key no nr nummer # number ticket issue_key issue_id task_id lfd._nr",
    "title": "title task name summary subject item todo to_do what task_name"
    " aufgabe titel bezeichnung betreff thema vorgang vorgangsname was",
    "description": "description details desc notes note comment comments"
    " beschreibung notiz notizen bemerkung bemerkungen kommentar anmerkung",
    "status": "status state progress_status stage zustand",
    "done": "done completed complete finished erledigt fertig abgeschlossen ✓ ✔",
    "priority": "priority prio importance urgency priorität wichtigkeit dringlichkeit",
    "due": "due due_date deadline due_by fällig fällig_am fälligkeit frist termin bis",
    "assignees": "assignee assignees assigned assigned_to owner who responsible person"
    " zuständig verantwortlich verantwortlicher bearbeiter wer zugewiesen zugewiesen_an",
    "labels": "labels label tag tags category categories"
    " schlagwort schlagwörter schlagworte kategorie kategorien",
    "depends_on": "depends_on dependencies blocked_by depends after predecessors"
    " abhängig_von abhängigkeiten vorgänger",
    "parent": "parent parent_id parent_task epic übergeordnet übergeordnete_aufgabe",
    "estimate": "estimate estimated estimated_time effort duration aufwand dauer schätzung",
    "created_at": "created created_at date_created created_on erstellt erstellt_am angelegt_am",
    "progress": "progress percent percent_complete % %_complete fortschritt",
}
_FIELDS: Final = {name: field for field, names in _COLUMNS.items() for name in names.split()}

#: German words for states and priorities, and the words for these that are known everywhere.
_GERMAN: Final = {
    word: meant
    for meant, words in {
        "pending": "offen neu geplant",
        "in progress": "in_arbeit in_bearbeitung begonnen läuft laufend",
        "completed": "erledigt fertig abgeschlossen",
        "cancelled": "abgebrochen storniert verworfen entfällt",
        "blocked": "blockiert wartet wartend zurückgestellt",
        "critical": "kritisch dringend sehr_hoch höchste",
        "high": "hoch wichtig",
        "medium": "mittel",
        "low": "niedrig gering",
        "lowest": "sehr_niedrig",
    }.items()
    for word in words.split()
}
YES: Final = frozenset(["x", "yes", "y", "true", "1", "done", "ja", "wahr", "✓", "✔", "☑", "✅"])


#: What a heading says in brackets of what is below it: `Estimate (h)`, `Status (open/done)`.
_REMARK: Final = re.compile(r"\s*[(\[]([^()\[\]]*)[)\]]\W*$")
_UNITS: Final = {
    word: unit
    for unit, words in {
        "m": "m min minutes minuten",
        "h": "h hr hrs hours std stunden",
        "d": "d days pt tage",
    }.items()
    for word in words.split()
}


def field_of(heading: str) -> str:
    """The field that a column is; empty if none has such a heading."""
    names = (heading, _REMARK.sub("", heading))
    found = (_FIELDS.get(as_choice(name.rstrip(" :*.?")), "") for name in names)
    return next(filter(None, found), "")


def unit_of(heading: str) -> str:
    """The unit of bare numbers below a heading, as spans of time have it; empty if none is said."""
    remark = _REMARK.search(heading)
    return _UNITS.get(as_choice(remark[1]), "") if remark else ""


def in_english(cell: str) -> str:
    """A state or a priority by the word that is understood everywhere, else as it stands."""
    return _GERMAN.get(as_choice(cell), cell)
