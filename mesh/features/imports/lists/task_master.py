"""The `tasks.json` of task-master, with its tags or without."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from mesh.core.errors import UsageError
from mesh.features.imports.claude_flow.values import instant, text
from mesh.features.imports.items import LEGACY, Item
from mesh.features.imports.lists.texts import set_status
from mesh.worknode.fuzzy_match import priority_of

_STATES = {"deferred": "blocked", "review": "pending"}


def read_task_master(said: str) -> list[Item]:
    """
    All tasks, each below its tag if there are several, with their subtasks.

    Raises:
        UsageError: It is not such a file.
    """
    try:
        found = json.loads(said)
    except (ValueError, RecursionError) as error:
        raise UsageError(
            f"this is not whole JSON: {error}",
            hint="lines of JSON, one task each: mesh import beads",
        ) from None
    lists = dict(_lists(found))
    if not lists:
        raise UsageError(
            "no tasks in this JSON", hint="task-master keeps them in .taskmaster/tasks/tasks.json"
        )
    items: list[Item] = []
    for tag, rows in lists.items():
        above = ""
        if tag != "master":
            above = f"tag {tag}"
            items.append(Item(above, tag, "folder"))
        for row in rows:
            items += _tasks(row, tag, above, "")
    return items


def _lists(found: Any) -> Iterator[tuple[str, list[dict[str, Any]]]]:
    if isinstance(found, list):
        found = {"tasks": found}
    for tag, said in found.items() if isinstance(found, dict) else ():
        rows = said.get("tasks") if isinstance(said, dict) else said if tag == "tasks" else None
        if isinstance(rows, list) and all(isinstance(row, dict) and "id" in row for row in rows):
            yield ("master" if tag == "tasks" else tag), rows


def _tasks(row: dict[str, Any], tag: str, above: str, prefix: str) -> Iterator[Item]:
    """A task and what is below it. Subtasks are numbered within their task, and so say others."""
    number = f"{prefix}{_id(row['id'])}"
    item = Item(f"{tag} {number}", text(row.get("title")) or f"Task {number}", parent=above)
    below = row.get("subtasks")
    rows = [each for each in below if isinstance(each, dict)] if isinstance(below, list) else []
    about = (text(row.get(name)) for name in ("description", "details"))
    item.fields = {
        "description": "\n\n".join(filter(None, about)),
        "acceptance_criteria": text(row.get("testStrategy")),
        "priority": priority_of(text(row.get("priority"))),
        "updated_at": instant(row.get("updatedAt")),
        LEGACY: {name: said for name, said in row.items() if name != "subtasks"},
    }
    if row.get("priority") and item.fields["priority"] is None:
        item.warnings.append(f"priority {row['priority']!r:.40} is not understood")
    word = text(row.get("status"))
    set_status(item, word)
    if word in _STATES:
        item.fields["status"] = _STATES[word]
    for other in map(_id, row.get("dependencies") or ()):
        if not other:
            continue
        # A plain number in a subtask is a sibling; `3.1` and what stands above are whole.
        named = other if "." in other or not prefix else f"{prefix}{other}"
        item.links.append(("blocks", f"{tag} {named}"))
    yield item
    for each in rows:
        if "id" in each:
            yield from _tasks(each, tag, item.id, f"{number}.")


def _id(said: Any) -> str:
    """An id as text: some programs write 3 as 3.0."""
    return text(int(said) if isinstance(said, float) and said.is_integer() else said)
