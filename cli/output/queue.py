"""Text output for dependencies, assignment and requeueing."""

from __future__ import annotations

from typing import Any

from cli.output.render import done, one_line, or_dash, short


def assign(data: dict[str, Any]) -> str:
    who = ", ".join(map(one_line, data["fields"].get("assignees") or ())) or "nobody"
    return f"{done('assigned', data)}  to {who}"


def handoff(data: dict[str, Any]) -> str:
    return done("handed over", data)


def redrive(data: list[dict[str, Any]]) -> str:
    return "\n".join(done("requeued", item) for item in data) or "nothing has failed"


def wait(data: dict[str, Any]) -> str:
    return f"{short(data)} is {or_dash(data['status'])}"


def dep_add(data: dict[str, Any]) -> str:
    """Render a task whose dependencies were changed, and what now blocks it, if anything."""
    return f"{done('changed', data)}  {data['why'] or 'can be started'}"


dep_remove = dep_waive = dep_add


def dep_tree(data: list[dict[str, Any]]) -> str:
    """Render a task's dependencies as an indented tree, marking those that are done."""
    lines = []
    for item in data:
        mark = " " if item["is_open"] else "✓"
        waived = "  (waived)" if item["waived"] else ""
        title = one_line(item["title"])
        lines.append(
            f"{mark} {'  ' * item['depth']}{short(item)}  {title}  "
            f"[{or_dash(item['status'])}]{waived}"
        )
    return "\n".join(lines)


def artifacts(data: list[dict[str, Any]]) -> str:
    """Render the results and files that tasks produced, each below its task's title."""
    lines = []
    for item in data:
        of, branch = item["task"], f", branch {item['branch']}" if item["branch"] else ""
        lines.append(f"{short(of)} {one_line(of['title'])}: {item['kind']} by {item['by']}{branch}")
        lines += [f"    {line}" for line in _artifact_text(item).splitlines()]
    return "\n".join(lines) or "no results or files"


def _artifact_text(artifact: dict[str, Any]) -> str:
    # A node that still runs an earlier version sends neither key.
    if artifact.get("path"):
        return f"✓ saved {one_line(artifact['path'])}"
    if (file := artifact.get("file")) and file["state"] != "available":
        return f"{one_line(file['name'])} ({file['state']})"
    return str(artifact["text"] or artifact["title"])
