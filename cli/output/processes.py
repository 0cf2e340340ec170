"""Text output for processes."""

from __future__ import annotations

from typing import Any

from cli.output.render import UNKNOWN, one_line, or_dash, table


def spawn(data: dict[str, Any]) -> str:
    pid = "" if data["pid"] is None else f"  (process {data['pid']})"
    return f"✓ {data['name']} is {data['status']}{pid}"


register = restart = spawn


def stop(data: dict[str, Any]) -> str:
    return f"✓ {data['name']} is {data['status']}"


def logs(data: dict[str, Any]) -> str:
    return str(data["text"]).rstrip("\n")


def ps(data: list[dict[str, Any]]) -> str:
    rows = [
        (
            process["name"],
            or_dash(process["node"]),
            or_dash(process["pid"]),
            _state(process),
            or_dash(process["started_at"]).replace("T", " ")[:16],
            size(process["memory_bytes"]),
            UNKNOWN if process["cpu_s"] is None else f"{process['cpu_s']:.0f} s",
            one_line(process["command"]),
        )
        for process in data
    ]
    header = ("NAME", "NODE", "PID", "STATE", "STARTED", "MEMORY", "CPU", "COMMAND")
    return table(rows, header) or "no processes are running"


def _state(process: dict[str, Any]) -> str:
    """Render the status of a program that the node runs, with its failed check or why it ended."""
    status = str(process["status"])
    if process["healthy"] is False:
        return f"{status}, not responding"
    if process["exit_code"]:
        status += f" ({process['exit_code']})"
    return f"{status}: {one_line(process['reason'])}" if process["reason"] else status


def size(count: int | None) -> str:
    """Format a byte count with a binary unit."""
    if count is None:
        return UNKNOWN
    for unit, power in (("GiB", 30), ("MiB", 20), ("KiB", 10)):
        if count >= 1 << power:
            return f"{count / (1 << power):.1f} {unit}"
    return f"{count} B"
