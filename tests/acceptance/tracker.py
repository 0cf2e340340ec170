"""
The expected result of an import, computed from the lines of the export alone.

For each id, the line with the greatest `updated_at` wins, and the last one on a tie. The first
parent determines the position in the tree, and other parents become links. Without a parent, `P.1`
is a child of `P`.
"""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any, Final

from attrs import frozen

_LINKS: Final = {
    "blocks": "depends_on",
    "discovered-from": "discovered_from",
    "related": "related",
}
_STATUSES: Final = {"open": "pending", "in_progress": "pending", "closed": "completed"}
_PLAIN: Final = {
    "description": "description",
    "notes": "notes",
    "priority": "priority",
    "issue_type": "type",
    "status": "source_status",
}
_TIMES: Final = ("created_at", "updated_at", "closed_at")


@frozen
class Expected:
    """One issue. It names others by source id; an empty parent means the import's folder."""

    parent: str
    status: str
    title: str
    fields: dict[str, Any]
    times: dict[str, datetime]
    links: dict[str, frozenset[str]]


def expected_of(lines: list[str]) -> dict[str, Expected]:
    latest: dict[str, dict[str, Any]] = {}
    for line in lines:
        issue = json.loads(line)
        known = latest.get(issue["id"])
        if known is None or _time(issue["updated_at"]) >= _time(known["updated_at"]):
            latest[issue["id"]] = issue
    return {source_id: _expected(issue, latest) for source_id, issue in latest.items()}


def _expected(issue: dict[str, Any], latest: dict[str, Any]) -> Expected:
    # The tracker omits zero values, and zero is its highest priority.
    issue = {"priority": 0, **issue}
    parents: list[str] = []
    links: dict[str, set[str]] = {}
    for dependency in issue.get("dependencies", ()):
        target, kind = dependency["depends_on_id"], dependency["type"]
        assert target in latest, "this data has no dangling link"
        if kind == "parent-child":
            parents.append(target)
        else:
            links.setdefault(_LINKS[kind], set()).add(target)
    if parents[1:]:
        links["also_child_of"] = set(parents[1:])
    above, dot, _ = issue["id"].rpartition(".")
    implied = above if dot and above in latest else ""
    return Expected(
        parent=parents[0] if parents else implied,
        status=_STATUSES[issue["status"]],
        title=" ".join(issue["title"].split()),
        fields={here: issue[there] for there, here in _PLAIN.items() if there in issue},
        times={name: _shown(_time(issue[name])) for name in _TIMES if name in issue},
        links={name: frozenset(targets) for name, targets in links.items()},
    )


def _time(text: str) -> datetime:
    return datetime.fromisoformat(text)


def _shown(time: datetime) -> datetime:
    """Truncate to milliseconds, as the mesh does."""
    return time.replace(microsecond=time.microsecond // 1000 * 1000)


def found_in(worknodes: list[dict[str, Any]], root: str) -> dict[str, Expected]:
    """Return the actual issues, from the output of `mesh list --json`."""
    source = {worknode["id"]: worknode["fields"]["source_id"] for worknode in worknodes}
    source[root] = ""
    names = (*_LINKS.values(), "also_child_of")
    found = {}
    for worknode in worknodes:
        fields = worknode["fields"]
        found[source[worknode["id"]]] = Expected(
            parent=source[worknode["parent"]],
            status=worknode["status"],
            title=worknode["title"],
            fields={name: fields[name] for name in _PLAIN.values() if name in fields},
            times={name: _time(fields[name]) for name in _TIMES if name in fields},
            links={
                name: frozenset(source[target] for target in fields[name])
                for name in names
                if name in fields
            },
        )
    return found
