"""A Python batch that ends after the night's coding work, and must hide none of it."""

from __future__ import annotations

from contextlib import ExitStack, contextmanager, suppress
from unittest.mock import patch

from mesh.api.socket.client import NodeError

INVARIANT = "a batch displaces nothing from the report"
#: The report's lists are cut to this length, so that a small batch fills them.
LIMIT = 3
_LIMITS = (
    "query.reports.NAMED_MAX",
    "reporting.finished.account.READ_MAX",
    "reporting.finished.account.REMARKS_MAX",
    "reporting.finished.account.LISTED_MAX",
)
_LISTS = ("last", "finished_work", "flagged", "returned", "reverted", "goals", "failed")
_COUNTS = ("landings", "changed_tests", "changed_checks")


@contextmanager
def _short_lists():
    with ExitStack() as stack:
        for name in _LIMITS:
            stack.enter_context(patch(f"mesh.features.{name}", LIMIT))
        yield


async def _run(host):
    """Do a batch as a handler would, and return how many of its tasks are done."""
    swarm, done = await host.do("create", title="Reviews", kind="swarm"), 0
    for number in range(LIMIT + 1):
        task = await host.do("create", title=f"review {number}", under=swarm["id"], batch="reviews")
        # The night's budget may be used up, and its gates may hold the result.
        with suppress(NodeError):
            await host.do("claim", node=task["id"], session="swarm")
            ended = await host.do("done", node=task["id"], session="swarm")
            done += ended["stage"] == "done"
    return done


async def audit_batch(night):
    """Compare the morning's report before and after a batch. The other audits come first."""
    host = night.machines[0].host
    with _short_lists():
        before = await host.do("report")
        done = await _run(host)
        after = await host.do("report")
    for name in _LISTS:
        if hidden := {it["id"] for it in before[name]} - {it["id"] for it in after[name]}:
            night.violate(INVARIANT, f"{name} has lost {len(hidden)} tasks")
    for name in _COUNTS:
        if before[name] != after[name]:
            night.violate(INVARIANT, f"{name} was {before[name]}, and is {after[name]}")
    if (counted := after["work"]["finished_in_batches"]) != done:
        night.violate(INVARIANT, f"it counts {counted} done tasks in batches, not {done}")
