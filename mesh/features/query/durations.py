"""Measured task durations, and predictions based on them."""

from __future__ import annotations

from itertools import islice
from statistics import median
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.features.agents.usage import took_s
from mesh.features.index.items import State
from mesh.features.index.service import index_of
from mesh.node.node import Node
from mesh.replica.replica import Replica
from mesh.worknode.lookup.reading import read_fields

#: The most sibling tasks used for a prediction, and the fewest that allow one. Estimates.
_SIBLINGS_MAX: Final = 256
_SIBLINGS_MIN: Final = 3
_LATEST_DONE: Final = f"""
    SELECT facts FROM unheld WHERE parent = ? AND +state = {State.DONE} ORDER BY place DESC LIMIT ?
"""  # noqa: S608 - constants only


def expected_s(node: Node, task: WorknodeId) -> int | None:
    """
    Predict the duration of *task* from its siblings.

    If it has an estimate, scale that by the siblings' ratio of actual to estimated time; otherwise
    use their median duration. Return None if fewer than `_SIBLINGS_MIN` have finished.
    """
    replica = node.replica
    parent = replica.store.parent(task)
    if parent is None:
        return None
    own = _estimate(replica, task)
    times = []
    for took, estimate in _sample(node, parent):
        if took is not None and (own is None or estimate):
            times.append(took if own is None else own * took / (estimate or 1))
    return round(median(times)) if len(times) >= _SIBLINGS_MIN else None


def _sample(node: Node, parent: WorknodeId) -> list[tuple[int | None, int | None]]:
    """Return the duration and the estimate of some children of *parent*."""
    replica = node.replica
    children = replica.store.tree.family(parent)
    index = index_of(node)
    # Each of many children would be on another page of the store. The index need not be current.
    if len(children) > _SIBLINGS_MAX and index.is_open:
        rows = [index.facts(data) for (data,) in index.rows(_LATEST_DONE, parent, _SIBLINGS_MAX)]
        if len(rows) == _SIBLINGS_MAX:
            return [(it.completion and it.completion.took_s, it.estimate) for it in rows]
    return [(took_s(replica, it), _estimate(replica, it)) for it in islice(children, _SIBLINGS_MAX)]


def _estimate(replica: Replica, task: WorknodeId) -> int | None:
    estimate = read_fields(replica, task).register(NS_PLAIN, "estimate")
    return estimate if type(estimate) is int else None
