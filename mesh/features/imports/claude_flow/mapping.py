"""
Mapping of rows to items: swarms, agents, tasks, results, decisions, notes and comments.

One file may mix the tables of several versions, so columns have several names. Each item keeps its
complete row. A row of an unknown type becomes a document in its store's folder.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from typing import Any, Final

from crdt.classes import define, field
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
_NOTHING: Final = frozenset({"", "null", "{}", "[]", '""'})


def first(record: dict[str, Any], *names: str) -> Any:
    """The value of the first of these columns that is not empty."""
    return next((record[name] for name in names if record.get(name) not in (None, "")), None)


def holders_of(record: dict[str, Any]) -> list[str]:
    """The agents assigned to a task, whether or not they are alive."""
    claimant = fields_of(record.get("claimant"))
    found = [one for name in _HOLDERS for one in _names(record.get(name))]
    return [*found, *_names(first(claimant, "agentId", "userId"))]


@define
class _Task:
    """A task whose holder, parent and dependencies are known when all rows are."""

    item: Item
    project: str
    store: str
    swarm: str
    word: str
    holders: list[str]
    parent: str
    needs: list[str]
    result: Any


@define
class Mapping:
    """Collects rows, and resolves their references in `finish`. Cost: O(rows)."""

    items: dict[str, Item] = field(factory=dict)
    counts: dict[str, int] = field(factory=lambda: dict.fromkeys(COUNTED, 0))
    tasks: dict[str, _Task] = field(factory=dict)
    #: (project, id) of swarms; (project, id) of agents and their states; (store, id) of tasks.
    _swarms: dict[tuple[str, str], str] = field(factory=dict)
    _agents: dict[tuple[str, str], str] = field(factory=dict)
    _named: dict[tuple[str, str], list[str]] = field(factory=dict)
    #: (row, task, swarm, comment), attached once all tasks and swarms are known.
    _comments: list[tuple[Row, str, str, dict[str, Any]]] = field(factory=list)
    _sessions: dict[tuple[str, str], str] = field(factory=dict)
    _unplaced: list[tuple[Item, Row, str]] = field(factory=list)

    def add(self, row: Row, table: str, record: dict[str, Any], ident: str, item: Item) -> Item:
        """Store *item* under its row's key. If that key exists, return the earlier item."""
        store = _home(row.store)
        swarm = text(first(record, "swarm_id", "swarmId"))
        key = "/".join(part for part in (store, table, swarm, ident or _digest(row)) if part)
        legacy = {"store": row.store, "table": row.table, "row": _plain(row.columns)}
        known = self.items.get(key)
        if known is not None:
            others = known.fields.setdefault("legacy_others", [])
            if known.fields[LEGACY]["row"] != legacy["row"] and legacy not in others:
                others.append(legacy)
            return known
        item.id, item.fields[LEGACY] = key, legacy
        self.items[key] = item
        self.counts[table] += 1
        return item

    # -- types of rows --------------------------------------------------------------------------

    def swarm(self, row: Row, record: dict[str, Any]) -> None:
        ident, word = text(first(record, "id", "swarmId")), state(record.get("status"))
        goal = text(first(record, "objective", "description"))
        title = text(record.get("name")) or _line(goal) or ident
        item = Item("", title, "swarm", fields=_times(record))
        item.fields |= {"description": goal, "source_status": word}
        item.fields["status"] = _SWARM_STATES.get(word, "closed" if word else "active")
        made = self.add(row, "swarms", {}, ident, item)
        self._swarms.setdefault((_project(row), ident), made.id)

    def agent(self, row: Row, record: dict[str, Any]) -> None:
        ident, word = text(first(record, "id", "agent_id", "agentId")), state(record.get("status"))
        title = text(record.get("name")) or ident
        item = Item("", title, "agent", fields=_times(record))
        item.fields |= {"source_status": word, "status": _AGENT_STATES.get(word, "active")}
        item.fields |= {
            "type": text(first(record, "type", "agentType")),
            "model": record.get("model"),
        }
        item.fields["role"] = text(record.get("role"))
        item.sets["capabilities"] = texts_of(record.get("capabilities"))
        self.add(row, "agents", record, ident, item)
        self._agents.setdefault((_project(row), ident), word)
        self._unplaced.append((item, row, text(first(record, "swarm_id", "swarmId"))))

    def task(self, row: Row, record: dict[str, Any]) -> None:
        ident = text(first(record, "id", "task_id", "taskId", "issueId"))
        swarm = text(first(record, "swarm_id", "swarmId"))
        about = text(first(record, "description", "task", "objective"))
        title = text(first(record, "name", "title")) or _line(about) or ident
        item = Item("", title, fields=_times(record))
        item.fields |= {"description": about, "priority": priority(record.get("priority"))}
        progress = record.get("progress")
        if isinstance(progress, int | float) and 0 <= progress <= 100:
            item.fields["progress"] = round(progress)
        more = fields_of(record.get("metadata"))
        item.label(record.get("type"))
        item.label(record.get("strategy"))
        links = []
        for tag in (*texts_of(record.get("tags")), *texts_of(more.get("tags"))):
            item.label(tag)
            if tag.startswith("retry-of:"):
                links.append(tag.removeprefix("retry-of:"))
        made = self.add(row, "tasks", record, ident, item)
        if made is not item:
            return
        self.tasks[made.id] = _Task(
            made,
            _project(row),
            _home(row.store),
            swarm,
            state(record.get("status")),
            holders_of(record),
            text(record.get("parent_task_id")),
            texts_of(record.get("dependencies")),
            first(record, "result", "error", "error_message"),
        )
        self._named.setdefault((_home(row.store), ident), []).append(made.id)
        item.links = [("discovered-from", each) for each in links]

    def amend(self, row: Row, ident: str, swarm: str, record: dict[str, Any]) -> bool:
        """Update a task from a later row. Returns whether the task exists."""
        key = self._task(_home(row.store), swarm, ident)
        if key is None:
            return False
        task = self.tasks[key]
        task.word = state(record.get("status")) or task.word
        task.holders += _names(record.get("workerId"))
        task.result = first(record, "result", "error") or task.result
        task.item.fields |= {name: at for name, at in _times(record).items() if name == "closed_at"}
        legacy = {"store": row.store, "table": row.table, "row": _plain(row.columns)}
        task.item.fields.setdefault("legacy_others", []).append(legacy)
        return True

    def decision(self, row: Row, record: dict[str, Any]) -> None:
        ident = text(first(record, "id", "proposalId"))
        proposal = record.get("proposal")
        topic = text(first(record, "topic", "type") or fields_of(proposal).get("topic"))
        choice = text(first(record, "decision", "result", "value", "proposal"))
        word = state(first(record, "status", "result", "decision"))
        item = Item("", _line(topic) or ident, "decision", fields=_times(record))
        item.fields |= {"question": topic, "choice": choice, "source_status": word}
        if {"approved", "achieved", "completed"} & {word, state(record.get("decision"))}:
            item.fields["status"] = "accepted"
        elif "rejected" in {word, state(record.get("decision"))}:
            item.fields["status"] = "rejected"
        self.add(row, "decisions", record, ident, item)
        self._unplaced.append((item, row, text(first(record, "swarm_id", "swarmId"))))

    def note(self, row: Row, record: dict[str, Any], body: Any, *, swarm: str = "") -> None:
        """A memory entry. Its namespace is part of its key."""
        key, space = text(first(record, "key", "title", "id")), text(record.get("namespace"))
        item = Item("", key or _line(text(body)) or "note", "document", fields=_times(record))
        item.fields |= {"body": text(unpacked(body) if _is_packed(body) else body)}
        item.fields["type"] = text(first(record, "type", "category"))
        item.label(space)
        for tag in texts_of(record.get("tags")):
            item.label(tag)
        ident = text(record.get("id")) or key
        self.add(row, "notes", {"swarm_id": swarm or space}, ident, item)
        self._unplaced.append((item, row, swarm))

    def comment(self, row: Row, record: dict[str, Any]) -> None:
        """A log entry, message or event, as a comment on its task or swarm."""
        self.counts["comments"] += 1
        words = first(record, "message", "content", "event_type", "event_name", "value", "key")
        made = {"at": _at(record), "text": text(words), LEGACY: _plain(row.columns)}
        made["author"] = text(first(record, "agent_id", "sender_id", "from_agent_id", "owner_id"))
        swarm = text(record.get("swarm_id"))
        swarm = swarm or self._sessions.get((row.store, text(record.get("session_id"))), "")
        self._comments.append((row, text(record.get("task_id")), swarm, made))

    def raw(self, row: Row, *, is_counted: bool = True) -> None:
        """A row of an unknown type, kept whole."""
        if "swarm_id" in row.columns and row.table == "sessions":
            self._sessions[row.store, text(row.columns.get("id"))] = text(row.columns["swarm_id"])
        ident = text(first(row.columns, "id", "key", "sessionId"))
        item = Item("", f"{row.table} {ident}".strip(), "document")
        self.add(row, "raw", {"swarm_id": row.table}, ident, item)
        self.counts["raw"] -= not is_counted
        self._unplaced.append((item, row, ""))

    # -- references between rows ----------------------------------------------------------------

    def finish(self) -> None:
        """Resolve parents, dependencies and assignees."""
        for task in self.tasks.values():
            self._place(task)
        for item, row, swarm in self._unplaced:
            item.parent = self._swarms.get((_project(row), swarm)) or self._store_folder(row)
        for row, ident, swarm, comment in self._comments:
            home = self._task(_home(row.store), swarm, ident) if ident else None
            home = home or self._swarms.get((_project(row), swarm)) or self._store_folder(row)
            self.items[home].comments.append(comment)

    def _task(self, store: str, swarm: str, ident: str) -> str | None:
        """The task of that id: in the same swarm, else the first of the store."""
        found = self._named.get((store, ident), [])
        same = (key for key in found if self.tasks[key].swarm == swarm)
        return next(same, found[0] if found else None)

    def _place(self, task: _Task) -> None:
        item = task.item
        above = self._task(task.store, task.swarm, task.parent) if task.parent else None
        item.parent = above or self._swarms.get((task.project, task.swarm), "")
        links = [("blocks", each) for each in task.needs]
        item.links = [
            (type_, self._task(task.store, task.swarm, each) or each)
            for type_, each in (*links, *item.links)
        ]
        known = STATUSES.get(task.word, "pending")
        live = [
            one
            for one in dict.fromkeys(task.holders)
            if self._agents.get((task.project, one), "dead") not in GONE
        ]
        if known in HELD and not live:
            known = "pending"
        if known != STATUSES.get(task.word) or known != task.word:
            item.label(task.word)
        item.fields |= {"status": known, "source_status": task.word}
        item.sets["assignees"] = live if known in HELD else []
        result = text(unpacked(task.result) if _is_packed(task.result) else task.result)
        if result.strip() not in _NOTHING:
            key = f"{item.id}/result"
            title = _line(result)[:200]
            body = {"body": result, "status": "final"}
            self.items[key] = Item(key, title, "result", parent=item.id, fields=body)

    def _store_folder(self, row: Row) -> str:
        """The folder of a store, for what belongs to no swarm."""
        if row.store not in self.items:
            self.items[row.store] = Item(row.store, row.store, "folder")
        return row.store

    def summary(self) -> dict[str, Any]:
        """What was found, by kind, and of tasks by state."""
        states: dict[str, int] = {}
        for task in self.tasks.values():
            word = task.item.fields["status"]
            states[word] = states.get(word, 0) + 1
        links = (link for task in self.tasks.values() for link in task.item.links)
        return {
            **self.counts,
            "results": sum(item.kind == "result" for item in self.items.values()),
            "depends_on": sum(type_ == "blocks" and id_ in self.items for type_, id_ in links),
            "statuses": dict(sorted(states.items())),
        }


