"""The `regions` operation: the nodes, agents and ready tasks of each region."""

from __future__ import annotations

from collections import Counter
from typing import TypedDict

from mesh.features.agents.registry import cross_region_counts
from mesh.operations.args import RegionsArgs
from mesh.operations.context import Context
from mesh.swarm.regions import Region, survey


class RegionView(TypedDict):
    """
    The numbers of nodes, agents, and ready and running tasks in one region.

    `helped` counts, per other region, the tasks meant to run there that this region's agents
    completed.
    """

    region: str
    nodes: int
    agents: int
    ready: int
    running: int
    idle: int
    helped: dict[str, int]
    heard_s: float | None


async def regions(context: Context, _: RegionsArgs) -> list[RegionView]:
    """List the nodes, agents and ready tasks of each region that has any."""
    done_for = cross_region_counts(context.node.replica)
    node = context.node
    backlog = context.node.tasks
    now = node.now()
    surveyed = survey(node.beats, backlog, now)
    ready = Counter(
        {
            name: sum(1 for _ in backlog.search.ready(now.wall_ms, (name,)))
            for name in backlog.order.regions()
        }
    )
    views: list[RegionView] = []
    for name in sorted({*surveyed, *(+ready)}):
        region = surveyed.get(name, Region())
        views.append(
            {
                "region": name,
                "nodes": region.nodes,
                "agents": region.busy + region.idle,
                "ready": ready[name],
                "running": region.running,
                "idle": region.idle,
                "helped": dict(sorted(done_for.get(name, {}).items())),
                "heard_s": None if region.heard_s is None else round(region.heard_s, 1),
            }
        )
    return views
