"""
Write access to the stores from which Claude Flow's agents take tasks.

A task reserved for the mesh is `in_progress` and assigned to an agent named `mesh`. Every update is
conditional on the task's current state and reports whether it applied, which prevents double
claims.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, Protocol

from crdt.classes import define, field, frozen
from mesh.api.bridge.locking import locked
from mesh.core.errors import StorageError, Unavailable
from mesh.storage.replacing import replace_file

#: The name of the agent that holds the tasks reserved for the mesh.
HOLDER: Final = "mesh"
#: The start of a note that the bridge leaves in a task's result. It is not imported.
NOTE: Final = "From the mesh: "
#: How long to wait for another program's transaction.
BUSY_S_MAX: Final = 10.0


@frozen
class FinalStatus:
    """A task's final status in the mesh, with its result or failure reason."""

    status: str
    text: str = ""


@frozen
class NewTask:
    """A task created in the mesh, to be copied to the Claude Flow orchestrator's task file."""

    id: str
    title: str
    description: str
    priority: str


class Store(Protocol):
    """
    Write access to a SQLite or JSON file in which Claude Flow keeps its tasks.

    Claude Flow is a third-party agent orchestrator that shares these tasks with mesh agents. The
    methods take the ids that the tasks have in the file.
    """

    path: Path

    def reserve(self, ids: Sequence[str]) -> set[str]:
        """
        Keep the Claude Flow orchestrator's agents off pending tasks; return the ids changed.

        Each is marked as in progress by a placeholder agent named `mesh`, so that mesh agents can
        do it instead.
        """

    def retake(self, id_: str) -> bool:
        """Reserve a completed task for the mesh, where its result has yet to be approved."""

    def leave_note(self, id_: str, text: str) -> None:
        """Put *text* in place of a reserved task's result, for the agent that takes it next."""

    def release(self, ids: Sequence[str]) -> set[str]:
        """
        Let the Claude Flow orchestrator's agents take tasks again; return the ids changed.

        This resets to pending the tasks that `reserve` assigned to the placeholder agent `mesh`.
        """

    def set_progress(self, id_: str, percent: int) -> None:
        """Copy a mesh agent's progress on a task to the Claude Flow orchestrator's task file."""

    def finish(self, id_: str, outcome: FinalStatus) -> bool:
        """
        Write a mesh agent's *outcome* for a task to the Claude Flow orchestrator's task file.

        Return False and write nothing unless the file lists the task as in progress by `mesh`, the
        placeholder for all mesh agents.
        """

    def add(self, task: NewTask) -> None:
        """
        Add a task to the Claude Flow orchestrator's task file, unless it is already there.

        It is assigned to a placeholder agent named `mesh`, so that Claude Flow's agents skip it.
        """


# -- SQLite -------------------------------------------------------------------------------------

#: The columns that can name a task's holder, and whether each stores a list.
_HOLDERS: Final = {
    "claimed_by": False,
    "agent_id": False,
    "assigned_agents": True,
    "assigned_agent": False,
    "assigned_to": False,
}
#: Priorities in the table that has `task_id` and `claimed_by`, where 10 is the highest.
_PRIORITY_NUMBERS: Final = {"critical": 10, "high": 8, "medium": 5, "low": 3}


