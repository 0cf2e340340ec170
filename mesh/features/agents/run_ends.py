"""
Why a run has given its task back without using an attempt.

A release carries no reason, so the reason is appended to a hidden log of the task, as
`CAUSE ATTEMPT DETAIL`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple, cast

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_WORK
from capability.permissions import WRITE
from mesh.core.writes import Append, Write
from mesh.features.agents.authority import permission_filter
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.runs.ends import ENDS, EndCause
from mesh.worknode.lifecycle.duplicates import RUN_ENDS
from mesh.worknode.lookup.reading import log

DETAIL_CHARACTERS_MAX: Final = 300


class RunEnd(NamedTuple):
    """Why one run has ended."""

    cause: EndCause
    detail: str

    @property
    def explanation(self) -> str:
        return ENDS[self.cause].explanation.format(detail=self.detail)


def end_writes(
    context: Context, task: WorknodeId, cause: str, attempt: int, detail: str = ""
) -> list[Write]:
    """
    Return the write that records why the run of *attempt* ends.

    That needs WRITE. A member that may only claim must still be able to release the task, so it
    records nothing.
    """
    text = f"{cause} {attempt} {detail[:DETAIL_CHARACTERS_MAX]}".rstrip()
    return (
        [Append(task, NS_WORK, RUN_ENDS, text)] if permission_filter(context, WRITE)(task) else []
    )


def recorded_ends(replica: Replica, task: WorknodeId) -> dict[tuple[NodeKey, int], RunEnd]:
    """Return the ends of a task's runs, by the node that has recorded each and the attempt."""
    return dict(_records(replica, task))


def _records(replica: Replica, task: WorknodeId) -> Iterator[tuple[tuple[NodeKey, int], RunEnd]]:
    for _, signer, value in log(replica, task, NS_WORK, RUN_ENDS):
        cause, _, rest = str(value).partition(" ")
        number, _, detail = rest.partition(" ")
        if cause in ENDS and number.isdecimal() and len(number) < 20:
            end = RunEnd(cast("EndCause", cause), detail[:DETAIL_CHARACTERS_MAX])
            yield (signer, int(number)), end
