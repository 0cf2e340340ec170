"""Text output of `review`, `pause` and `resume`."""

from __future__ import annotations

from typing import Any, Final

from cli.output.breakdowns import subtask_lines
from cli.output.render import done, one_line, or_dash, short, table

_COMMIT_CHARACTERS: Final = 10
_OUTCOMES: Final = {
    "done": ("approved and completed", ""),
    "review": ("approved", "it still has to pass its automated checks"),
    "landing": ("approved", "it is waiting to land"),
    "failed": ("rejected", "it has no retries left; requeue it with `mesh redrive`"),
}


def review(data: list[dict[str, Any]] | dict[str, Any]) -> str:
    if isinstance(data, dict) and "breakdown_approved" in data:
        if data["breakdown_approved"]:
            return done("approved the breakdown of", data) + "\n  its subtasks can start"
        return done("rejected the breakdown of", data) + "\n  an agent will propose another"
    if isinstance(data, dict):
        action, note = _OUTCOMES.get(data["stage"], ("rejected", "it returns to the queue"))
        return done(action, data) + (f"\n  {note}" if note else "")
    rows = [
        (
            short(item),
            " and ".join(item["awaits"]),
            or_dash(item["by"]),
            or_dash(item["commit"])[:_COMMIT_CHARACTERS],
            one_line(item["title"]),
        )
        for item in data
    ]
    listing = table(rows, ("ID", "AWAITS", "DELIVERED BY", "COMMIT", "TITLE"))
    if len(data) != 1:
        return listing or "nothing is in review"
    [item] = data
    lines = [listing, ""]
    lines += [f"result: {one_line(item['result'])}"] if item["result"] else []
    lines += [f"result: mesh show {item['document'][:12]}"] if item["document"] else []
    lines += [f"held:   {one_line(item['held'])}"] if item.get("held") else []
    lines += [f"files:  {one_line(', '.join(item['files']))}"] if item["files"] else []
    lines += (
        ["proposed subtasks:", *subtask_lines(item["subtasks"])] if item.get("subtasks") else []
    )
    return "\n".join([*lines, f"decide: mesh review {short(item)} --approve, or --reject TEXT"])


def pause(data: dict[str, Any]) -> str:
    running = f"\n  still running: {data['running']}" if data["running"] else ""
    return done("paused", data) + running


def resume(data: dict[str, Any]) -> str:
    return done("resumed", data)
