"""Text output for plans."""

from __future__ import annotations

from typing import Any

from cli.output.render import one_line, short


def plan_add(data: dict[str, Any]) -> str:
    """
    Render a plan.

    It lists the files allowed in each phase, with an arrow at the current one. Then come the files
    that particular agents may change, and the maximum number of files per task.
    """
    lines = [f"{short(data)}  {one_line(data['title'])}  of {one_line(data['of'])}"]
    if data["phase"] is None:
        lines[0] += "  (ended)"
    for phase in data["phases"]:
        mark = "→" if phase["name"] == data["phase"] else " "
        lines.append(f"  {mark} {one_line(phase['name'])}: {one_line(', '.join(phase['files']))}")
    lines += [
        f"    {one_line(agent['name'])} may change {one_line(', '.join(agent['files']))}"
        for agent in data["agents"]
    ]
    if data["files_max"] is not None:
        lines.append(f"    a task may change {data['files_max']} files")
    if keep := data.get("keep"):
        what = "any file" if "**" in keep else one_line(", ".join(keep))
        lines.append(f"    a task may not delete or rename {what}")
    return "\n".join(lines)


plan_phase = plan_add


def plan_show(data: list[dict[str, Any]]) -> str:
    return "\n".join(map(plan_add, data)) or "no plan applies: any file may be changed"


def plan_check(data: list[dict[str, Any]]) -> str:
    return "\n".join(f"✓ {one_line(item['path'])} may be changed" for item in data)
