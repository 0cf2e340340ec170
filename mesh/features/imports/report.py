"""The report of an import."""

from __future__ import annotations

from typing import Final, NotRequired, TypedDict

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.imports.records import Remark, RemarkView
from mesh.worknode.syntax.text import id_text

#: Entries in each list of a report; further ones are only counted.
REMARKS_MAX: Final = 1_000


class ImportResult(TypedDict):
    """An import's report as JSON; the `*_not_shown` keys count entries omitted from long lists."""

    created: int
    updated: int
    unchanged: int
    superseded: int
    root: str
    skipped: list[RemarkView]
    warnings: list[RemarkView]
    absent: list[str]
    skipped_not_shown: NotRequired[int]
    warnings_not_shown: NotRequired[int]
    absent_not_shown: NotRequired[int]


@define
class Report:
    """The outcome of an import: counts, skipped lines and warnings, complete once it has ended."""

    root: WorknodeId
    skipped: list[Remark]
    warnings: list[Remark] = field(factory=list)
    created: int = 0
    updated: int = 0
    unchanged: int = 0
    #: Lines that a later line of the same id replaces.
    superseded: int = 0
    #: Ids of issues from earlier imports that this file does not have.
    absent: list[str] = field(factory=list)

    def to_json(self) -> ImportResult:
        """Return the import report as JSON, with each list truncated to `REMARKS_MAX` entries."""
        result: ImportResult = {
            "created": self.created,
            "updated": self.updated,
            "unchanged": self.unchanged,
            "superseded": self.superseded,
            "root": id_text(self.root),
            "skipped": [remark.to_json() for remark in self.skipped[:REMARKS_MAX]],
            "warnings": [remark.to_json() for remark in self.warnings[:REMARKS_MAX]],
            "absent": self.absent[:REMARKS_MAX],
        }
        if len(self.skipped) > REMARKS_MAX:
            result["skipped_not_shown"] = len(self.skipped) - REMARKS_MAX
        if len(self.warnings) > REMARKS_MAX:
            result["warnings_not_shown"] = len(self.warnings) - REMARKS_MAX
        if len(self.absent) > REMARKS_MAX:
            result["absent_not_shown"] = len(self.absent) - REMARKS_MAX
        return result