@define
class HiveDatabase:
    """
    A SQLite task database of the Claude Flow agent orchestrator, such as `hive.db`.

    Its columns vary with Claude Flow's version.
    """

    path: Path
    _columns: frozenset[str] = frozenset()

    @classmethod
    def open(cls, path: Path) -> HiveDatabase | None:
        """Open the database at *path*; return None unless it has tasks with an assignee column."""
        store = cls(path)
        with store._writing() as database:
            rows = database.execute("PRAGMA table_info(tasks)").fetchall()
        store._columns = frozenset(row[1] for row in rows)
        has_holder = not store._columns.isdisjoint(_HOLDERS)
        return store if has_holder and {store._id, "status"} <= store._columns else None

    @contextmanager
    def _writing(self) -> Iterator[sqlite3.Connection]:
        """
        Open a short write transaction on a new connection to this SQLite task database.

        The database belongs to Claude Flow, a separate agent orchestrator that writes the same way.
        """
        try:
            # Do not recreate a file that was deleted.
            uri = f"{self.path.absolute().as_uri()}?mode=rw"
            with closing(
                sqlite3.connect(uri, uri=True, timeout=BUSY_S_MAX, isolation_level=None)
            ) as database:
                database.execute("BEGIN IMMEDIATE")
                yield database
                database.execute("COMMIT")
        except sqlite3.OperationalError as error:
            raise Unavailable(
                f"cannot write to the Claude Flow database {self.path}: {error}",
                hint="no action is needed: `mesh bridge` retries",
            ) from error
        except sqlite3.DatabaseError as error:
            raise StorageError(
                f"cannot use the Claude Flow database {self.path}: {error}",
                hint="check that the file is an intact SQLite database",
            ) from error

    @property
    def _id(self) -> str:
        return "id" if "id" in self._columns else "task_id"

    @property
    def _holder(self) -> str:
        return next(name for name in _HOLDERS if name in self._columns)

    def _held_by(self, agent: str | None) -> str | None:
        if not _HOLDERS[self._holder]:
            return agent
        return json.dumps([] if agent is None else [agent])

    def _change(
        self, ids: Sequence[str], *, expected: str, by_mesh: bool, values: Mapping[str, object]
    ) -> set[str]:
        """
        Set *values* on those rows *ids* of the `tasks` table whose status is *expected*.

        Return the ids that were updated. With *by_mesh*, a row's assignee must also be `mesh`, the
        placeholder for all mesh agents. Columns that the table lacks are skipped.
        """
        existing = {name: value for name, value in values.items() if name in self._columns}
        # Column names come from this module; every value is a bound parameter.
        sets = ", ".join(f"{name} = ?" for name in existing)
        condition = f"{self._id} = ? AND status = ?{f' AND {self._holder} = ?' if by_mesh else ''}"
        statement = f"UPDATE tasks SET {sets} WHERE {condition}"  # noqa: S608 - see above
        holder = [self._held_by(HOLDER)] if by_mesh else []
        with self._writing() as database:
            return {
                id_
                for id_ in ids
                if database.execute(
                    statement, [*existing.values(), id_, expected, *holder]
                ).rowcount
                == 1
            }

    def reserve(self, ids: Sequence[str]) -> set[str]:
        reserved = {"status": "in_progress", self._holder: self._held_by(HOLDER)}
        times = dict.fromkeys(("started_at", "assigned_at"), _sql_now())
        return self._change(ids, expected="pending", by_mesh=False, values={**reserved, **times})

    def retake(self, id_: str) -> bool:
        values = {
            "status": "in_progress",
            self._holder: self._held_by(HOLDER),
            "completed_at": None,
        }
        return bool(self._change([id_], expected="completed", by_mesh=False, values=values))

    def leave_note(self, id_: str, text: str) -> None:
        if column := next((name for name in ("result", "error") if name in self._columns), None):
            values: dict[str, object] = {column: self._encoded(column, text)}
            self._change([id_], expected="in_progress", by_mesh=True, values=values)

    def _encoded(self, column: str, text: str) -> str:
        is_json = column == "result" and "require_consensus" in self._columns
        return json.dumps({"text": text}) if is_json else text

    def release(self, ids: Sequence[str]) -> set[str]:
        free = {"status": "pending", self._holder: self._held_by(None), "started_at": None}
        return self._change(ids, expected="in_progress", by_mesh=True, values=free)

    def set_progress(self, id_: str, percent: int) -> None:
        if "progress" in self._columns:
            self._change([id_], expected="in_progress", by_mesh=True, values={"progress": percent})

    def finish(self, id_: str, outcome: FinalStatus) -> bool:
        is_done = outcome.status == "completed"
        # Only the wide table schemas have a cancelled status.
        is_wide = "assigned_agents" in self._columns
        status = outcome.status if is_done or is_wide else "failed"
        values: dict[str, object] = {"status": status, "completed_at": _sql_now()}
        reasons = {"error", "error_message"} & self._columns
        names = ["result"] if is_done or not reasons else [*reasons]
        values |= {name: self._encoded(name, outcome.text) for name in names}
        values |= {"progress": 100} if is_done else {}
        return bool(self._change([id_], expected="in_progress", by_mesh=True, values=values))

    def add(self, task: NewTask) -> None:
        values: dict[str, object] = {
            self._id: task.id,
            "name": task.title,
            "description": f"{task.title}\n{task.description}".strip(),
            "status": "in_progress",
            # A numeric priority would make the `resume` of Claude Flow's releases fail.
            "priority": task.priority if self._id == "id" else _PRIORITY_NUMBERS[task.priority],
            self._holder: self._held_by(HOLDER),
        }
        existing = {name: value for name, value in values.items() if name in self._columns}
        with self._writing() as database:
            if "swarm_id" in self._columns:
                existing["swarm_id"] = _latest_swarm(database)
            placeholders = ", ".join("?" * len(existing))
            database.execute(
                f"INSERT OR IGNORE INTO tasks ({', '.join(existing)}) VALUES ({placeholders})",  # noqa: S608
                [*existing.values()],
            )


