"""Text output for reports, saved views and SQL."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from typing import Any, Final

from cli.output.policy import usage_line
from cli.output.render import one_line, or_dash, table, truncate
from cli.output.reporting import cause_lines, flag_texts, queues, task_line
from cli.output.tree import list_
from mesh.core.durations import span

#: The length of the longest bar, in characters.
_BAR: Final = 30
#: Tasks named in each list of a report.
_TASKS_SHOWN: Final = 20
_LANDINGS: Final = {
    "checked": "landed and checked",
    "unchecked": "landed without a check",
    "no_changes": "without changes",
    "found": "found on the target unchecked",
    "no_receipt": "landed with no receipt",
    "merged": "merged on the forge",
}


def report(data: dict[str, Any]) -> str:
    """Render `mesh report`: what needs a person, what was finished, what was unusual, the cost."""
    if "queues" in data:
        return queues(data["queues"])
    percent = "" if data["percent"] is None else f", {data['percent']} % done"
    tasks = f"{data['tasks']} task{'' if data['tasks'] == 1 else 's'}"
    counts = data.get("by_stage") or data["by_status"]
    when = f" since {data['since'][:10]}" if data["since"] else ""
    lines = [f"{one_line(data['of']['title'])}: {tasks}{percent}"]
    # Older nodes send neither `causes` nor the account of landings.
    if "causes" in data:
        lines += _causes(data["causes"])
    else:
        lines += _failed(data.get("failed", []), counts.get("failed", 0))
    lines += ["", f"finished{when}: {data['finished']}{landing_counts(data)}"]
    lines += _finished(data["last"], data["finished"])
    lines += _listed(
        f"goals{when}", data.get("goals", []), lambda goal: goal["judgement"]["summary"]
    )
    lines += _listed(
        f"flagged{when}", data.get("flagged", []), lambda task: "; ".join(flag_texts(task))
    )
    lines += _listed(f"returned by a lander{when}", data.get("returned", []), _returns)
    if data.get("duplicates"):
        lines += ["", f"worked on more than once{when}: {data['duplicates']}"]
        for row in data["duplicated"][:_TASKS_SHOWN]:
            lines.append(f"  {row['short']}  {row['why']:<20}  {one_line(row['title'])}")
    if data.get("usage", {}).get("runs"):
        lines += ["", f"usage{when}: {usage_line(data['usage'])}"]
    lines += ["", "finished by:"] if data["by"] else []
    for row in data["by"]:
        who = f"{one_line(row['who'])}{' (agent)' if row['is_agent'] else ''}"
        lines.append(f"  {row['finished']:>6}  {who:<30} {span(row['took_s'])}")
    lines += ["", "stages now:"] if counts else []
    most = max(counts.values(), default=1)
    for status, count in counts.items():
        lines.append(f"  {or_dash(status):<12} {count:>6}  {'█' * max(1, _BAR * count // most)}")
    if data["estimate_s"]:
        lines += ["", f"estimated {span(data['estimate_s'])}, took {span(data['took_s'])}"]
    lines += [f"{name}: {total:,.2f}" for name, total in data["sums"].items()]
    return "\n".join(lines)


def _causes(causes: list[dict[str, Any]]) -> list[str]:
    urgent = [f"  {line}" for line in cause_lines(c for c in causes if c["needs_person"])]
    others = [f"  {line}" for line in cause_lines(c for c in causes if not c["needs_person"])]
    lines = ["", "needs a person:", *urgent] if urgent else ["", "nothing needs a person"]
    return lines + (["", "waiting:", *others] if others else [])


def landing_counts(data: dict[str, Any]) -> str:
    """Return how a period's tasks landed, in parentheses; nothing if none did."""
    counts = data.get("landings", {}).items()
    text = ", ".join(f"{count} {_LANDINGS.get(status, status)}" for status, count in counts)
    return text and f" ({'of the latest: ' if data['is_partial'] else ''}{text})"


def _finished(tasks: list[dict[str, Any]], total: int) -> list[str]:
    lines = []
    for task in tasks[:_TASKS_SHOWN]:
        took = "" if task["took_s"] is None else span(task["took_s"])
        how = task["landing"]["summary"] if task.get("landing") else ""
        how = how or (f"landed on {task['landed_on']}" if task.get("landed_on") else "")
        how = ", ".join(filter(None, (one_line(how), "flagged" if task.get("flags") else "")))
        title = truncate(one_line(task["title"]))
        link = f"  {pull['url']}" if (pull := task.get("pull_request")) else ""
        lines.append(f"  {task['short']}  {took:>7}  {title}{how and f'  ({how})'}{link}")
    if total > _TASKS_SHOWN:
        lines.append(f"  and {total - _TASKS_SHOWN} more: mesh list --stage done")
    return lines


def _listed(
    title: str, tasks: list[dict[str, Any]], describe: Callable[[dict[str, Any]], str]
) -> list[str]:
    lines = [f"  {task_line(task)}: {describe(task)}" for task in tasks[:_TASKS_SHOWN]]
    if len(tasks) > _TASKS_SHOWN:
        lines.append(f"  and {len(tasks) - _TASKS_SHOWN} more: mesh report --json")
    return ["", f"{title}: {len(tasks)}", *lines] if tasks else []


def _returns(task: dict[str, Any]) -> str:
    causes = ", ".join(f"{count} {one_line(cause)}" for cause, count in task["returns"].items())
    return f"{causes}; now {task['stage']}; last: {truncate(one_line(task['reason']), 100)}"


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
