"""What became of a simulation's tasks, by the region of the agents, read from one final replica."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from capability.ops import OP_RESULT
from mesh.worknode.state.task_state import ALTERNATE, COUNTS, TaskState, is_ok, sort_key

if TYPE_CHECKING:
    from simulations.world import World

#: The name under which hosts without a region are counted.
NO_REGION: Final = "no region"
COLUMNS: Final = ("completed", "duplicates", "takeovers")


def task_outcomes(world: World) -> dict[str, dict[str, int]]:
    """
    Count the `COLUMNS` of each region; empty if no task was claimed. Cost: O(items).

    A duplicate is a finished run whose result lost to another. A takeover counts for the region
    that took the task.
    """
    host = next((host for host in world.honest if host.is_up), None)
    if host is None:
        return {}
    replica = host.running.replica
    order = replica.store.order
    regions = {other.signer.public: other.region or NO_REGION for other in world.hosts}
    counts: dict[str, dict[str, int]] = defaultdict(lambda: dict.fromkeys(COLUMNS, 0))
    for _, record in replica.store.worknodes.items():  # noqa: PERF102 - it has no `values`
        state = TaskState(order)
        for step in sorted(record.steps, key=lambda step: sort_key(step, order)):
            takeovers = state.takeovers
            state.apply(step)
            if not state.claims:
                continue
            row = counts[regions.get(replica.author_of(step.at), NO_REGION)]
            row["takeovers"] += state.takeovers > takeovers
            if step.code == OP_RESULT and is_ok(step):
                row["completed"] += state.outcomes[step.at] == COUNTS
                row["duplicates"] += state.outcomes[step.at] == ALTERNATE
    return dict(sorted(counts.items()))
