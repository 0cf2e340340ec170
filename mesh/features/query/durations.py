"""Measured task durations, and predictions based on them."""

from __future__ import annotations

from itertools import islice
from statistics import median
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.features.agents.usage import took_s
from mesh.replica.replica import Replica
from mesh.worknode.reading import read_fields

#: The most sibling tasks used for a prediction, and the fewest that allow one. Estimates.
_SIBLINGS_MAX: Final = 256
_SIBLINGS_MIN: Final = 3


def expected_s(replica: Replica, task: WorknodeId) -> int | None:
    """
    Predict the duration of *task* from its siblings.

    If it has an estimate, scale that by the siblings' ratio of actual to estimated time; otherwise
    use their median duration. Return None if fewer than `_SIBLINGS_MIN` have finished.
    """
    parent = replica.store.parent(task)
    if parent is None:
        return None
    own = _estimate(replica, task)
    times = []
    for other in islice(replica.store.tree.family(parent), _SIBLINGS_MAX):
        took = took_s(replica, other)
        estimate = _estimate(replica, other)
        if took is not None and (own is None or estimate):
            times.append(took if own is None else own * took / (estimate or 1))
    return round(median(times)) if len(times) >= _SIBLINGS_MIN else None


def _estimate(replica: Replica, task: WorknodeId) -> int | None:
    estimate = read_fields(replica, task).register(NS_PLAIN, "estimate")
    return estimate if type(estimate) is int else None
