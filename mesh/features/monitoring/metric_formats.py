"""Metric export in the Prometheus text format and the InfluxDB line protocol."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from mesh.core.timing import BUCKETS_S, Timing
from mesh.features.runs.swarm_labels import SWARMS_MAX

if TYPE_CHECKING:
    from prometheus_client import Metric

    from mesh.features.monitoring.stats import Scrape
    from mesh.features.monitoring.swarm_metrics import SwarmMetrics
    from mesh.features.reporting.problems.majorities import MajorityView

#: Each metric's section and key in `stats`, its exported name and its help text.
_GAUGES: Final = (
    ("node", "uptime_s", "uptime_seconds", "Time since the node started."),
    ("node", "memory_bytes", "memory_bytes", "Memory used by the node."),
    ("node", "processes", "processes", "Supervised processes."),
    ("node", "writing", "writing", "1 while writes to disk succeed."),
    ("mesh", "members", "members", "Members of the mesh."),
    ("mesh", "connected", "peers_connected", "Connected peers."),
    ("mesh", "in_sync", "peers_in_sync", "Peers with the same state as this node."),
    ("mesh", "entries", "entries", "Stored entries."),
    ("mesh", "worknodes", "worknodes", "Stored items."),
    ("mesh", "deferred", "entries_deferred", "Log entries that wait for earlier ones."),
    ("mesh", "parked", "entries_parked", "Log entries with a future timestamp."),
    ("mesh", "inputs_waiting", "inputs_waiting", "Inputs queued for the engine."),
    ("mesh", "subscribers", "subscribers", "Event subscribers."),
    ("disk", "bytes", "disk_bytes", "Disk space used by the home."),
    ("disk", "free_bytes", "disk_free_bytes", "Free space on the home's disk."),
)
_OF_MAJORITY: Final = {
    "majority": "1 while this node has links to most of the swarm's hosts.",
    "hosts_missing": "The swarm's hosts to which this node has no link.",
}
_TAG: Final = re.compile(r"([,= \\])")


def prometheus(scrape: Scrape) -> str:
    """Render the metrics in the Prometheus text format."""
    from prometheus_client import generate_latest  # noqa: PLC0415 - half a second

    text: bytes = generate_latest(_Snapshot(scrape))
    return text.decode()


class _Snapshot:
    """A stand-in for a Prometheus registry that serves one snapshot."""

    def __init__(self, scrape: Scrape) -> None:
        self._scrape = scrape

    def collect(self) -> Iterator[Metric]:
        yield from self._of_node()
        help_ = "Problems that a check has found for long enough to raise an alert."
        yield _gauge("problems", help_, ["check", "severity"], self._scrape.problems)
        yield from _of_swarms(self._scrape.swarms)
        if majorities := self._scrape.stats.get("majorities"):
            yield from _of_majorities(majorities[:SWARMS_MAX])

    def _of_node(self) -> Iterator[Metric]:
        from prometheus_client.core import (  # noqa: PLC0415 - as above
            CounterMetricFamily,
            GaugeMetricFamily,
            HistogramMetricFamily,
        )

        metrics: Mapping[str, Any] = self._scrape.stats
        info = GaugeMetricFamily(
            "mesh_node_info", "The node's id and name.", labels=["node", "name"]
        )
        info.add_metric([metrics["node"]["id"], metrics["node"]["name"]], 1)
        yield info
        for section, key, name, help_ in _GAUGES:
            if (value := metrics[section][key]) is not None:
                yield GaugeMetricFamily(f"mesh_{name}", help_, value=float(value))
        yield CounterMetricFamily(
            "mesh_cpu_seconds", "Processor time of the node.", value=metrics["node"]["cpu_s"]
        )
        tasks = GaugeMetricFamily("mesh_tasks", "Open tasks.", labels=["state"])
        for state, number in metrics["tasks"].items():
            tasks.add_metric([state], number)
        yield tasks
        timings = {"storage": {"commit": metrics["storage"]}, "operation": metrics["operations"]}
        for name, by_label in timings.items():
            durations = HistogramMetricFamily(
                f"mesh_{name}_seconds", "Duration of each call.", labels=["name"]
            )
            failed = CounterMetricFamily(
                f"mesh_{name}_failures", "Calls that were refused or failed.", labels=["name"]
            )
            for label, timing in by_label.items():
                durations.add_metric([label], _buckets(timing["steps"]), timing["total_s"])
                failed.add_metric([label], timing["failures"])
            yield from (durations, failed)
        done = GaugeMetricFamily(
            "mesh_agent_completed", "Tasks done within the last hour.", labels=["agent"]
        )
        busy = GaugeMetricFamily(
            "mesh_agent_busy_ratio", "Fraction of the last hour spent on tasks.", labels=["agent"]
        )
        for agent in metrics["agents"]:
            done.add_metric([agent["name"]], agent["completed"])
            busy.add_metric([agent["name"]], agent["busy"])
        yield from (done, busy)


def _of_swarms(metrics: SwarmMetrics) -> Iterator[Metric]:
    help_ = "Open tasks below the swarm."
    yield _gauge("swarm_tasks", help_, ["swarm", "state"], metrics.tasks)
    help_ = "The longest time for which a task of the swarm has been ready."
    yield _gauge("swarm_oldest_ready_seconds", help_, ["swarm"], metrics.oldest_ready_s)
    help_ = "Workers of this machine."
    yield _gauge("workers", help_, ["swarm", "state", "version"], metrics.workers)
    help_ = "Jobs of this machine's workers."
    yield _gauge("worker_jobs", help_, ["swarm", "state"], metrics.jobs)
    help_ = "The longest time for which a step of this machine has been running."
    yield _gauge("worker_oldest_step_seconds", help_, ["swarm"], metrics.oldest_step_s)
    help_ = "Duration of each run that has ended on this machine."
    yield _histogram("run_seconds", help_, ["swarm", "outcome"], metrics.runs)
    help_ = "Duration of each step that this machine has stored."
    yield _histogram("step_seconds", help_, ["swarm", "step"], metrics.steps)
    if metrics.handler_runs:
        yield from _of_handlers(metrics)


def _of_majorities(views: list[MajorityView]) -> Iterator[Metric]:
    figures = {view["path"]: _majority_figures(view) for view in views}
    for name, help_ in _OF_MAJORITY.items():
        by_swarm = {swarm: values[name] for swarm, values in figures.items()}
        yield _gauge(f"swarm_{name}", help_, ["swarm"], by_swarm)


def _majority_figures(view: MajorityView) -> dict[str, int]:
    missing = sum(not host["is_linked"] for host in view["hosts"])
    return {"majority": int(view["has_majority"]), "hosts_missing": missing}


def _of_handlers(metrics: SwarmMetrics) -> Iterator[Metric]:
    from prometheus_client.core import CounterMetricFamily  # noqa: PLC0415 - as above

    help_ = "Open tasks of each declared handler."
    yield _gauge("handler_tasks", help_, ["swarm", "handler", "state"], metrics.handler_tasks)
    help_ = "Runs of each declared handler that have ended on this machine."
    runs = CounterMetricFamily("mesh_handler_runs", help_, labels=["swarm", "handler", "outcome"])
    for key, count in sorted(metrics.handler_runs.items()):
        runs.add_metric(key, count)
    yield runs


def _gauge(name: str, help_: str, labels: list[str], values: Mapping[Any, float]) -> Metric:
    """Return a gauge. Each key of *values* is a tuple of the labels' values, or the only one."""
    from prometheus_client.core import GaugeMetricFamily  # noqa: PLC0415 - as above

    family = GaugeMetricFamily(f"mesh_{name}", help_, labels=labels)
    for key, value in sorted(values.items()):
        family.add_metric([key] if isinstance(key, str) else key, value)
    return family


