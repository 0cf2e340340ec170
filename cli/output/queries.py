"""Text output for reports, saved views and SQL."""

from __future__ import annotations

import shlex
from typing import Any, Final

from cli.output.budgets import usage_line
from cli.output.render import one_line, or_dash, table, truncate
from cli.output.worknodes import list_
from mesh.core.durations import span

#: The length of the longest bar, in characters.
_BAR: Final = 30
#: Tasks named in each list of a report.
_TASKS_SHOWN: Final = 20


def report(data: dict[str, Any]) -> str:
    """Render `mesh report`: a bar chart of task states, who finished how many, and failures."""
    percent = "" if data["percent"] is None else f", {data['percent']} % done"
    tasks = f"{data['tasks']} task{'' if data['tasks'] == 1 else 's'}"
    lines = [
        f"{one_line(data['of']['title'])}: {tasks}{percent}",
        "",
    ]
    counts = data.get("by_stage") or data["by_status"]
    most = max(counts.values(), default=1)
    for status, count in counts.items():
        lines.append(f"  {or_dash(status):<12} {count:>6}  {'█' * max(1, _BAR * count // most)}")
    when = f" since {data['since'][:10]}" if data["since"] else ""
    lines += ["", f"finished{when}: {data['finished']}"]
    for row in data["by"]:
        who = f"{one_line(row['who'])}{' (agent)' if row['is_agent'] else ''}"
        lines.append(f"  {row['finished']:>6}  {who:<30} {span(row['took_s'])}")
    lines += _finished(data["last"], data["finished"])
    # Older nodes do not send this key.
    lines += _failed(data.get("failed", []), counts.get("failed", 0))
    if data.get("duplicates"):
        lines += ["", f"worked on more than once{when}: {data['duplicates']}"]
        for row in data["duplicated"][:_TASKS_SHOWN]:
            lines.append(f"  {row['short']}  {row['why']:<20}  {one_line(row['title'])}")
    if data.get("usage", {}).get("runs"):
        lines += ["", f"usage{when}: {usage_line(data['usage'])}"]
    if data["estimate_s"]:
        lines += ["", f"estimated {span(data['estimate_s'])}, took {span(data['took_s'])}"]
    lines += [f"{name}: {total:,.2f}" for name, total in data["sums"].items()]
    return "\n".join(lines)


def _finished(tasks: list[dict[str, Any]], total: int) -> list[str]:
    lines = ["", "latest finished:"] if tasks else []
    for task in tasks[:_TASKS_SHOWN]:
        took = "" if task["took_s"] is None else span(task["took_s"])
        landed = f"  (landed on {one_line(task['landed_on'])})" if task.get("landed_on") else ""
        lines.append(f"  {task['short']}  {took:>7}  {truncate(one_line(task['title']))}{landed}")
    if total > _TASKS_SHOWN:
        lines.append(f"  and {total - _TASKS_SHOWN} more: mesh list --stage done")
    return lines


def _failed(tasks: list[dict[str, Any]], total: int) -> list[str]:
    if not tasks:
        return []
    lines = ["", f"failed: {total}; to try again: mesh redrive TASK"]
    for task in tasks[:_TASKS_SHOWN]:
        reason = f": {truncate(one_line(task['reason']))}" if task["reason"] else ""
        lines.append(f"  {task['short']}  {truncate(one_line(task['title']))}{reason}")
    if total > _TASKS_SHOWN:
        lines.append(f"  and {total - _TASKS_SHOWN} more: mesh list --stage failed")
    return lines


def view_save(data: dict[str, Any]) -> str:
    return f"✓ saved: mesh view show {shlex.quote(one_line(data['name']))}"


def view_list(data: list[dict[str, Any]]) -> str:
    rows = [[or_dash(item[name]) for name in ("name", "where", "sort", "fields")] for item in data]
    return table(rows, ("NAME", "WHERE", "SORT", "FIELDS")) or "no saved views"


view_show = list_


def sql(data: dict[str, Any]) -> str:
    if "file" in data:
        return f"✓ {data['file']}: {data['worknodes']} items"
    rows = [[or_dash(cell) for cell in row] for row in data["rows"]]
    return table(rows, data["columns"]) or "no rows"
