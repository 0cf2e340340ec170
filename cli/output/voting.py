"""What people are shown of voters."""

from __future__ import annotations

from typing import Any

from cli.output.diagnostics import count
from cli.output.render import one_line, table


def voters_list(data: dict[str, Any]) -> str:
    """Each voter, and whether a majority is there."""
    if not data["voters"]:
        return "\n".join(["nobody votes here: mesh voters add NODE", *_stuck(data)])
    rows = [
        (
            f"{one_line(one['name'])} ({one['node_id'][:8]})",
            "here" if one["heard"] else "away",
            _voter_note(one),
        )
        for one in data["voters"]
    ]
    if not data["can_decide"]:
        last = (
            "no majority is here: exclusive tasks and decided fields wait, everything else goes on"
        )
    elif data["term"] is None:
        last = "can decide; nobody has asked lately"
    else:
        last = f"can decide; term {data['term']}"
    if stay := data.get("stay"):
        tasks = count(stay, "open task stays with its", "open tasks stay with their")
        last += (
            f"\n{tasks} earlier voters, as long as somebody is at work there or too few of those"
            " voters are here: say it again later"
        )
    for field in data.get("fields", ()):
        last += f"\n{_again(field)}"
    return "\n".join([table(rows, ("VOTER", "IS", "")), last, *_stuck(data)])


voters_add = voters_remove = voters_list


def _voter_note(voter: dict[str, Any]) -> str:
    if voter.get("abstains"):
        return "does not vote: restored or repaired"
    return "leads" if voter["leads"] else ""


def _stuck(data: dict[str, Any]) -> list[str]:
    tasks = data.get("stuck")
    if not tasks:
        return []
    causes = {"no_majority": "no majority without", "holder_away": "held by absent node"}
    rows = [
        (
            task["short"],
            one_line(task["title"]),
            f"{causes[task['cause']]} {one_line(', '.join(task['waits_for']))}",
        )
        for task in tasks
    ]
    return [
        f"\n{count(data['stuck_count'], 'exclusive task is', 'exclusive tasks are')} stuck:",
        table(rows, ("TASK", "TITLE", "CAUSE")),
        "if those nodes are permanently gone: mesh voters recover TASK (it may run twice)",
    ]


def voters_recover(data: dict[str, Any]) -> str:
    """Render what a recovery did, and its warning."""
    task, successor = data["task"], data["successor"]
    if successor is None:
        lines = [f"✓ released {task['short']}  {one_line(task['title'])}"]
    else:
        lines = [f"✓ replaced {task['short']} by {successor['short']}  {one_line(task['title'])}"]
    if removed := data["removed_voters"]:
        names = one_line(", ".join(removed))
        lines.append(f"removed from the voters: {names}; add others with `mesh voters add`")
    return "\n".join([*lines, f"warning: {data['warning']}"])


def levels_list(found: list[dict[str, Any]]) -> str:
    """Each field, and whether its voters are there."""
    if not found:
        return "all fields are written as usual: mesh levels set FIELD LEVEL"
    rows = [(one["field"], one["level"], _deciders(one)) for one in found]
    lines = [table(rows, ("FIELD", "LEVEL", "DECIDED BY"))]
    lines += [_again(one) for one in found if not one["as_named"]]
    return "\n".join(lines)


def _again(level: dict[str, Any]) -> str:
    """How a field gets the voters that are named now."""
    command = f"mesh levels set {one_line(level['field'])} {level['level']}"
    return f"others are named as voters by now; to let them decide: {command}"


def _deciders(level: dict[str, Any]) -> str:
    if not level["decided_by"]:
        return ""
    names = ", ".join(level["decided_by"])
    return names if level["can_decide"] else f"{names}: no majority is here"


levels_set = levels_list
