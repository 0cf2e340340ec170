"""Operation specs for metrics and health checks."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

FAMILY: Final = Family(
    "monitoring",
    "Health",
    (
        Operation(
            "stats",
            "mesh.features.monitoring.stats:stats",
            (
                Argument(
                    "format",
                    choices=("prometheus", "influx"),
                    help="Print the metrics in the format of a monitoring system.",
                ),
            ),
            help="Show metrics for this node, its disk and its agents.",
            text="Gauges are measured now, and counters run from the node's start. Agent metrics "
            "cover the last hour.",
            answer="`node, mesh, disk, storage, operations, tasks, agents, workers`; with --format "
            "also `lines`",
            errors=((5, "the node is not running"),),
        ),
        Operation(
            "health",
            "mesh.features.monitoring.handlers:health",
            has_custom_command=True,
            help="Run this node's health checks.",
            text="Exits with code 1 if a critical check fails.",
            answer="a list of `check, ok, critical, took_ms, problems`",
            may="read",
        ),
        Operation(
            "index_check",
            "mesh.features.index.check:index_check",
            is_command=False,
            help="Check the search index, and rebuild it if it is damaged.",
            answer="`damage`, or null",
        ),
    ),
)
