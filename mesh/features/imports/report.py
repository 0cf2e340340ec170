"""What an import tells of itself, in the form of the command line."""

from __future__ import annotations

from typing import Any, Final

from crdt.classes import define, field
from mesh.features.imports.records import Remark
from mesh.worknode.text import id_text

#: Remarks that a report holds; the rest is counted.
REMARKS_MAX: Final = 1_000


@define
class Report:
    """What an import did. It is complete when the last batch was taken."""

    root: bytes
    skipped: list[Remark]
    warnings: list[Remark] = field(factory=list)
    created: int = 0
    updated: int = 0
    unchanged: int = 0
    #: Lines that a later line of the same id replaces.
    superseded: int = 0
    #: Ids of issues that earlier imports brought in and this file does not have.
    absent: list[str] = field(factory=list)

    def to_json(self) -> dict[str, Any]:
        """The keys that the command line documents, and more."""
        found: dict[str, Any] = {
            "created": self.created,
            "updated": self.updated,
            "unchanged": self.unchanged,
            "superseded": self.superseded,
            "root": id_text(self.root),
        }
        for name, remarks in (("skipped", self.skipped), ("warnings", self.warnings)):
            found[name] = [remark.to_json() for remark in remarks[:REMARKS_MAX]]
            if len(remarks) > REMARKS_MAX:
                found[f"{name}_not_shown"] = len(remarks) - REMARKS_MAX
        found["absent"] = self.absent[:REMARKS_MAX]
        if len(self.absent) > REMARKS_MAX:
            found["absent_not_shown"] = len(self.absent) - REMARKS_MAX
        return found
