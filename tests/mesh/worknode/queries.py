"""The results of a backlog's queries."""

from __future__ import annotations

from mesh.worknode.backlog import Backlog

NOW_MS = 2_000_000_000_000


def query_results(backlog: Backlog) -> tuple[object, ...]:
    nodes = sorted(backlog.store.worknodes)
    return (
        list(backlog.ready(NOW_MS)),
        sorted(backlog.open()),
        backlog.claimed(),
        backlog.regions(),
        [(backlog.obstacle(node, NOW_MS), backlog.region(node)) for node in nodes],
        [backlog.urgency(node) for node in sorted(backlog.open())],
        [(backlog.needed_by(node), backlog.needs(node)) for node in nodes],
    )
