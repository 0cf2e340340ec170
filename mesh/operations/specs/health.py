"""Rows: how this node does."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

FAMILY: Final = Family(
    "health",
    "Health",
    (
        Operation(
            "stats",
            "mesh.features.monitoring.stats:stats",
            (
                Argument(
                    "format",
                    choices=("prometheus", "influx"),
                    help="As the lines of a monitoring system.",
                ),
            ),
            help="Figures of this node, its disk, and its agents' work.",
            text="Measured now, or counted since the node's start; of agents it is the last hour.",
            answer="`node, mesh, disk, storage, operations, tasks, agents`; with --format also "
            "`lines`",
            errors=((5, "the node is not running"),),
        ),
        Operation(
            "health",
            "mesh.features.monitoring.handlers:health",
            is_by_hand=True,
            help="Check this node now.",
            text="Exit code 1 if a critical check fails.",
            answer="a list of `check, ok, critical, took_ms, problems`",
            may="read",
        ),
    ),
)
