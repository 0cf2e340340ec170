"""Text output for processes."""

from __future__ import annotations

from typing import Any

from cli.output.render import UNKNOWN, known, one_line, table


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
            one["name"],
            known(one["node"]),
            known(one["pid"]),
            _state(one),
            known(one["started_at"]).replace("T", " ")[:16],
            size(one["memory_bytes"]),
            UNKNOWN if one["cpu_s"] is None else f"{one['cpu_s']:.0f} s",
            one_line(one["command"]),
        )
        for one in data
    ]
    header = ("NAME", "NODE", "PID", "STATE", "STARTED", "MEMORY", "CPU", "COMMAND")
    return table(rows, header) or "no processes are running"


def _state(one: dict[str, Any]) -> str:
    """Render a process's status, with its failed health check or the reason it ended."""
    status = str(one["status"])
    if one["healthy"] is False:
        return f"{status}, not responding"
    if one["exit_code"]:
        status += f" ({one['exit_code']})"
    return f"{status}: {one_line(one['reason'])}" if one["reason"] else status


def size(count: int | None) -> str:
    """Format a byte count with a binary unit."""
    if count is None:
        return UNKNOWN
    for unit, power in (("GiB", 30), ("MiB", 20), ("KiB", 10)):
        if count >= 1 << power:
            return f"{count / (1 << power):.1f} {unit}"
    return f"{count} B"
