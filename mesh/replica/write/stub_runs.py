"""What a stub must know of its task's pruned runs, so that they can still report and deliver."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability import ops
from capability.data_body import is_padding
from capability.ids import NodeKey, WorknodeId
from capability.ops import Op
from crdt.cells import LOG, Dot, DotCell, dot_entry, dot_index
from crdt.hlc import milliseconds
from mesh.replica.state.entry_store import EntryStore
from mesh.worknode.lifecycle.review_claims import USAGE
from mesh.worknode.resumption.pruned import PRUNED_RUNS, is_late
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import Step
from mesh.worknode.syntax.text import Json, from_json, to_json

_COUNTS: Final = ("input_tokens", "cached_tokens", "output_tokens", "cost_micros")


def pruned_claim(before: EntryStore, after: EntryStore, task: WorknodeId) -> Step | None:
    """Return the claim by which this node holds a task, if the pruning drops it."""
    claim = before.store.task_state(task).holder
    if claim is None or _author(before.store, claim.at) != before.author:
        return None
    return claim if _is_pruned(before, after, claim.at) else None


def run_records(before: EntryStore, after: EntryStore, task: WorknodeId) -> Iterator[Op]:
    """Yield a record of each pruned run, with the usage that the manifest has counted."""
    old = before.store
    runs: dict[tuple[NodeKey, int], dict[str, Json]] = {
        key: {"node": key[0].hex(), "attempt": key[1], "at_ms": milliseconds(claim.hlc)}
        for key, claim in old.task_state(task).claims.items()
        if _is_pruned(before, after, claim.at)
    }
    for ns in (ops.NS_WORK, ops.NS_APPROVAL):
        cell = old.cell(task, (ns, USAGE, LOG))
        for at, (hlc, value) in sorted(cell.dots.items()) if isinstance(cell, DotCell) else ():
            match report := to_json(value):
                case {"attempt": int(attempt)} if _is_pruned(before, after, at):
                    _merge(runs.get((_author(old, at), attempt), {}), report, milliseconds(hlc))
    for run in runs.values():
        yield Op(ops.OP_APPEND, 0, task, (), ops.Append(*PRUNED_RUNS[:2], from_json(run)))


def _is_pruned(before: EntryStore, after: EntryStore, at: Dot) -> bool:
    """Whether a pruning has removed the operation that *before* has at a dot."""
    assert after.store.manifest is not None
    if is_late(before.store, at, after.store.manifest):
        return False
    # A write that was late for an earlier pruning stays below the floors until it has its stub.
    n = after.table.number.get(before.table.ids[dot_entry(at)])
    data = None if n is None else after.data_at(n)
    index = dot_index(at)
    return data is None or index >= len(data.ops) or is_padding(data.ops[index])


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
