"""Text output for processes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.output.render import UNKNOWN, one_line, or_dash, table

if TYPE_CHECKING:
    from mesh.features.files.log_reader import LogChunk
    from mesh.features.processes.handlers import ProcessView


def spawn(data: ProcessView) -> str:
    pid = "" if data["pid"] is None else f"  (process {data['pid']})"
    return f"✓ {data['name']} is {data['status']!s}{pid}"


register = restart = spawn


def stop(data: ProcessView) -> str:
    return f"✓ {data['name']} is {data['status']!s}"


def logs(data: LogChunk) -> str:
    return data["text"].rstrip("\n")


def ps(data: list[ProcessView]) -> str:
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


def _state(process: ProcessView) -> str:
    """Render the status of a program that the node runs, with its failed check or why it ended."""
    status = str(process["status"])
    if process["healthy"] is False:
        return f"{status}, not responding"
    if process["exit_code"]:
        status += f" ({process['exit_code']!s})"
    return f"{status}: {one_line(process['reason'])}" if process["reason"] else status


def size(count: int | None) -> str:
    """Format a byte count with a binary unit."""
    if count is None:
        return UNKNOWN
    for unit, power in (("GiB", 30), ("MiB", 20), ("KiB", 10)):
        if count >= 1 << power:
            return f"{count / (1 << power):.1f} {unit}"
    return f"{count} B"
