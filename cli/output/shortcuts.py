"""Text output of the everyday shortcuts."""

from __future__ import annotations

from typing import Any

from cli.output import tasks, worknodes
from cli.output.render import done, one_line, or_dash, short, table, truncate
from cli.output.waits import wait_lines

edit = worknodes.update


def close(data: dict[str, Any]) -> str:
    return tasks.done(data) if "claim" in data else done("closed", data)


def reopen(data: dict[str, Any]) -> str:
    return done("reopened", data)


def cancel(data: dict[str, Any]) -> str:
    return done("cancelled", data)


def defer(data: dict[str, Any]) -> str:
    until = data["fields"].get("not_before")
    return f"{done('deferred', data)}  until {until}" if until else done("undeferred", data)


def delete(data: dict[str, Any]) -> str:
    return f"{done('archived', data)}\n  restore it with: mesh unarchive {short(data)}"


def unarchive(data: dict[str, Any]) -> str:
    return f"{done('restored', data)}  to {one_line(data['path'])}"


def why(causes: list[dict[str, Any]]) -> str:
    lines = []
    for item in causes:
        indent = "  " * item["depth"]
        lines.append(
            f"{indent}{short(item)}  {one_line(item['title'])}: {item['why'] or 'is ready'}"
        )
        # Older nodes do not send `wait`.
        lines += [f"{indent}    {line}" for line in wait_lines(item.get("wait"), item["why"])]
    return "\n".join(lines)


def log(rows: list[dict[str, Any]]) -> str:
    lines = [
        (
            f"{row['at'][:19]}Z",
            or_dash(row["by"]),
            truncate(one_line(" ".join([row["action"], ", ".join(row["fields"])]))),
            short(row),
            truncate(one_line(row["title"])),
        )
        for row in rows
    ]
    return table(lines, ("AT", "BY", "ACTION", "ID", "TITLE")) or "no activity"


def batch(created: list[dict[str, Any]]) -> str:
    lines = [f"{'  ' * item['depth']}{short(item)}  {one_line(item['title'])}" for item in created]
    return "\n".join([f"✓ created {len(created)}", *lines])
