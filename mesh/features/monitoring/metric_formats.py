"""Figures as lines of monitoring systems: Prometheus' text format, InfluxDB's line protocol."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from mesh.core.timing import STEPS_S

if TYPE_CHECKING:
    from prometheus_client import Metric

#: Where each figure stands, its name and unit there, and what it is. Those that only grow are
#: counters.
_PLAIN: Final = (
    ("node", "uptime_s", "uptime_seconds", "Since the node's start."),
    ("node", "memory_bytes", "memory_bytes", "Memory that the node takes."),
    ("node", "processes", "processes", "Processes that the node looks after."),
    ("node", "writing", "writing", "1 while the disk takes what is written."),
    ("mesh", "members", "members", "Members of the mesh."),
    ("mesh", "connected", "peers_connected", "Peers with a connection."),
    ("mesh", "in_sync", "peers_in_sync", "Peers that were found equal."),
    ("mesh", "entries", "entries", "Entries that are held."),
    ("mesh", "worknodes", "worknodes", "Worknodes that are held."),
    ("mesh", "deferred", "entries_deferred", "Entries that wait for earlier ones."),
    ("mesh", "parked", "entries_parked", "Entries stamped in the future."),
    ("mesh", "inputs_waiting", "inputs_waiting", "What waits for the engine."),
    ("mesh", "subscribers", "subscribers", "Who follows events."),
    ("disk", "bytes", "disk_bytes", "What the home takes."),
    ("disk", "free_bytes", "disk_free_bytes", "What is free on the home's disk."),
)
_TAG: Final = re.compile(r"([,= \\])")


def prometheus(figures: Mapping[str, Any]) -> str:
    """The text that Prometheus scrapes."""
    from prometheus_client import generate_latest  # noqa: PLC0415 - half a second

    text: bytes = generate_latest(_Figures(figures))
    return text.decode()


class _Figures:
    """Stands for a registry: what is there at the moment."""

    def __init__(self, figures: Mapping[str, Any]) -> None:
        self._figures = figures

    def collect(self) -> Iterator[Metric]:
        from prometheus_client.core import (  # noqa: PLC0415 - as above
            CounterMetricFamily,
            GaugeMetricFamily,
            HistogramMetricFamily,
        )

        found = self._figures
        info = GaugeMetricFamily("mesh_node_info", "Which node it is.", labels=["node", "name"])
        info.add_metric([found["node"]["id"], found["node"]["name"]], 1)
        yield info
        for part, key, name, help_ in _PLAIN:
            if (value := found[part][key]) is not None:
                yield GaugeMetricFamily(f"mesh_{name}", help_, value=float(value))
        yield CounterMetricFamily(
            "mesh_cpu_seconds", "Processor time of the node.", value=found["node"]["cpu_s"]
        )
        tasks = GaugeMetricFamily("mesh_tasks", "Open tasks.", labels=["state"])
        for state, number in found["tasks"].items():
            tasks.add_metric([state], number)
        yield tasks
        timings = {"storage": {"commit": found["storage"]}, "operation": found["operations"]}
        for name, some in timings.items():
            took = HistogramMetricFamily(
                f"mesh_{name}_seconds", "How long each took.", labels=["name"]
            )
            failed = CounterMetricFamily(
                f"mesh_{name}_failures", "Those that were refused or failed.", labels=["name"]
            )
            for label, timing in some.items():
                took.add_metric([label], _buckets(timing["steps"]), timing["total_s"])
                failed.add_metric([label], timing["failures"])
            yield from (took, failed)
        done = GaugeMetricFamily(
            "mesh_agent_completed", "Tasks done within the last hour.", labels=["agent"]
        )
        busy = GaugeMetricFamily(
            "mesh_agent_busy_ratio", "Share of the last hour at work.", labels=["agent"]
        )
        for agent in found["agents"]:
            done.add_metric([agent["name"]], agent["completed"])
            busy.add_metric([agent["name"]], agent["busy"])
        yield from (done, busy)


def _buckets(steps: list[int]) -> list[tuple[str, float]]:
    """As Prometheus has them: how many took at most so long."""
    ends = [*(str(step) for step in STEPS_S), "+Inf"]
    return [(end, float(sum(steps[: n + 1]))) for n, end in enumerate(ends)]


def influx(figures: Mapping[str, Any]) -> str:
    """A line for the node, one for each kind of operation and one for each agent."""
    at_ns = time.time_ns()
    node = {"node": figures["node"]["name"] or figures["node"]["id"][:8]}
    plain = {name: figures[part][key] for part, key, name, _ in _PLAIN}
    plain |= {f"tasks_{state}": number for state, number in figures["tasks"].items()}
    lines = [_line("mesh", node, plain | {"cpu_seconds": figures["node"]["cpu_s"]}, at_ns)]
    for name, timing in {"commit": figures["storage"], **figures["operations"]}.items():
        fields = {key: timing[key] for key in ("count", "failures", "mean_ms")}
        lines.append(_line("mesh_operation", node | {"name": name}, fields, at_ns))
    for agent in figures["agents"]:
        fields = {key: agent[key] for key in ("completed", "mean_s", "busy")}
        lines.append(_line("mesh_agent", node | {"agent": agent["name"]}, fields, at_ns))
    return "".join(f"{line}\n" for line in lines)


def _tag(value: str) -> str:
    """Blanks, commas and signs of equality have a meaning there."""
    return _TAG.sub(r"\\\1", " ".join(value.split())) or "-"


def _line(name: str, tags: dict[str, str], fields: dict[str, Any], at_ns: int) -> str:
    marks = "".join(f",{key}={_tag(value)}" for key, value in tags.items())
    values = ",".join(
        f"{key}={float(value)!r}" for key, value in fields.items() if value is not None
    )
    return f"{name}{marks} {values} {at_ns}"