def _latest_swarm(database: sqlite3.Connection) -> str | None:
    try:
        row = database.execute("SELECT id FROM swarms ORDER BY rowid DESC LIMIT 1").fetchone()
    except sqlite3.OperationalError:
        return None
    return None if row is None else str(row[0])


def _sql_now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%d %H:%M:%S")


# -- JSON ---------------------------------------------------------------------------------------


@define
class TaskStore:
    """
    The Claude Flow agent orchestrator's JSON task file, rewritten in full under a lock file.

    Its path is `.claude-flow/tasks/store.json`.
    """

    path: Path
    _read: Callable[[Path], str] = field(default=lambda path: path.read_text(encoding="utf-8"))

    def _change(self, change: Callable[[dict[str, Any]], bool]) -> bool:
        with locked(self.path):
            try:
                document = json.loads(self._read(self.path))
            except ValueError as error:
                # Older Claude Flow versions write in place, so the file will be complete shortly.
                raise Unavailable(
                    f"{self.path} is not valid JSON; another program may be writing it",
                    hint="no action is needed: `mesh bridge` retries",
                ) from error
            if not change(document.setdefault("tasks", {})):
                return False
            text = json.dumps(document, ensure_ascii=False, indent=2)
            replace_file(self.path, text, is_durable=True)
            return True

    def _change_tasks(
        self, ids: Sequence[str], *, expected: str, by_mesh: bool, **values: Any
    ) -> set[str]:
        done = set()

        def change(tasks: dict[str, Any]) -> bool:
            for id_ in ids:
                task = tasks.get(id_) or {}
                is_expected = task.get("status") == expected
                if is_expected and (not by_mesh or task.get("assignedTo") == [HOLDER]):
                    task.update(values)
                    done.add(id_)
            return bool(done)

        self._change(change)
        return done

    def reserve(self, ids: Sequence[str]) -> set[str]:
        reserved = {"status": "in_progress", "assignedTo": [HOLDER], "startedAt": _iso_now()}
        return self._change_tasks(ids, expected="pending", by_mesh=False, **reserved)

    def retake(self, id_: str) -> bool:
        values: dict[str, Any] = {
            "status": "in_progress",
            "assignedTo": [HOLDER],
            "completedAt": None,
        }
        return bool(self._change_tasks([id_], expected="completed", by_mesh=False, **values))

    def leave_note(self, id_: str, text: str) -> None:
        self._change_tasks([id_], expected="in_progress", by_mesh=True, result={"text": text})

    def release(self, ids: Sequence[str]) -> set[str]:
        free: dict[str, Any] = {"status": "pending", "assignedTo": [], "startedAt": None}
        return self._change_tasks(ids, expected="in_progress", by_mesh=True, **free)

    def set_progress(self, id_: str, percent: int) -> None:
        self._change_tasks([id_], expected="in_progress", by_mesh=True, progress=percent)

    def finish(self, id_: str, outcome: FinalStatus) -> bool:
        is_done = outcome.status == "completed"
        values: dict[str, Any] = {"status": outcome.status, "completedAt": _iso_now()}
        values["result"] = {"text" if is_done else "error": outcome.text}
        if is_done:
            values["progress"] = 100
        return bool(self._change_tasks([id_], expected="in_progress", by_mesh=True, **values))

    def add(self, task: NewTask) -> None:
        def change(tasks: dict[str, Any]) -> bool:
            if task.id in tasks:
                return False
            tasks[task.id] = {
                "taskId": task.id,
                "type": "task",
                "description": f"{task.title}\n{task.description}".strip(),
                "priority": task.priority,
                "status": "in_progress",
                "progress": 0,
                "assignedTo": [HOLDER],
                "tags": [],
                "createdAt": _iso_now(),
                "startedAt": _iso_now(),
                "completedAt": None,
            }
            return True

        self._change(change)


def _iso_now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def open_store(path: Path) -> Store | None:
    """
    Open a data file of the Claude Flow agent orchestrator, to update the tasks in it.

    Return None if it is not a file from which Claude Flow's agents take tasks.
    """
    if path.suffix in {".db", ".sqlite", ".sqlite3"}:
        return HiveDatabase.open(path)
    return TaskStore(path) if path.parts[-2:] == ("tasks", "store.json") else None
