"""The Python workers that a rate limit has slowed. They need no person, so they raise no alert."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from mesh.core.waits import new_wait
from mesh.features.reporting.waiting.waits import Found
from mesh.features.runs.paused_workers import slowed_machines
from mesh.operations.context import Context

_HINT: Final = "it speeds up by itself; to finish sooner, raise your rate limit at the provider"


def slowed_workers(context: Context) -> Iterator[Found]:
    """As with paused workers, a subtree's token sees none."""
    if not context.can_see(context.node.replica.store.root):
        return
    for node_id, machine, reasons in slowed_machines(context):
        who = f"a worker on {machine} has"
        if len(reasons) > 1:
            who = f"{len(reasons)} workers on {machine} have"
        message = f"{who} slowed down: {'; '.join(dict.fromkeys(reasons))}"
        wait = new_wait("worker_slowed", message, _HINT, needs_person=False)
        yield Found({**wait, "by": machine}, node_id)
