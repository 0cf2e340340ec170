"""Text output for the handlers of an app."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cli.output.render import table

if TYPE_CHECKING:
    from mesh.features.reporting.handlers import Report

_SHOWN_MAX: Final = 10


def handler_lines(report: Report) -> list[str]:
    """Return a report's table of the handlers that have open tasks."""
    rows = report.get("handlers", [])
    cells = [
        (it["handler"], f"{it['open']:,}", f"{it['running']:,}", f"{it['failed']:,}")
        for it in rows[:_SHOWN_MAX]
    ]
    if not cells:
        return []
    lines = ["", *table(cells, ("HANDLER", "OPEN", "RUNNING", "FAILED")).splitlines()]
    others = len(rows) - len(cells)
    return [*lines, f"and {others:,} more: mesh report --json"] if others else lines
