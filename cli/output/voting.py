"""What people are shown of voters."""

from __future__ import annotations

from typing import Any

from cli.output.diagnostics import count
from cli.output.render import one_line, table


def voters_list(data: dict[str, Any]) -> str:
    """Each voter, and whether a majority is there."""
    if not data["voters"]:
        return "nobody votes here: mesh voters add NODE"
    rows = [
        (
            f"{one_line(one['name'])} ({one['node_id'][:8]})",
            "here" if one["heard"] else "away",
            "leads" if one["leads"] else "",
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
    return f"{table(rows, ('VOTER', 'IS', ''))}\n{last}"


voters_add = voters_remove = voters_list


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
