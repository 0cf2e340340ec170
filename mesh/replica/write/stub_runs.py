"""What a stub must know of its task's pruned runs, so that they can still report and deliver."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability import ops
from capability.ids import NodeKey, WorknodeId
from capability.ops import Op
from capability.pruning import Manifest
from crdt.cells import LOG, Dot, DotCell, dot_entry
from crdt.hlc import milliseconds
from mesh.worknode.pruned import PRUNED_RUNS, is_late
from mesh.worknode.review_claims import USAGE
from mesh.worknode.store import Store
from mesh.worknode.task_state import Step
from mesh.worknode.text import Json, from_json, to_json

_COUNTS: Final = ("input_tokens", "cached_tokens", "output_tokens", "cost_micros")


def pruned_claim(old: Store, task: WorknodeId, author: NodeKey, manifest: Manifest) -> Step | None:
    """Return the claim by which *author* holds a task, if the pruning drops it."""
    claim = old.task_state(task).holder
    if claim is None or is_late(old, claim.at, manifest) or _author(old, claim.at) != author:
        return None
    return claim


def run_records(old: Store, task: WorknodeId, manifest: Manifest) -> Iterator[Op]:
    """Yield a record of each run up to the floors, with the usage that it had reported by then."""
    runs: dict[tuple[NodeKey, int], dict[str, Json]] = {
        key: {"node": key[0].hex(), "attempt": key[1], "at_ms": milliseconds(claim.hlc)}
        for key, claim in old.task_state(task).claims.items()
        if not is_late(old, claim.at, manifest)
    }
    for ns in (ops.NS_WORK, ops.NS_APPROVAL):
        cell = old.cell(task, (ns, USAGE, LOG))
        for at, (hlc, value) in sorted(cell.dots.items()) if isinstance(cell, DotCell) else ():
            match report := to_json(value):
                case {"attempt": int(attempt)} if not is_late(old, at, manifest):
                    _merge(runs.get((_author(old, at), attempt), {}), report, milliseconds(hlc))
    for run in runs.values():
        yield Op(ops.OP_APPEND, 0, task, (), ops.Append(*PRUNED_RUNS[:2], from_json(run)))


def _merge(run: dict[str, Json], report: dict[str, Json], at_ms: int) -> None:
    """Like `Reported.merge`, for the figures that budgets read."""
    raised = {
        name: count
        for name in _COUNTS
        if type(count := report.get(name)) is int and count > run.get(name, -1)
    }
    if "cost_micros" in raised:
        run.pop("estimate_micros", None)
    if type(estimate := report.get("estimate_micros")) is int:
        run["estimate_micros"] = estimate
    if report.get("agent"):
        run["agent"] = "pruned"
    run.update(raised, at_ms=at_ms)


def _author(store: Store, at: Dot) -> NodeKey:
    return store.order(dot_entry(at))[0]
