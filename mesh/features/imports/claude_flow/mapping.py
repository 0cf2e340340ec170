"""
What becomes of rows: swarms, agents, tasks with their results, decisions, notes and comments.

Tables are told by their columns, since one file mixes those of several versions. Each row is kept
whole on what it became. A row that has no place becomes a document of its own under its store.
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


def first(said: dict[str, Any], *names: str) -> Any:
    """The first of these columns that says something."""
    return next((said[name] for name in names if said.get(name) not in (None, "")), None)


def holders_of(said: dict[str, Any]) -> list[str]:
    """The agents that a task names as its own, whether or not they live."""
    claimant = fields_of(said.get("claimant"))
    found = [one for name in _HOLDERS for one in _names(said.get(name))]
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
    """Takes rows, and at the end says what they amount to. Cost: O(rows)."""

    items: dict[str, Item] = field(factory=dict)
    counts: dict[str, int] = field(factory=lambda: dict.fromkeys(COUNTED, 0))
    tasks: dict[str, _Task] = field(factory=dict)
    #: (project, id) of swarms; (project, id) of agents and their states; (store, id) of tasks.
    _swarms: dict[tuple[str, str], str] = field(factory=dict)
    _agents: dict[tuple[str, str], str] = field(factory=dict)
    _named: dict[tuple[str, str], list[str]] = field(factory=dict)
    #: What is to be said of (project, store, swarm, task), once that is known.
    _remarks: list[tuple[Row, str, str, dict[str, Any]]] = field(factory=list)
    _sessions: dict[tuple[str, str], str] = field(factory=dict)
    _homeless: list[tuple[Item, Row, str]] = field(factory=list)

    def add(self, row: Row, table: str, said: dict[str, Any], ident: str, item: Item) -> Item:
        """Keep *item* under the key of its row; of a row that was read before its first reading."""
        store = _home(row.store)
        swarm = text(first(said, "swarm_id", "swarmId"))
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

    # -- what rows are --------------------------------------------------------------------------

    def swarm(self, row: Row, said: dict[str, Any]) -> None:
        ident, word = text(first(said, "id", "swarmId")), state(said.get("status"))
        goal = text(first(said, "objective", "description"))
        title = text(said.get("name")) or _line(goal) or ident
        item = Item("", title, "swarm", fields=_times(said))
        item.fields |= {"description": goal, "source_status": word}
        item.fields["status"] = _SWARM_STATES.get(word, "closed" if word else "active")
        made = self.add(row, "swarms", {}, ident, item)
        self._swarms.setdefault((_project(row), ident), made.id)

    def agent(self, row: Row, said: dict[str, Any]) -> None:
        ident, word = text(first(said, "id", "agent_id", "agentId")), state(said.get("status"))
        title = text(said.get("name")) or ident
        item = Item("", title, "agent", fields=_times(said))
        item.fields |= {"source_status": word, "status": _AGENT_STATES.get(word, "active")}
        item.fields |= {"type": text(first(said, "type", "agentType")), "model": said.get("model")}
        item.fields["role"] = text(said.get("role"))
        item.sets["capabilities"] = texts_of(said.get("capabilities"))
        self.add(row, "agents", said, ident, item)
        self._agents.setdefault((_project(row), ident), word)
        self._homeless.append((item, row, text(first(said, "swarm_id", "swarmId"))))

    def task(self, row: Row, said: dict[str, Any]) -> None:
        ident = text(first(said, "id", "task_id", "taskId", "issueId"))
        swarm = text(first(said, "swarm_id", "swarmId"))
        about = text(first(said, "description", "task", "objective"))
        title = text(first(said, "name", "title")) or _line(about) or ident
        item = Item("", title, fields=_times(said))
        item.fields |= {"description": about, "priority": priority(said.get("priority"))}
        progress = said.get("progress")
        if isinstance(progress, int | float) and 0 <= progress <= 100:
            item.fields["progress"] = round(progress)
        more = fields_of(said.get("metadata"))
        item.label(said.get("type"))
        item.label(said.get("strategy"))
        links = []
        for tag in (*texts_of(said.get("tags")), *texts_of(more.get("tags"))):
            item.label(tag)
            if tag.startswith("retry-of:"):
                links.append(tag.removeprefix("retry-of:"))
        made = self.add(row, "tasks", said, ident, item)
        if made is not item:
            return
        self.tasks[made.id] = _Task(
            made,
            _project(row),
            _home(row.store),
            swarm,
            state(said.get("status")),
            holders_of(said),
            text(said.get("parent_task_id")),
            texts_of(said.get("dependencies")),
            first(said, "result", "error", "error_message"),
        )
        self._named.setdefault((_home(row.store), ident), []).append(made.id)
        item.links = [("discovered-from", each) for each in links]

    def amend(self, row: Row, ident: str, swarm: str, said: dict[str, Any]) -> bool:
        """Take what a later row says of a task; whether there is such a task."""
        key = self._task(_home(row.store), swarm, ident)
        if key is None:
            return False
        task = self.tasks[key]
        task.word = state(said.get("status")) or task.word
        task.holders += _names(said.get("workerId"))
        task.result = first(said, "result", "error") or task.result
        task.item.fields |= {name: at for name, at in _times(said).items() if name == "closed_at"}
        legacy = {"store": row.store, "table": row.table, "row": _plain(row.columns)}
        task.item.fields.setdefault("legacy_others", []).append(legacy)
        return True

    def decision(self, row: Row, said: dict[str, Any]) -> None:
        ident = text(first(said, "id", "proposalId"))
        proposal = said.get("proposal")
        topic = text(first(said, "topic", "type") or fields_of(proposal).get("topic"))
        choice = text(first(said, "decision", "result", "value", "proposal"))
        word = state(first(said, "status", "result", "decision"))
        item = Item("", _line(topic) or ident, "decision", fields=_times(said))
        item.fields |= {"question": topic, "choice": choice, "source_status": word}
        if {"approved", "achieved", "completed"} & {word, state(said.get("decision"))}:
            item.fields["status"] = "accepted"
        elif "rejected" in {word, state(said.get("decision"))}:
            item.fields["status"] = "rejected"
        self.add(row, "decisions", said, ident, item)
        self._homeless.append((item, row, text(first(said, "swarm_id", "swarmId"))))

    def note(self, row: Row, said: dict[str, Any], body: Any, *, swarm: str = "") -> None:
        """A row that somebody wrote down to know it later; the namespace is part of its key."""
        key, space = text(first(said, "key", "title", "id")), text(said.get("namespace"))
        item = Item("", key or _line(text(body)) or "note", "document", fields=_times(said))
        item.fields |= {"body": text(unpacked(body) if _is_packed(body) else body)}
        item.fields["type"] = text(first(said, "type", "category"))
        item.label(space)
        for tag in texts_of(said.get("tags")):
            item.label(tag)
        ident = text(said.get("id")) or key
        self.add(row, "notes", {"swarm_id": swarm or space}, ident, item)
        self._homeless.append((item, row, swarm))

    def comment(self, row: Row, said: dict[str, Any]) -> None:
        """A log, a message or an event, on what it speaks of."""
        self.counts["comments"] += 1
        words = first(said, "message", "content", "event_type", "event_name", "value", "key")
        made = {"at": _at(said), "text": text(words), LEGACY: _plain(row.columns)}
        made["author"] = text(first(said, "agent_id", "sender_id", "from_agent_id", "owner_id"))
        swarm = text(said.get("swarm_id"))
        swarm = swarm or self._sessions.get((row.store, text(said.get("session_id"))), "")
        self._remarks.append((row, text(said.get("task_id")), swarm, made))

    def raw(self, row: Row, *, is_counted: bool = True) -> None:
        """A row that has no place here, kept whole."""
        if "swarm_id" in row.columns and row.table == "sessions":
            self._sessions[row.store, text(row.columns.get("id"))] = text(row.columns["swarm_id"])
        ident = text(first(row.columns, "id", "key", "sessionId"))
        item = Item("", f"{row.table} {ident}".strip(), "document")
        self.add(row, "raw", {"swarm_id": row.table}, ident, item)
        self.counts["raw"] -= not is_counted
        self._homeless.append((item, row, ""))

    # -- what follows from all of them ----------------------------------------------------------

    def finish(self) -> None:
        """Put each thing where it belongs, and say who holds what."""
        for task in self.tasks.values():
            self._place(task)
        for item, row, swarm in self._homeless:
            item.parent = self._swarms.get((_project(row), swarm)) or self._page(row)
        for row, ident, swarm, said in self._remarks:
            home = self._task(_home(row.store), swarm, ident) if ident else None
            home = home or self._swarms.get((_project(row), swarm)) or self._page(row)
            self.items[home].comments.append(said)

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
        said = text(unpacked(task.result) if _is_packed(task.result) else task.result)
        if said.strip() not in _NOTHING:
            key = f"{item.id}/result"
            title = _line(said)[:200]
            body = {"body": said, "status": "final"}
            self.items[key] = Item(key, title, "result", parent=item.id, fields=body)

    def _page(self, row: Row) -> str:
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


def _names(said: Any) -> Iterable[str]:
    found = unpacked(said)
    return texts_of(found) if isinstance(found, list) else filter(None, [text(found)])


def _line(said: str) -> str:
    return next((line.strip() for line in said.splitlines() if line.strip()), "")


def _is_packed(said: Any) -> bool:
    return isinstance(said, str) and said.startswith("__compressed__")


def _at(said: dict[str, Any]) -> int | None:
    names = ("timestamp", "created_at", "createdAt", "claimedAt", "storedAt", "decidedAt")
    return instant(first(said, *names, "startedAt", "proposedAt"))


def _times(said: dict[str, Any]) -> dict[str, Any]:
    return {
        "created_at": _at(said),
        "closed_at": instant(first(said, "completed_at", "completedAt", "destroyed_at")),
    }


def _plain(columns: dict[str, Any]) -> dict[str, Any]:
    """Columns for JSON; bytes say that they are some."""
    return {
        name: {"bytes": said.hex()} if isinstance(said, bytes) else said
        for name, said in columns.items()
    }


def _digest(row: Row) -> str:
    said = json.dumps(_plain(row.columns), sort_keys=True, default=str)
    return hashlib.blake2b(said.encode(errors="replace"), digest_size=8).hexdigest()
