"""Text output of `mesh redact`."""

from __future__ import annotations

from typing import Any

from cli.output.render import done


def redact(data: dict[str, Any]) -> str:
    if not data["redacted"]:
        return done("no longer redacted in", data)
    return (
        "Rotate this secret now: its bytes stay in the log and backups of every member.\n"
        f"{done('redacted in', data)}\n"
        "  It is hidden in all items. Nodes of 0.1.0 still show it in comments and history."
    )
