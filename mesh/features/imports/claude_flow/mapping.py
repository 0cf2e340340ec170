"""
Conversion of Claude Flow's rows to swarms, agents, tasks, results, decisions, notes and comments.

One file may mix the tables of several versions, so columns have several names. Each item keeps its
complete row. A row of an unknown type becomes a document in a folder named after its data file.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from typing import Any, Final

from crdt.classes import define, field
from mesh.features.imports import statuses
from mesh.features.imports.claude_flow.stores import Row
from mesh.features.imports.claude_flow.values import (
    GONE,
    HELD,
    STATUSES,
    fields_of,
    instant,
    priority,
    state,
    text,
    texts_of,
    unpacked,
)
from mesh.features.imports.items import LEGACY, Item

COUNTED: Final = ("swarms", "tasks", "agents", "decisions", "notes", "comments", "raw")
_HOLDERS: Final = (
    "agent_id",
    "claimed_by",
    "assigned_to",
    "assignedTo",
    "assigned_agent",
    "assignedAgent",
    "assigned_agents",
    "assignedAgents",
)
_SWARM_STATES: Final = {"active": "active", "paused": "paused"}
_AGENT_STATES: Final = {"idle": "idle", "error": "failed"} | dict.fromkeys(
    GONE - {"error"}, "disconnected"
)
_EMPTY_RESULTS: Final = frozenset({"", "null", "{}", "[]", '""'})


def first_value(record: dict[str, Any], *names: str) -> Any:
    """Return the first non-empty value among the columns *names* of *record*, or None."""
    return next((record[name] for name in names if record.get(name) not in (None, "")), None)


def holders_of(record: dict[str, Any]) -> list[str]:
    """Return the agents assigned to a task being imported, whether or not they still run."""
    claimant = fields_of(record.get("claimant"))
    holders = [agent for name in _HOLDERS for agent in _names(record.get(name))]
    return [*holders, *_names(first_value(claimant, "agentId", "userId"))]


@define
class _Task:
    """A task whose assignee, parent and dependencies are resolved after all rows are read."""

    item: Item
    project: str
    store: str
    swarm: str
    status: str
    holders: list[str]
    parent: str
    needs: list[str]
    result: Any


@define
class Mapping:
    """
    Converts the records of Claude Flow, an agent orchestrator, to items to import.

    Add all records (rows) first; `finish` then resolves the references between them. Cost: O(rows).
    """

    items: dict[str, Item] = field(factory=dict)
    counts: dict[str, int] = field(factory=lambda: dict.fromkeys(COUNTED, 0))
    tasks: dict[str, _Task] = field(factory=dict)
    #: (project, id) of swarms; (project, id) of agents and their states; (store, id) of tasks.
    _swarms: dict[tuple[str, str], str] = field(factory=dict)
    _agents: dict[tuple[str, str], str] = field(factory=dict)
    _task_keys: dict[tuple[str, str], list[str]] = field(factory=dict)
    #: (row, task, swarm, comment), attached once all tasks and swarms are known.
    _comments: list[tuple[Row, str, str, dict[str, Any]]] = field(factory=list)
    _sessions: dict[tuple[str, str], str] = field(factory=dict)
    _unplaced: list[tuple[Item, Row, str]] = field(factory=list)

    def add(self, row: Row, table: str, record: dict[str, Any], ident: str, item: Item) -> Item:
        """
        Register the *item* converted from *row* under a key that identifies the row.

        If the key exists, the earlier item is returned, and keeps this row as additional raw data.
        """
        store = _store_group(row.store)
        swarm = text(first_value(record, "swarm_id", "swarmId"))
        key = "/".join(part for part in (store, table, swarm, ident or _digest(row)) if part)
        legacy = {"store": row.store, "table": row.table, "row": _json_columns(row.columns)}
        existing = self.items.get(key)
        if existing is not None:
            others = existing.fields.setdefault("legacy_others", [])
            if existing.fields[LEGACY]["row"] != legacy["row"] and legacy not in others:
                others.append(legacy)
            return existing
        item.id = key
        item.fields[LEGACY] = legacy
        self.items[key] = item
        self.counts[table] += 1
        return item

    # -- types of rows --------------------------------------------------------------------------

    def swarm(self, row: Row, record: dict[str, Any]) -> None:
        ident = text(first_value(record, "id", "swarmId"))
        status = state(record.get("status"))
        goal = text(first_value(record, "objective", "description"))
        title = text(record.get("name")) or _first_line(goal) or ident
        item = Item("", title, "swarm", fields=_times(record))
        item.fields |= {"description": goal, "source_status": status}
        item.fields["status"] = _SWARM_STATES.get(status, "closed" if status else "active")
        added = self.add(row, "swarms", {}, ident, item)
        self._swarms.setdefault((_project(row), ident), added.id)

    def agent(self, row: Row, record: dict[str, Any]) -> None:
        ident = text(first_value(record, "id", "agent_id", "agentId"))
        status = state(record.get("status"))
        title = text(record.get("name")) or ident
        item = Item("", title, "agent", fields=_times(record))
        item.fields |= {"source_status": status, "status": _AGENT_STATES.get(status, "active")}
        item.fields |= {
            "type": text(first_value(record, "type", "agentType")),
            "model": record.get("model"),
        }
        item.fields["role"] = text(record.get("role"))
        item.sets["capabilities"] = texts_of(record.get("capabilities"))
        self.add(row, "agents", record, ident, item)
        self._agents.setdefault((_project(row), ident), status)
        self._unplaced.append((item, row, text(first_value(record, "swarm_id", "swarmId"))))

    def task(self, row: Row, record: dict[str, Any]) -> None:
        ident = text(first_value(record, "id", "task_id", "taskId", "issueId"))
        swarm = text(first_value(record, "swarm_id", "swarmId"))
        description = text(first_value(record, "description", "task", "objective"))
        title = text(first_value(record, "name", "title")) or _first_line(description) or ident
        item = Item("", title, fields=_times(record))
        item.fields |= {"description": description, "priority": priority(record.get("priority"))}
        progress = record.get("progress")
        if isinstance(progress, int | float) and 0 <= progress <= 100:
            item.fields["progress"] = round(progress)
        metadata = fields_of(record.get("metadata"))
        item.label(record.get("type"))
        item.label(record.get("strategy"))
        links = []
        for tag in (*texts_of(record.get("tags")), *texts_of(metadata.get("tags"))):
            item.label(tag)
            if tag.startswith("retry-of:"):
                links.append(tag.removeprefix("retry-of:"))
        added = self.add(row, "tasks", record, ident, item)
        if added is not item:
            return
        self.tasks[added.id] = _Task(
            added,
            _project(row),
            _store_group(row.store),
            swarm,
            state(record.get("status")),
            holders_of(record),
            text(record.get("parent_task_id")),
            texts_of(record.get("dependencies")),
            first_value(record, "result", "error", "error_message"),
        )
        self._task_keys.setdefault((_store_group(row.store), ident), []).append(added.id)
        item.links = [("discovered-from", target) for target in links]

    def amend(self, row: Row, ident: str, swarm: str, record: dict[str, Any]) -> bool:
        """
        Update a task being imported with the status, agents and result in a later record of it.

        Return False if no task with the id *ident* has been collected.
        """
        key = self._task(_store_group(row.store), swarm, ident)
        if key is None:
            return False
        task = self.tasks[key]
        task.status = state(record.get("status")) or task.status
        task.holders += _names(record.get("workerId"))
        task.result = first_value(record, "result", "error") or task.result
        task.item.fields |= {
            name: instant_ms for name, instant_ms in _times(record).items() if name == "closed_at"
        }
        legacy = {"store": row.store, "table": row.table, "row": _json_columns(row.columns)}
        task.item.fields.setdefault("legacy_others", []).append(legacy)
        return True

    def decision(self, row: Row, record: dict[str, Any]) -> None:
        ident = text(first_value(record, "id", "proposalId"))
        proposal = record.get("proposal")
        topic = text(first_value(record, "topic", "type") or fields_of(proposal).get("topic"))
        choice = text(first_value(record, "decision", "result", "value", "proposal"))
        status = state(first_value(record, "status", "result", "decision"))
        item = Item("", _first_line(topic) or ident, "decision", fields=_times(record))
        item.fields |= {"question": topic, "choice": choice, "source_status": status}
        if {"approved", "achieved", "completed"} & {status, state(record.get("decision"))}:
            item.fields["status"] = "accepted"
        elif "rejected" in {status, state(record.get("decision"))}:
            item.fields["status"] = "rejected"
        self.add(row, "decisions", record, ident, item)
        self._unplaced.append((item, row, text(first_value(record, "swarm_id", "swarmId"))))

    def note(self, row: Row, record: dict[str, Any], body: Any, *, swarm: str = "") -> None:
        """
        Convert a key-value note saved by another tool's agents to a document to import.

        It is identified by its namespace and id.
        """
        key = text(first_value(record, "key", "title", "id"))
        namespace = text(record.get("namespace"))
        item = Item("", key or _first_line(text(body)) or "note", "document", fields=_times(record))
        item.fields |= {"body": text(unpacked(body) if _is_packed(body) else body)}
        item.fields["type"] = text(first_value(record, "type", "category"))
        item.label(namespace)
        for tag in texts_of(record.get("tags")):
            item.label(tag)
        ident = text(record.get("id")) or key
        self.add(row, "notes", {"swarm_id": swarm or namespace}, ident, item)
        self._unplaced.append((item, row, swarm))

    def comment(self, row: Row, record: dict[str, Any]) -> None:
        """
        Convert a Claude Flow log line, message or event to a comment.

        It is attached to its task, or else to its swarm.
        """
        self.counts["comments"] += 1
        message = first_value(
            record, "message", "content", "event_type", "event_name", "value", "key"
        )
        comment = {
            "at": _created_ms(record),
            "text": text(message),
            LEGACY: _json_columns(row.columns),
        }
        comment["author"] = text(
            first_value(record, "agent_id", "sender_id", "from_agent_id", "owner_id")
        )
        swarm = text(record.get("swarm_id"))
        swarm = swarm or self._sessions.get((row.store, text(record.get("session_id"))), "")
        self._comments.append((row, text(record.get("task_id")), swarm, comment))

    def raw(self, row: Row, *, is_counted: bool = True) -> None:
        """Convert an imported row of an unknown type to a document with all its columns."""
        if "swarm_id" in row.columns and row.table == "sessions":
            self._sessions[row.store, text(row.columns.get("id"))] = text(row.columns["swarm_id"])
        ident = text(first_value(row.columns, "id", "key", "sessionId"))
        item = Item("", f"{row.table} {ident}".strip(), "document")
        self.add(row, "raw", {"swarm_id": row.table}, ident, item)
        self.counts["raw"] -= not is_counted
        self._unplaced.append((item, row, ""))

    # -- references between rows ----------------------------------------------------------------

    def finish(self) -> None:
        """Resolve the collected items' parents, dependencies and assignees, after the last row."""
        for task in self.tasks.values():
            self._resolve_task(task)
        for item, row, swarm in self._unplaced:
            item.parent = self._swarms.get((_project(row), swarm)) or self._store_folder(row)
        for row, ident, swarm, comment in self._comments:
            owner = self._task(_store_group(row.store), swarm, ident) if ident else None
            owner = owner or self._swarms.get((_project(row), swarm)) or self._store_folder(row)
            self.items[owner].comments.append(comment)

    def _task(self, store: str, swarm: str, ident: str) -> str | None:
        """
        Return the import key of the task with the id *ident* in a Claude Flow data file.

        Ids can repeat, so a task of the agent group *swarm* is preferred, and then the first in the
        file.
        """
        keys = self._task_keys.get((store, ident), [])
        same = (key for key in keys if self.tasks[key].swarm == swarm)
        return next(same, keys[0] if keys else None)

    def _resolve_task(self, task: _Task) -> None:
        item = task.item
        parent = self._task(task.store, task.swarm, task.parent) if task.parent else None
        item.parent = parent or self._swarms.get((task.project, task.swarm), "")
        links = [("blocks", target) for target in task.needs]
        item.links = [
            (type_, self._task(task.store, task.swarm, target) or target)
            for type_, target in (*links, *item.links)
        ]
        known = STATUSES.get(task.status) or statuses.understood_status(task.status)
        status = known or statuses.HELD
        live = [
            agent
            for agent in dict.fromkeys(task.holders)
            if self._agents.get((task.project, agent), "dead") not in GONE
        ]
        if status in HELD and not live:
            status = "pending"
        if status != STATUSES.get(task.status) or status != task.status:
            item.label(task.status)
        item.fields |= {"status": status, "source_status": task.status}
        item.sets["assignees"] = live if status in HELD else []
        result = text(unpacked(task.result) if _is_packed(task.result) else task.result)
        if result.strip() not in _EMPTY_RESULTS:
            key = f"{item.id}/result"
            title = _first_line(result)[:200]
            body = {"body": result, "status": "final"}
            self.items[key] = Item(key, title, "result", parent=item.id, fields=body)

    def _store_folder(self, row: Row) -> str:
        """
        Return the key of the folder item for *row*'s data file, creating the item if needed.

        It is the parent of the rows that belong to no Claude Flow swarm.
        """
        if row.store not in self.items:
            self.items[row.store] = Item(row.store, row.store, "folder")
        return row.store

    def summary(self) -> dict[str, Any]:
        """Count the items to import by type, and the tasks among them by status."""
        states: dict[str, int] = {}
        for task in self.tasks.values():
            status = task.item.fields["status"]
            states[status] = states.get(status, 0) + 1
        links = (link for task in self.tasks.values() for link in task.item.links)
        return {
            **self.counts,
            "results": sum(item.kind == "result" for item in self.items.values()),
            "depends_on": sum(type_ == "blocks" and id_ in self.items for type_, id_ in links),
            "statuses": dict(sorted(states.items())),
        }


