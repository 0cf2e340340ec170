"""
Hidden fields that only accompany another write of their entry, to decide its races.

Events and `mesh history` leave them out, so that programs and triggers see each change once.
"""

from __future__ import annotations

from typing import Final

#: Of `mesh.worknode.decisions.stops`.
STOPS: Final = "_stops"
STOP_MARKS: Final = "_stop_marks"
#: Of `mesh.worknode.swarms.cancelled_swarms`.
KEPT_CAPACITY: Final = "_kept_capacity"
#: Of `mesh.features.reporting.finished.responses`.
RESPONSES: Final = "_responses"
#: Of `mesh.worknode.decisions.withdrawals`.
ARCHIVED_UNFINISHED: Final = "_archived_unfinished"
CANCELLED_UNFINISHED: Final = "_cancelled_unfinished"
#: Of `mesh.worknode.backlog.merged_tasks`.
DUPLICATE_OF: Final = "_duplicate_of"
#: Of `mesh.features.agents.questions`.
APPROVALS: Final = "_confirmed"
#: Of `mesh.worknode.resumption.suspension`.
SUSPENSION: Final = "_suspension"
#: Of `mesh.features.agents.worker_versions`.
WORKER_VERSIONS: Final = "_worker_versions"
#: Of `mesh.worknode.items.descent`.
DESCENT: Final = "_descent"
DESCENDANTS: Final = "_descendants"

BOOKKEEPING: Final = frozenset(
    {
        *(STOPS, STOP_MARKS, KEPT_CAPACITY, RESPONSES, WORKER_VERSIONS, DESCENT, DESCENDANTS),
        *(ARCHIVED_UNFINISHED, CANCELLED_UNFINISHED, APPROVALS, SUSPENSION, DUPLICATE_OF),
    }
)