def _histogram(
    name: str, help_: str, labels: list[str], timings: Mapping[tuple[str, str], Timing]
) -> Metric:
    from prometheus_client.core import HistogramMetricFamily  # noqa: PLC0415 - as above

    family = HistogramMetricFamily(f"mesh_{name}", help_, labels=labels)
    for key, timing in sorted(timings.items()):
        family.add_metric(key, _buckets(timing.steps, timing.bounds_s), timing.total_s)
    return family


def _buckets(steps: list[int], bounds_s: tuple[float, ...] = BUCKETS_S) -> list[tuple[str, float]]:
    """Convert per-bucket counts to the cumulative buckets that Prometheus expects."""
    ends = [*(str(step) for step in bounds_s), "+Inf"]
    return [(end, float(sum(steps[: n + 1]))) for n, end in enumerate(ends)]


def influx(metrics: Mapping[str, Any]) -> str:
    """Render InfluxDB lines: one per node, operation, agent and swarm with hosts."""
    at_ns = time.time_ns()
    node = {"node": metrics["node"]["name"] or metrics["node"]["id"][:8]}
    gauges = {name: metrics[section][key] for section, key, name, _ in _GAUGES}
    gauges |= {f"tasks_{state}": number for state, number in metrics["tasks"].items()}
    lines = [_line("mesh", node, gauges | {"cpu_seconds": metrics["node"]["cpu_s"]}, at_ns)]
    for name, timing in {"commit": metrics["storage"], **metrics["operations"]}.items():
        fields = {key: timing[key] for key in ("count", "failures", "mean_ms")}
        lines.append(_line("mesh_operation", node | {"name": name}, fields, at_ns))
    for agent in metrics["agents"]:
        fields = {key: agent[key] for key in ("completed", "mean_s", "busy")}
        lines.append(_line("mesh_agent", node | {"agent": agent["name"]}, fields, at_ns))
    for view in metrics.get("majorities", ()):
        tags = node | {"swarm": view["path"]}
        lines.append(_line("mesh_swarm", tags, _majority_figures(view), at_ns))
    return "".join(f"{line}\n" for line in lines)


def _tag(value: str) -> str:
    """Escape an InfluxDB tag value, in which spaces, commas and equals signs are special."""
    return _TAG.sub(r"\\\1", " ".join(value.split())) or "-"


def _line(name: str, tags: dict[str, str], fields: dict[str, Any], at_ns: int) -> str:
    tag_set = "".join(f",{key}={_tag(value)}" for key, value in tags.items())
    values = ",".join(
        f"{key}={float(value)!r}" for key, value in fields.items() if value is not None
    )
    return f"{name}{tag_set} {values} {at_ns}"
