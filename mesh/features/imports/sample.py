"""
A generated beads export for the demo and the tests.

Like real exports, it has nested epics, children before their parents, old versions of issues, a
second parent, comments, labels, and a link to a missing issue.
"""

from __future__ import annotations

import json
import random
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from crdt.classes import define, field

_START: Final = datetime(2025, 11, 3, 8, 0, tzinfo=UTC)
_EPICS: Final = ("Join", "Storage", "Gossip", "Command line", "Simulator", "Documentation")
_VERBS: Final = ("Add", "Fix", "Measure", "Document", "Simplify", "Test", "Optimize", "Review")
_THINGS: Final = (
    "the handshake",
    "the write path",
    "error messages",
    "the search index",
    "retries",
    "snapshots",
    "the tree view",
    "timeouts",
    "progress bars",
    "the log",
)
_TYPES: Final = ("task", "task", "task", "bug", "feature", "chore")
_STATUSES: Final = ("open", "open", "in_progress", "closed", "closed")
_LABELS: Final = ("backend", "cli", "docs", "perf", "security")
_PEOPLE: Final = ("ana", "ben", "chloe", "dev")


@define
class _Sample:
    rng: random.Random
    records: list[dict[str, Any]] = field(factory=list)

    def time(self, hours: int) -> str:
        return (_START + timedelta(hours=hours)).isoformat()

    def issue(self, source_id: str, title: str, type_: str, hours: int) -> dict[str, Any]:
        status = self.rng.choice(_STATUSES)
        updated = hours + self.rng.randrange(1, 200)
        record: dict[str, Any] = {
            "id": source_id,
            "title": title,
            "description": f"{title} before the next release.",
            "status": status,
            "priority": self.rng.randrange(5),
            "issue_type": type_,
            "created_at": self.time(hours),
            "updated_at": self.time(updated),
        }
        if status == "closed":
            record["closed_at"] = self.time(updated)
        if self.rng.random() < 0.5:
            record["labels"] = sorted(self.rng.sample(_LABELS, self.rng.randrange(1, 3)))
        if self.rng.random() < 0.3:
            record["comments"] = [
                {
                    "id": 1,
                    "issue_id": source_id,
                    "author": self.rng.choice(_PEOPLE),
                    "text": "Looks right to me.",
                    "created_at": self.time(updated),
                }
            ]
        self.records.append(record)
        return record

    def link(self, record: dict[str, Any], target: str, type_: str) -> None:
        row = {"issue_id": record["id"], "depends_on_id": target, "type": type_}
        row |= {"created_at": record["created_at"], "created_by": self.rng.choice(_PEOPLE)}
        record.setdefault("dependencies", []).append(row)

    def epics(self) -> list[str]:
        names = [f"wm-e{index}" for index in range(len(_EPICS))]
        for index, (name, title) in enumerate(zip(names, _EPICS, strict=True)):
            record = self.issue(name, f"{title} improvements", "epic", index)
            if index >= 4:
                self.link(record, names[index - 4], "parent-child")
        return names

    def tasks(self, epics: list[str], count: int) -> None:
        names = [f"wm-{index:03}" for index in range(count)]
        for index, name in enumerate(names):
            title = f"{self.rng.choice(_VERBS)} {self.rng.choice(_THINGS)}"
            record = self.issue(name, title, self.rng.choice(_TYPES), 10 + index)
            if self.rng.random() < 0.8:
                self.link(record, self.rng.choice(epics), "parent-child")
            if index and self.rng.random() < 0.4:
                kind = self.rng.choice(("blocks", "blocks", "discovered-from", "related"))
                self.link(record, names[self.rng.randrange(index)], kind)
        # A second parent, and a link to a missing issue.
        self.link(self.records[-1], epics[0], "parent-child")
        self.link(self.records[-1], epics[1], "parent-child")
        self.link(self.records[-2], "wm-gone", "blocks")

    def old_versions(self, count: int) -> list[dict[str, Any]]:
        """Return outdated copies of *count* random sample issues, which an import must ignore."""
        chosen = self.rng.sample(self.records, count)
        return [
            {**record, "status": "open", "updated_at": record["created_at"], "title": "(draft)"}
            for record in chosen
        ]


def sample_tracker(*, seed: int = 7, issues: int = 60) -> bytes:
    """
    Generate a sample export of the beads issue tracker, as JSON lines.

    Args:
        seed: The same seed gives the same bytes.
        issues: The number of issues, at least 10. Outdated copies of some add a few more lines.
    """
    assert issues >= 10, issues
    # Seeded, so that the demo is reproducible.
    sample = _Sample(random.Random(seed))  # noqa: S311
    sample.tasks(sample.epics(), issues - len(_EPICS))
    lines = sample.records + sample.old_versions(max(1, issues // 12))
    sample.rng.shuffle(lines)
    return b"".join(json.dumps(line).encode() + b"\n" for line in lines)
