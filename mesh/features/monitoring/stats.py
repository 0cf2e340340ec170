"""The `stats` operation: metrics of the node, its disk, its interfaces and its agents."""

from __future__ import annotations

from collections import defaultdict
from typing import Final, NotRequired, TypedDict

from crdt.cells import dot_entry
from crdt.classes import define
from crdt.hlc import milliseconds
from mesh.core.errors import Precondition
from mesh.core.timing import Timing
from mesh.features.agents.claim_views import holder_name
from mesh.features.monitoring.disk import DiskUsage, disk
from mesh.features.monitoring.metric_formats import influx, prometheus
from mesh.features.monitoring.node_status import node_status
from mesh.features.processes.handlers import ps
from mesh.features.tasks.ready import BacklogCounts, count
from mesh.observe.processes import own_memory
from mesh.operations.args import StatsArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import READ_AT_ONCE, TimeSlices
from mesh.worknode.task_state import Step

#: The window for agent metrics.
WORK_S: Final = 3_600.0


class NodeStats(TypedDict):
    """Resource use of the node process."""

    id: str
    name: str
    uptime_s: float
    memory_bytes: int | None
    cpu_s: float
    processes: int
    writing: bool


class MeshStats(TypedDict):
    """Membership, replication and queue counts."""

    members: int
    peers: int
    connected: int
    in_sync: int
    entries: int
    worknodes: int
    deferred: int
    parked: int
    inputs_waiting: int
    subscribers: int


class TimingStats(TypedDict):
    """A latency histogram; `steps` holds the count in each bucket."""

    count: int
    failures: int
    mean_ms: float | None
    total_s: float
    steps: list[int]


class AgentStats(TypedDict):
    """An agent's work in the last `WORK_S`; `busy` is a fraction of that time."""

    name: str
    completed: int
    mean_s: float | None
    busy: float


class Stats(TypedDict):
    """All metrics; `lines` is present if a text format was requested."""

    node: NodeStats
    mesh: MeshStats
    disk: DiskUsage
    storage: TimingStats
    operations: dict[str, TimingStats]
    tasks: BacklogCounts
    duplicates: int
    agents: list[AgentStats]
    lines: NotRequired[str]


async def stats(context: Context, args: StatsArgs) -> Stats:
    """Return all metrics; with `format`, also render them for a monitoring system."""
    if not context.is_running:
        raise Precondition(
            "the node is not running, so it has no metrics", hint="start it: mesh up"
        )
    found = await figures(context)
    if args["format"] is not None:
        write = prometheus if args["format"] == "prometheus" else influx
        found["lines"] = write(found)
    return found


async def figures(context: Context) -> Stats:
    """Collect current gauges, and counters since startup. Cost: O(tasks), in time slices."""
    import resource  # noqa: PLC0415 - no command needs it

    node = context.node
    status, used = node_status(node), resource.getrusage(resource.RUSAGE_SELF)
    running = [
        one for one in await ps(context, {"all": False}) if one["node_id"] == status["node_id"]
    ]
    peers = status["peers"]
    calls = {name: _shown(timing) for name, timing in sorted(node.calls.items())}
    return {
        "node": {
            "id": status["node_id"],
            "name": node.name,
            "uptime_s": round((node.now().mono_ms - node.began_ms) / 1000, 1),
            "memory_bytes": own_memory(),
            "cpu_s": round(used.ru_utime + used.ru_stime, 2),
            "processes": len(running),
            "writing": status["writing"] == "ok",
        },
        "mesh": {
            "members": status["members"],
            "peers": len(peers),
            "connected": sum(peer["state"] == "connected" for peer in peers),
            "in_sync": sum(peer.get("in_sync") is True for peer in peers),
            "entries": status["entries"],
            "worknodes": status["worknodes"],
            "deferred": status["deferred"],
            "parked": status["parked"],
            "inputs_waiting": status["inputs_waiting"],
            "subscribers": status["subscribers"],
        },
        "disk": await disk(node),
        "storage": _shown(node.commits),
        "operations": calls,
        "tasks": count(context),
        "agents": await _agents(context),
        "duplicates": len(node.tasks.duplicated),
    }


def _shown(timing: Timing) -> TimingStats:
    return {
        "count": timing.count,
        "failures": timing.failures,
        "mean_ms": timing.mean_ms,
        "total_s": round(timing.total_s, 6),
        "steps": timing.steps.copy(),
    }


@define
class _Work:
    """One agent's work within the window."""

    completed: int = 0
    took_ms: int = 0
    busy_ms: int = 0


async def _agents(context: Context) -> list[AgentStats]:
    """Return metrics for the agents on any node that held a task in the last hour."""
    tasks, store = context.node.tasks, context.node.replica.store
    turns = TimeSlices(context.node)
    while not tasks.look_back(READ_AT_ONCE):
        await turns.next()
    now_ms = context.node.now().wall_ms
    since_ms = now_ms - round(1000 * WORK_S)
    found: defaultdict[str, _Work] = defaultdict(_Work)
    recent = [pair for pair in tasks.rows.items() if pair[1].holder or pair[1].ended_ms >= since_ms]
    for task_id, row in recent:
        await turns.next()
        if context.node.replica.store is not store:
            break  # The replica was rebuilt meanwhile, and these rows are void.
        course = store.course(task_id)
        if row.holder is not None:
            _add_time(found[holder_name(context, row.holder)], row.holder, since_ms, now_ms)
        result = course.result
        if result is not None and milliseconds(result.hlc) >= since_ms:
            author = store.order(dot_entry(result.at))[0]
            claim = course.claims[author, result.attempt]
            work, ended_ms = found[holder_name(context, claim)], milliseconds(result.hlc)
            work.completed += 1
            work.took_ms += max(0, ended_ms - milliseconds(claim.hlc))
            _add_time(work, claim, since_ms, ended_ms)
    return [
        {
            "name": name,
            "completed": work.completed,
            "mean_s": round(work.took_ms / work.completed / 1000, 1) if work.completed else None,
            "busy": round(min(1.0, work.busy_ms / (1000 * WORK_S)), 3),
        }
        for name, work in sorted(found.items())
    ]


def _add_time(work: _Work, claim: Step, since_ms: int, until_ms: int) -> None:
    work.busy_ms += max(0, until_ms - max(since_ms, milliseconds(claim.hlc)))