def _store_group(store: str) -> str:
    """Return one name for Claude Flow files with the same rows, as `agents/` and `agents.json`."""
    for name in ("tasks", "agents"):
        head, marker, _ = store.partition(f"/.claude-flow/{name}")
        if marker:
            return head + marker
    return store


def _project(row: Row) -> str:
    """
    Return the name of the project whose Claude Flow data file contains *row*.

    All files of one project share their agents and swarms.
    """
    for folder in ("/.hive-mind/", "/.swarm/", "/.claude-flow/", "/memory/", "/data/"):
        head, marker, _ = row.store.partition(folder)
        if marker:
            return head
    return row.store


def _names(value: Any) -> Iterable[str]:
    parsed = unpacked(value)
    return texts_of(parsed) if isinstance(parsed, list) else filter(None, [text(parsed)])


def _first_line(body: str) -> str:
    return next((line.strip() for line in body.splitlines() if line.strip()), "")


def _is_packed(value: Any) -> bool:
    return isinstance(value, str) and value.startswith("__compressed__")


def _created_ms(record: dict[str, Any]) -> int | None:
    names = ("timestamp", "created_at", "createdAt", "claimedAt", "storedAt", "decidedAt")
    return instant(first_value(record, *names, "startedAt", "proposedAt"))


def _times(record: dict[str, Any]) -> dict[str, Any]:
    return {
        "created_at": _created_ms(record),
        "closed_at": instant(first_value(record, "completed_at", "completedAt", "destroyed_at")),
    }


def _json_columns(columns: dict[str, Any]) -> dict[str, Any]:
    """Make a row's columns JSON-serializable: a binary value becomes `{"bytes": HEX}`."""
    return {
        name: {"bytes": value.hex()} if isinstance(value, bytes) else value
        for name, value in columns.items()
    }


def _digest(row: Row) -> str:
    encoded = json.dumps(_json_columns(row.columns), sort_keys=True, default=str)
    return hashlib.blake2b(encoded.encode(errors="replace"), digest_size=8).hexdigest()
