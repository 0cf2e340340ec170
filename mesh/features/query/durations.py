"""How long tasks took, and what that tells of those to come."""

from __future__ import annotations

from itertools import islice
from statistics import median
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.hlc import milliseconds
from mesh.replica.replica import Replica
from mesh.worknode.reading import look

#: Tasks beside one from which its time is foretold, and how few tell nothing. Guesses.
_BESIDE_MAX: Final = 256
_BESIDE_MIN: Final = 3


def took_s(replica: Replica, task: WorknodeId) -> int | None:
    """Seconds from the claim to the result that stands; None while there is none."""
    course = replica.store.course(task)
    if course.result is None:
        return None
    author = replica.author_of(course.result.at)
    claim = course.claims.get((author, course.result.attempt))
    if claim is None:
        return None
    return (milliseconds(course.result.hlc) - milliseconds(claim.hlc) + 500) // 1_000


def expected_s(replica: Replica, task: WorknodeId) -> int | None:
    """
    How long *task* will take, as those beside it tell.

    With an estimate it is that, times what others took of theirs; without one the median of what
    they took. None if fewer than `_BESIDE_MIN` have ended.
    """
    parent = replica.store.parent(task)
    if parent is None:
        return None
    own = _estimate(replica, task)
    times = []
    for other in islice(replica.store.tree.family(parent), _BESIDE_MAX):
        took, estimate = took_s(replica, other), _estimate(replica, other)
        if took is not None and (own is None or estimate):
            times.append(took if own is None else own * took / (estimate or 1))
    return round(median(times)) if len(times) >= _BESIDE_MIN else None


def _estimate(replica: Replica, task: WorknodeId) -> int | None:
    found = look(replica, task).register(NS_PLAIN, "estimate")
    return found if type(found) is int else None
