"""The decisions in spite of which a task is done, including the cancellation of an ancestor."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.worknode.lifecycle.facts import PREFIX_BYTES, Cancelled, Fact
from mesh.worknode.lifecycle.gates import checked_task, lineage
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.state.store import Store


def overridden_decisions(store: Store, task: WorknodeId) -> dict[str, Fact]:
    """Return `History.overridden`, with a cancellation above that had not seen the task done."""
    history = history_of(store, task)
    if history.completion is None or checked_task(store, task):
        return {}
    found = history.overridden
    for ancestor in lineage(store, task)[1:]:
        if (cancellation := history_of(store, ancestor).cancellation) is None:
            continue
        finished = cancellation.finished if isinstance(cancellation, Cancelled) else None
        is_later = cancellation.hlc < history.completion.hlc
        if finished is not None:
            is_missed = history.state.result and task[:PREFIX_BYTES].hex() not in finished
        else:
            is_missed = False
        if is_missed or (is_later and history.landing.get("merged")):
            found.setdefault("cancellation", cancellation)
    return found
