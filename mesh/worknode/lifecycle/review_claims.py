"""
Which claims on a task were made to review or land a delivery, and so are not runs.

Only a holder can write a result, so reviewers and landers claim a task as agents do. The log does
not mark their claims. They are recognized by their place: after a delivery, by someone who had not
seen it returned, and with neither a delivery nor a usage report of their own.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import NodeKey
from capability.ops import NS_PLAIN, NS_WORK, OP_RELEASE, OP_RESULT
from crdt.cells import LOG, SET, CellKey, Dot, DotCell, dot_entry, dot_index
from mesh.worknode.lifecycle.delivery import DELIVERED_ATTEMPTS
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.task_state import (
    COUNTS,
    FAILED,
    FREE,
    REOPENED,
    Step,
    TaskState,
    is_status_change,
)
from mesh.worknode.syntax.text import Json, to_json

#: The logs of a task's usage reports, and of the deliveries that landers returned.
USAGE: Final = "_usage"
RETURNS: Final = "_returns"
#: A log of what each attempt has reported, in the work namespace.
ATTEMPT_NOTES: Final = "_attempt_notes"
#: When an operation happened: its entry's timestamp, and its index in that entry.
_Place = tuple[int, int]


def delivering_claims(record: Worknode, state: TaskState) -> dict[Step, _Place]:
    """Return the claims that ended in a delivery, each with the place of the delivery."""
    found: dict[Step, _Place] = {}
    for author, place, attempt in signed_values(record, state, (NS_PLAIN, DELIVERED_ATTEMPTS, SET)):
        if type(attempt) is not int:
            continue
        # A lander that requeues a lost merge adds the number again, later and as its author.
        own = state.claims.get((author, attempt))
        for claim in [own] if own else [c for c in state.claims.values() if c.attempt == attempt]:
            releases = (s for s in record.steps if s.code == OP_RELEASE and claim.at in s.cites)
            found[claim] = min((place, *map(_place, releases)))
    return found


def review_claims(record: Worknode, state: TaskState) -> dict[Dot, Step]:
    """Map each claim of a reviewer or lander to the claim whose delivery it judged."""
    delivered = delivering_claims(record, state)
    if not delivered:
        return {}
    reported = {
        (author, report["attempt"])
        for author, _, report in signed_values(record, state, (NS_WORK, USAGE, LOG))
        if isinstance(report, dict) and type(report.get("attempt")) is int
    }
    returns = list(_returns(record, state))
    found = {}
    for key, claim in state.claims.items():
        if claim in delivered or key in reported:
            continue
        now = _place(claim)
        earlier = (d for d, place in delivered.items() if place < now and d.attempt < claim.attempt)
        judged = max(earlier, key=delivered.__getitem__, default=None)
        if judged is not None and not any(
            delivered[judged] < place < now and claim.attempt > seen for place, seen in returns
        ):
            found[claim.at] = judged
    return found


def _returns(record: Worknode, state: TaskState) -> Iterator[tuple[_Place, int]]:
    """
    Yield the place of each step that offered the task again, and its author's last attempt.

    A node that has seen the step claims with a higher number.
    """

    def seen_by(author: NodeKey, place: _Place) -> tuple[_Place, int]:
        own = (
            n for (by, n), claim in state.claims.items() if by == author and _place(claim) < place
        )
        return place, max(own, default=0)

    for author, place, _ in signed_values(record, state, (NS_WORK, RETURNS, LOG)):
        yield seen_by(author, place)
    for step in record.steps:
        author, has_effect = _author(state, step.at), state.outcomes[step.at] in {COUNTS, REOPENED}
        if step.code == OP_RESULT:
            claim = state.claims.get((author, step.attempt))
            if claim is not None and state.outcomes[claim.at] == FAILED:
                yield _place(step), step.attempt
        elif is_status_change(step) and (step.value or "") in FREE and has_effect:
            yield seen_by(author, _place(step))


def signed_values(
    record: Worknode, state: TaskState, key: CellKey
) -> Iterator[tuple[NodeKey, _Place, Json]]:
    """Yield the values of a task's log or set, each with its author and its place."""
    cell = record.cells.get(key)
    for at, (hlc, value) in cell.dots.items() if isinstance(cell, DotCell) else ():
        yield _author(state, at), (hlc, dot_index(at)), to_json(value)


def _place(step: Step) -> _Place:
    return step.hlc, dot_index(step.at)


def _author(state: TaskState, at: Dot) -> NodeKey:
    return state.order(dot_entry(at))[0]
