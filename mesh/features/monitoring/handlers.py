"""The operation `health`."""

from __future__ import annotations

from typing import Any

import trio

from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.monitor import backup_folder_of, look
from mesh.operations.context import Context


async def health(context: Context, _: dict[str, Any]) -> Any:
    """Every check, made now."""
    found = []
    folder = backup_folder_of(context.node)
    for check in CHECKS:
        began_s = trio.current_time()
        problems = await look(context.node, check, folder)
        found.append(
            {
                "check": check.name,
                "ok": not problems,
                "critical": check.is_critical,
                "took_ms": round(1000 * (trio.current_time() - began_s), 1),
                "problems": [{"found": one.found, "remedy": one.remedy} for one in problems],
            }
        )
    return found