def _home(store: str) -> str:
    """Stores that hold the same rows: those of one folder of `.claude-flow`, and `agents.json`."""
    for name in ("tasks", "agents"):
        head, found, _ = store.partition(f"/.claude-flow/{name}")
        if found:
            return head + found
    return store


def _project(row: Row) -> str:
    """Agents and swarms are those of all stores of a project."""
    for folder in ("/.hive-mind/", "/.swarm/", "/.claude-flow/", "/memory/", "/data/"):
        head, found, _ = row.store.partition(folder)
        if found:
            return head
    return row.store


def _names(value: Any) -> Iterable[str]:
    found = unpacked(value)
    return texts_of(found) if isinstance(found, list) else filter(None, [text(found)])


def _line(body: str) -> str:
    return next((line.strip() for line in body.splitlines() if line.strip()), "")


def _is_packed(value: Any) -> bool:
    return isinstance(value, str) and value.startswith("__compressed__")


def _at(record: dict[str, Any]) -> int | None:
    names = ("timestamp", "created_at", "createdAt", "claimedAt", "storedAt", "decidedAt")
    return instant(first(record, *names, "startedAt", "proposedAt"))


def _times(record: dict[str, Any]) -> dict[str, Any]:
    return {
        "created_at": _at(record),
        "closed_at": instant(first(record, "completed_at", "completedAt", "destroyed_at")),
    }


def _plain(columns: dict[str, Any]) -> dict[str, Any]:
    """Columns as JSON values, with bytes marked as such."""
    return {
        name: {"bytes": value.hex()} if isinstance(value, bytes) else value
        for name, value in columns.items()
    }


def _digest(row: Row) -> str:
    encoded = json.dumps(_plain(row.columns), sort_keys=True, default=str)
    return hashlib.blake2b(encoded.encode(errors="replace"), digest_size=8).hexdigest()
