"""
Runs that outlive their claims.

A cancellation, an archiving or a timeout ends a claim at once, but a handler's thread may go on.
Such a run counts as going on for `UNHEARD_MS`. Its node ends that early, or renews it in a register
for `RENEWED_MS` at a time. So a node that is dead or distant delays nothing for long.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_PLAIN
from crdt.hlc import milliseconds
from mesh.core.writes import SetRegister, Write
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import CANCELLED, FAILED, HOLDS, TaskState, is_status_change

#: Longer than an interrupted handler gets to clean up.
UNHEARD_MS: Final = 12_000
RENEWED_MS: Final = 60_000
#: Before an attempt's number: until when its run counts as going on; 0 once it has ended.
_RUNS_UNTIL: Final = "_runs_until:"


class Outliving(NamedTuple):
    """A run that may have outlived its claim, and whether its node has said so."""

    attempt: int
    until_ms: int
    is_confirmed: bool


def outliving_runs(record: Worknode, state: TaskState) -> tuple[Outliving, ...]:
    """Return the runs that may have outlived their claims. Their times may have passed."""
    found = []
    for claim in state.claims.values():
        outcome = state.outcomes[claim.at]
        # An archiving leaves the claim as it is.
        if outcome not in {CANCELLED, FAILED, HOLDS}:
            continue
        cell = record.register(NS_PLAIN, f"{_RUNS_UNTIL}{claim.attempt}")
        if cell is not None and type(cell.value) is int:
            until_ms = min(cell.value, milliseconds(cell.hlc) + RENEWED_MS)
            found.append(Outliving(claim.attempt, until_ms, is_confirmed=True))
        elif outcome == CANCELLED and claim.at not in state.late:
            ends = (it for it in record.steps if is_status_change(it) and it.value == CANCELLED)
            ended_hlc = min((it.hlc for it in ends if it.hlc >= claim.hlc), default=claim.hlc)
            until_ms = milliseconds(ended_hlc) + UNHEARD_MS
            found.append(Outliving(claim.attempt, until_ms, is_confirmed=False))
    return tuple(found)


def archived_ms(store: Store, item: WorknodeId) -> int | None:
    """Return when an item or its ancestor was moved to the archive; None if it is not there."""
    top = next((it for it in (item, *store.ancestors(item)) if store.parent(it) == TRASH), None)
    if top is None:
        return None
    return milliseconds(max((it.key[0] for it in store.worknodes[top].moves.values()), default=0))


def going_on_write(task: WorknodeId, attempt: int, now_ms: int) -> Write:
    return SetRegister(task, NS_PLAIN, f"{_RUNS_UNTIL}{attempt}", now_ms + RENEWED_MS)


def ended_write(task: WorknodeId, attempt: int) -> Write:
    return SetRegister(task, NS_PLAIN, f"{_RUNS_UNTIL}{attempt}", 0)
