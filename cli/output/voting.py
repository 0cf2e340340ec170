"""Text output for voters and consistency levels."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeGuard

from cli.output.diagnostics import count
from cli.output.render import one_line, table

if TYPE_CHECKING:
    from mesh.features.voting.levels import FieldLevel
    from mesh.features.voting.recovery import Recovery
    from mesh.features.voting.voters import StaleLevel, VotersChange, VotersView, VoterView


def voters_list(data: VotersView | VotersChange) -> str:
    """Render the mesh's voters, and whether a majority of them is reachable."""
    if not data["voters"]:
        return "\n".join(["no voters are configured: mesh voters add NODE", *_stuck(data)])
    rows = [
        (
            f"{one_line(voter['name'])} ({voter['node_id'][:8]})",
            "here" if voter["heard"] else "away",
            _voter_note(voter),
        )
        for voter in data["voters"]
    ]
    if not data["can_decide"]:
        last = "no majority is reachable: only exclusive tasks and consensus fields have to wait"
    elif data["term"] is None:
        last = "a majority is reachable; no recent requests"
    else:
        last = f"a majority is reachable; Raft term {data['term']}"
    if _is_change(data):
        last += _left_behind(data)
    return "\n".join([table(rows, ("VOTER", "IS", "")), last, *_stuck(data)])


voters_add = voters_remove = voters_list


def _is_change(data: VotersView) -> TypeGuard[VotersChange]:
    return "stay" in data or "fields" in data


def _left_behind(data: VotersChange) -> str:
    """Name the tasks and fields that keep their earlier voters."""
    text = ""
    if stay := data.get("stay"):
        tasks = count(stay, "open task stays with its", "open tasks stay with their")
        text += (
            f"\n{tasks} earlier voters while claimed, or while too few of those voters are "
            "reachable: repeat the command later"
        )
    for field in data.get("fields", ()):
        text += f"\n{_new_voters_hint(field)}"
    return text


def _voter_note(voter: VoterView) -> str:
    if voter.get("abstains"):
        return "does not vote: restored or repaired"
    return "leads" if voter["leads"] else ""


def _stuck(data: VotersView) -> list[str]:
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


def voters_recover(data: Recovery) -> str:
    """
    Render how `mesh voters recover` freed a task whose claim depended on nodes that are gone.

    The task was released or replaced by a copy, and the warning about that is included.
    """
    task = data["task"]
    successor = data["successor"]
    if successor is None:
        lines = [f"✓ released {task['short']}  {one_line(task['title'])}"]
    else:
        lines = [f"✓ replaced {task['short']} by {successor['short']}  {one_line(task['title'])}"]
    if removed := data["removed_voters"]:
        names = one_line(", ".join(removed))
        lines.append(f"removed from the voters: {names}; add others with `mesh voters add`")
    return "\n".join([*lines, f"warning: {data['warning']}"])


def levels_list(found: list[FieldLevel]) -> str:
    """
    Render each field's consistency level as a table.

    For a field decided by vote, it lists the voters, and notes if no majority of them is reachable.
    """
    if not found:
        return "all fields have the default level: mesh levels set FIELD LEVEL"
    rows = [(item["field"], item["level"], _deciders(item)) for item in found]
    lines = [table(rows, ("FIELD", "LEVEL", "DECIDED BY"))]
    lines += [_new_voters_hint(item) for item in found if not item["as_named"]]
    return "\n".join(lines)


def _new_voters_hint(level: FieldLevel | StaleLevel) -> str:
    """
    Return a hint with the command that switches a field to the mesh's current voters.

    The field keeps the voters of the time when its level was set, and they have changed since.
    """
    command = f"mesh levels set {one_line(level['field'])} {level['level']}"
    return f"the voters have changed; to use the new ones: {command}"


def _deciders(level: FieldLevel) -> str:
    if not level["decided_by"]:
        return ""
    names = ", ".join(level["decided_by"])
    return names if level["can_decide"] else f"{names}: no majority is reachable"


levels_set = levels_list
