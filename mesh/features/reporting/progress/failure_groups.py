"""Failures grouped by their cause, whatever ids and numbers their messages quote."""

from __future__ import annotations

import re
from typing import Final, TypedDict

from capability.ids import WorknodeId
from mesh.core.excerpts import without_details
from mesh.replica.replica import Replica
from mesh.worknode.lookup.names import WorknodeRef, reference

_CAUSES_MAX: Final = 5
_REASON_CHARACTERS_MAX: Final = 200
_STATUS: Final = re.compile(r"\b[45]\d\d\b")


class Failures(TypedDict):
    """The failures with one cause; `reason` is that of `task`."""

    count: int
    reason: str
    task: WorknodeRef


class FailureGroups:
    """Counts failures by their cause."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._groups = dict[str, Failures]()

    def add(self, task: WorknodeId, text: str | None) -> None:
        reason = (text or "no reason was given").partition("\n")[0][:_REASON_CHARACTERS_MAX]
        if (cause := without_details(reason)) not in self._groups:
            example = reference(self._replica, task)
            self._groups[cause] = {"count": 0, "reason": reason, "task": example}
        self._groups[cause]["count"] += 1

    def largest(self) -> list[Failures]:
        groups = self._groups
        for cause in list(groups):
            # The 404 of "row 404 is empty" is no status code if row 7 is empty too.
            general = _STATUS.sub("", cause)
            if general != cause and general in groups:
                groups[general]["count"] += groups.pop(cause)["count"]
        return sorted(groups.values(), key=lambda group: -group["count"])[:_CAUSES_MAX]
