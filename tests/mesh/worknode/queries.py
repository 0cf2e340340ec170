"""The results of a backlog's queries."""

from __future__ import annotations

from mesh.worknode.backlog.backlog import Backlog

NOW_MS = 2_000_000_000_000


def query_results(backlog: Backlog) -> tuple[object, ...]:
    nodes = sorted(backlog.store.worknodes)
    return (
        list(backlog.search.ready(NOW_MS)),
        sorted(backlog.open()),
        backlog.claimed(),
        backlog.order.regions(),
        [(backlog.waits.obstacle(node, NOW_MS), backlog.region(node)) for node in nodes],
        [backlog.order.urgency(node) for node in sorted(backlog.open())],
        [(backlog.links.needed_by(node), backlog.links.needs(node)) for node in nodes],
    )
