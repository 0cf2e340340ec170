"""What prunings have removed from the figures of a report."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.features.agents.usage import MICROS_PER_USD
from mesh.features.budgets.pruned_spending import Amounts, PrunedSpending
from mesh.node.node import Node
from mesh.worknode.syntax.text import iso


class PrunedWork(TypedDict):
    """
    The runs of pruned tasks. Work that ended `before` then may be gone, and so may archived work.

    `cost_usd` includes estimates if `is_estimated`. Old runs are dated to within 1/64 of their age.
    """

    before: str | None
    runs: int
    tokens: int
    cost_usd: float
    is_estimated: bool


def pruned_work(node: Node, root: WorknodeId, since_ms: int, until_ms: int) -> PrunedWork | None:
    """Return None if no pruning can have changed the figures of this subtree and period."""
    store = node.replica.store
    if store.manifest is None:
        return None
    total = Amounts()
    horizon_ms = store.manifest.horizon_ms
    for at_ms, amounts in PrunedSpending.of(node).charges(root, since_ms - 1):
        if at_ms <= until_ms:
            total = total.plus(amounts)
    created_ms = milliseconds(creation[1].hlc) if (creation := store.creation(root)) else 0
    if not any(total) and max(since_ms, created_ms) >= horizon_ms:
        return None
    return {
        "before": iso(horizon_ms) if horizon_ms else None,
        "runs": total.runs,
        "tokens": total.tokens,
        "cost_usd": (total.cost_micros + total.estimated_micros) / MICROS_PER_USD,
        "is_estimated": bool(total.estimated_micros),
    }
