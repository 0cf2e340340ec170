"""Text output for reports, saved views and SQL."""

from __future__ import annotations

import shlex
from typing import Any, Final

from cli.output.budgets import usage_line
from cli.output.render import one_line, or_dash, span, table
from cli.output.worknodes import list_

#: The length of the longest bar, in characters.
_BAR: Final = 30
_DUPLICATES_SHOWN: Final = 20


def report(data: dict[str, Any]) -> str:
    """Render a bar for each stage, then the finished tasks by author."""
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
    if data.get("duplicates"):
        lines += ["", f"worked on more than once{when}: {data['duplicates']}"]
        for row in data["duplicated"][:_DUPLICATES_SHOWN]:
            lines.append(f"  {row['short']}  {row['why']:<20}  {one_line(row['title'])}")
    if data.get("usage", {}).get("runs"):
        lines += ["", f"usage{when}: {usage_line(data['usage'])}"]
    if data["estimate_s"]:
        lines += ["", f"estimated {span(data['estimate_s'])}, took {span(data['took_s'])}"]
    lines += [f"{name}: {total:,.2f}" for name, total in data["sums"].items()]
    return "\n".join(lines)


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
