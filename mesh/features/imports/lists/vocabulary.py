"""Column headings, statuses and priorities as spreadsheets, Jira and Linear spell them."""

from __future__ import annotations

import re
import unicodedata
from typing import Final

from mesh.features.imports.items import Item
from mesh.features.imports.statuses import HELD, status_of, understood_status
from mesh.worknode.syntax.fuzzy_match import as_choice

#: Headings in English and German, by the role of their column.
_HEADINGS: Final = {
    "id": "id key no nr nummer # number ticket issue_key issue_id task_id lfd._nr source_id"
    " work_item_key work_item_id vorgangsschlüssel vorgangs_id",
    "title": "title task name summary subject item todo to_do what task_name"
    " aufgabe titel bezeichnung betreff thema vorgang vorgangsname was zusammenfassung",
    "description": "description details desc notes note"
    " beschreibung notiz notizen bemerkung bemerkungen anmerkung",
    "comments": "comment comments kommentar",
    "type": "type issue_type work_type vorgangstyp",
    "status": "status state progress_status stage zustand",
    "status_category": "status_category statuskategorie",
    "close_reason": "resolution lösung close_reason",
    "acceptance_criteria": "acceptance_criteria akzeptanzkriterien",
    "done": "done completed complete finished completed_at erledigt fertig abgeschlossen ✓ ✔",
    "cancelled": "canceled cancelled",
    "closed_at": "resolved closed_at",
    "priority": "priority prio importance urgency priorität wichtigkeit dringlichkeit",
    "due": "due due_date deadline due_by fällig fällig_am fälligkeit fälligkeitsdatum frist"
    " termin bis",
    "not_before": "not_before defer_date defer_until deferred_until snoozed_until wiedervorlage",
    "assignees": "assignee assignees assigned assigned_to owner who responsible person"
    " zuständig verantwortlich verantwortlicher bearbeiter wer zugewiesen zugewiesen_an",
    "labels": "labels label tag tags category categories"
    " schlagwort schlagwörter schlagworte stichwörter kategorie kategorien",
    "depends_on": "depends_on dependencies blocked_by depends after predecessors"
    " dependency predecessor prerequisite prerequisites deps depends_on_id depends_on_ids"
    " dependency_ids"
    " inward_issue_link_(blocks) abhängig_von abhängigkeiten vorgänger",
    "blocks": "blocks blocking outward_issue_link_(blocks)",
    "related": "related related_to inward_issue_link_(relates) outward_issue_link_(relates)",
    "parent": "parent parent_id parent_key parent_task parent_issue epic epic_link"
    " custom_field_(epic_link) übergeordnet übergeordnete_aufgabe",
    "estimate": "estimate estimated estimated_time original_estimate effort duration"
    " aufwand dauer schätzung",
    "created_at": "created created_at date_created created_on erstellt erstellt_am angelegt_am",
    "updated_at": "updated updated_at last_modified aktualisiert",
    "progress": "progress percent percent_complete % %_complete fortschritt",
}
#: Further fields of a task that a person may set, whose heading is their own name.
_FIELDS: Final = "design external_ref skills region actual max_retries max_duration expires_after"
_ROLES: Final = {name: name for name in _FIELDS.split()} | {
    name: role for role, names in _HEADINGS.items() for name in names.split()
}

#: Priorities that `fuzzy_match` does not know, by one that it does.
_SYNONYMS: Final = {
    word: meaning
    for meaning, words in {
        "critical": "kritisch dringend sehr_hoch höchste",
        "high": "hoch wichtig",
        "medium": "mittel",
        "low": "niedrig gering",
        "lowest": "sehr_niedrig",
    }.items()
    for word in words.split()
}
YES: Final = frozenset(["x", "yes", "y", "true", "1", "done", "ja", "wahr", "✓", "✔", "☑", "✅"])
NO: Final = frozenset(["", "no", "n", "false", "0", "nein", "falsch", "☐"])

_CAMEL_HUMP: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")
#: A remark after a heading: `Estimate (h)`, `Status (open/done)`.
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


def role_of(heading: str) -> str:
    """Return the task field that a column heading denotes, such as `due`; empty if unknown."""
    if len(heading) > 200:
        return ""
    heading = unicodedata.normalize("NFKC", heading)
    names = (heading, _REMARK.sub("", heading), _CAMEL_HUMP.sub("_", heading))
    roles = (_ROLES.get(as_choice(name.rstrip(" :*.?")), "") for name in names)
    return next(filter(None, roles), "")


def unit_of(heading: str) -> str:
    """Return the time unit in a column heading such as `Estimate (h)`; empty if there is none."""
    remark = _REMARK.search(unicodedata.normalize("NFKC", heading))
    return _UNITS.get(as_choice(remark[1]), "") if remark else ""


def standard_word(text: str) -> str:
    """
    Translate a German priority to its standard English word.

    A word without a known translation is returned as it is.
    """
    text = unicodedata.normalize("NFKC", text).rstrip(".")
    return _SYNONYMS.get(as_choice(text), text)


def set_status(item: Item, text: str) -> None:
    """
    Set an imported item's status from *text*, its status in the tool that it came from.

    Unless *text* is a plain word for a status, it also becomes a label.
    """
    if not text:
        return
    item.fields |= {"source_status": text, "status": understood_status(text) or HELD}
    if status_of(text) is None:
        item.label(text)


def is_held(item: Item) -> bool:
    """Whether *item* is blocked only because its status in the source is not understood."""
    is_blocked = item.fields.get("status") == HELD
    return is_blocked and understood_status(item.fields.get("source_status") or "") is None
