"""Text output for claiming and finishing tasks."""

from __future__ import annotations

from typing import Any

from cli.output.memory import known_fixes
from cli.output.render import done as confirmation
from cli.output.render import elapsed, one_line, or_dash, seconds_since, short, table
from cli.output.worknodes import list_


def ready(data: list[dict[str, Any]] | dict[str, Any] | None) -> str:
    """Render `mesh ready`: the tasks that can start, or with --claim the one that was claimed."""
    if data is None:
        return "nothing is ready"
    if isinstance(data, dict):
        return list_(data) if "more" in data else claim(data)
    if data and "why" in data[0]:
        rows = [(short(item), item["title"], item["why"] or "ready") for item in data]
        return table(rows, ("ID", "TITLE", "WHY"))
    return list_(data) if data else "nothing is ready"


def steal(data: dict[str, Any] | None) -> str:
    if data is not None and "allowed" in data:
        verb = "accepts" if data["allowed"] else "no longer accepts"
        return f"✓ {one_line(data['swarm']['title'])} {verb} helpers from other regions"
    return "no other region has anything ready" if data is None else claim(data)


def claim(data: dict[str, Any]) -> str:
    return confirmation("claimed", data)


def renew(data: dict[str, Any]) -> str:
    holder = data["claim"]
    if holder is None:
        return f"{short(data)} is not claimed"
    whose = "you hold" if holder["won"] else f"{one_line(holder['name'])} holds"
    return f"{whose} {short(data)} since {holder['since']}"


def release(data: dict[str, Any]) -> str:
    return confirmation("released", data)


def progress(data: dict[str, Any]) -> str:
    return f"{confirmation('noted', data)}  {or_dash(data['fields'].get('progress'), ' %')}"


def done(data: dict[str, Any]) -> str:
    """
    Render `mesh done`: whether the task is complete or still awaits review or merging.

    Also shown are another agent that finished it first, and the next task if one was claimed.
    """
    is_duplicate = data["alternates"] and (data["claim"] or {}).get("told") != "completed"
    lines = [confirmation("completed", data)]
    if "checked_by" in data:
        lines = [
            confirmation("delivered", data),
            f"  in review: see check {short(data['checked_by'])}",
        ]
    elif data.get("stage") == "review":
        lines = [confirmation("delivered", data), f"  in review: mesh review {short(data)}"]
    elif data.get("stage") == "landing":
        lines = [confirmation("delivered", data), "  it is completed when it has landed"]
    if is_duplicate:
        lines.append(
            f"  {one_line(data['result']['by'])} completed it first; your result is kept too"
        )
    if "next" in data:
        lines.append("nothing more is ready" if data["next"] is None else claim(data["next"]))
    return "\n".join(lines)


def fail(data: dict[str, Any]) -> str:
    """Render the confirmation that a task failed, and any recorded fixes of similar errors."""
    line = f"{confirmation('failed', data)}  [{one_line(data['status'])}]"
    return "\n".join([line, *known_fixes(data.get("known", []))])


def backlog(data: dict[str, int]) -> str:
    return ", ".join(f"{number} {name}" for name, number in data.items())


def agents(data: list[dict[str, Any]]) -> str:
    rows = [
        (
            or_dash(item["name"]),
            or_dash(item["node"]),
            item["state"],
            or_dash(item["progress"], " %"),
            elapsed(seconds_since(item["since"])),
            f"{short(item['task'])}  {one_line(item['task']['title'])}",
        )
        for item in data
    ]
    return table(rows, ("AGENT", "NODE", "STATE", "DONE", "FOR", "TASK")) or "no agent is working"


def regions(data: list[dict[str, Any]]) -> str:
    keys = ("nodes", "agents", "ready", "running", "idle")
    rows = [
        (
            one_line(item["region"]) or "(none)",
            *(str(item[key]) for key in keys),
            or_dash(item["heard_s"], " s ago"),
            ", ".join(f"{one_line(name)} {count}" for name, count in item["helped"].items()),
        )
        for item in data
    ]
    return table(rows, ("REGION", *(key.upper() for key in keys), "HEARD", "HELPED"))
