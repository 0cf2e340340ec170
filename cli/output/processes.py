"""What people are shown of processes."""

from __future__ import annotations

from typing import Any

from cli.output.render import UNKNOWN, known, one_line, table


def spawn(data: dict[str, Any]) -> str:
    """Which process it is, and how to see what it does."""
    pid = "" if data["pid"] is None else f"  (process {data['pid']})"
    return f"✓ {data['name']} is {data['status']}{pid}"


register = restart = spawn


def stop(data: dict[str, Any]) -> str:
    return f"✓ {data['name']} is {data['status']}"


def logs(data: dict[str, Any]) -> str:
    return str(data["text"]).rstrip("\n")


def ps(data: list[dict[str, Any]]) -> str:
    """One line for each."""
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
    return table(rows, header) or "no process runs"


def _state(one: dict[str, Any]) -> str:
    """With the reason of an end; a process that does not answer is none that runs well."""
    status = str(one["status"])
    if one["healthy"] is False:
        return f"{status}, does not answer"
    if one["exit_code"]:
        status += f" ({one['exit_code']})"
    return f"{status}: {one_line(one['reason'])}" if one["reason"] else status


def size(count: int | None) -> str:
    """Bytes as people read them."""
    if count is None:
        return UNKNOWN
    for unit, power in (("GiB", 30), ("MiB", 20), ("KiB", 10)):
        if count >= 1 << power:
            return f"{count / (1 << power):.1f} {unit}"
    return f"{count} B"
