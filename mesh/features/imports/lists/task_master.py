"""The `tasks.json` of task-master, with or without tags."""

from __future__ import annotations

from typing import Any, Final

from crdt.classes import define, field
from mesh.core.errors import UsageError
from mesh.features.imports.claude_flow.values import instant, text
from mesh.features.imports.items import LEGACY, Item
from mesh.features.imports.lists.json_record import is_empty
from mesh.features.imports.lists.parsed import ParsedList
from mesh.features.imports.lists.vocabulary import set_status
from mesh.worknode.syntax.fuzzy_match import priority_of

_STATUSES: Final = {"review": "pending"}
_DEFAULT_TAG: Final = "master"


def read_task_master(document: object) -> ParsedList:
    """
    Convert the `tasks.json` of the task-master tool to tasks and subtasks to import.

    Each of its named task lists (tags) becomes a folder, except the default one, `master`.

    Raises:
        UsageError: The document has no tasks.
    """
    parsed = ParsedList()
    has_tasks = False
    top = {"tasks": document} if isinstance(document, list) else document
    for key, value in top.items() if isinstance(top, dict) else ():
        tag = value if isinstance(value, dict) else {key: value}
        rows = tag.get("tasks")
        if isinstance(rows, list) and (not rows or any(map(_is_task, rows))):
            has_tasks = True
            _Tag(parsed, _DEFAULT_TAG if key == "tasks" else key).read(tag)
        elif not is_empty(value):
            parsed.skip(0, f"{key!r:.60} is not a list of tasks", text(value))
    if not has_tasks:
        raise UsageError(
            "no tasks in this JSON file",
            hint="use task-master's .taskmaster/tasks/tasks.json, a Trello export, "
            "or the output of `gh issue list --json`",
        )
    return parsed


def _is_task(row: object) -> bool:
    return isinstance(row, dict) and bool(row.keys() & {"id", "title"})


@define
class _Tag:
    parsed: ParsedList
    name: str
    #: Item ids by the number under which dependencies name them: `3` or `3.1`.
    ids: dict[str, str] = field(factory=dict)
    #: (item, its parent's number and a dot, dependency as written)
    dependencies: list[tuple[Item, str, str]] = field(factory=list)

    def read(self, tag: dict[str, Any]) -> None:
        extra = {key: value for key, value in tag.items() if key != "tasks" and not is_empty(value)}
        parent = ""
        if self.name != _DEFAULT_TAG:
            folder = Item(f"tag {self.name}", self.name, "folder")
            folder.fields["source_extra"] = extra or None
            parent = self.parsed.add(folder).id
        elif extra:
            self.parsed.skip(0, f"settings of the tag {self.name}", text(extra))
        self._read_tasks(tag["tasks"], parent, "")
        for item, prefix, other in self.dependencies:
            # In a subtask a plain number means a sibling, if there is one.
            sibling = self.ids.get(prefix + other) if "." not in other else None
            target = sibling if sibling not in {None, item.id} else self.ids.get(other, sibling)
            item.links.append(("blocks", target or f"{self.name} {other}"))

    def _read_tasks(self, rows: list[Any], parent: str, prefix: str) -> None:
        for row in rows:
            if not _is_task(row):
                self.parsed.skip(0, "a task without id or title", text(row) or "null")
                continue
            own_number = _number(row.get("id"))
            item = _item(
                row, f"{self.name} {prefix}{own_number}" if own_number else "", prefix + own_number
            )
            item.parent = parent
            number = prefix + own_number.removeprefix(prefix)
            self.ids.setdefault(number, self.parsed.add(item).id)
            needs = row.get("dependencies")
            others = needs if isinstance(needs, list) else _number(needs).replace(",", " ").split()
            self.dependencies += [
                (item, prefix, dependency) for dependency in map(_number, others) if dependency
            ]
            if isinstance(row.get("subtasks"), list):
                self._read_tasks(row["subtasks"], item.id, f"{prefix}{own_number or item.id[:40]}.")


def _item(row: dict[str, Any], key: str, number: str) -> Item:
    item = Item(key, text(row.get("title")) or f"Task {number}")
    paragraphs = (text(row.get(name)) for name in ("description", "details"))
    has_subtasks = isinstance(row.get("subtasks"), list)
    item.fields = {
        "description": "\n\n".join(filter(None, paragraphs)),
        "acceptance_criteria": text(row.get("testStrategy")),
        "priority": priority_of(text(row.get("priority"))),
        "updated_at": instant(row.get("updatedAt")),
        LEGACY: {name: row[name] for name in row if name != "subtasks" or not has_subtasks},
    }
    if row.get("priority") and item.fields["priority"] not in range(5):
        item.fields["priority"] = None
        item.warnings.append(f"priority {row['priority']!r:.40} is not recognized, kept as text")
    status = text(row.get("status"))
    set_status(item, status)
    if status in _STATUSES:
        item.fields["status"] = _STATUSES[status]
    return item


def _number(value: object) -> str:
    """Convert a task-master task id to text, so that 3.0, as some programs write it, gives `3`."""
    return text(int(value) if isinstance(value, float) and value.is_integer() else value).strip()
