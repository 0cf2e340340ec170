"""
Reading of Claude Flow's current tasks, converted for import into the mesh by the bridge.

A task can be claimed in at most one of the two systems. One that Claude Flow's agents may take, or
have taken, has the status `claimed` or `in_progress` in the mesh but no claim, so mesh agents are
not offered it.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal

from crdt.classes import define, field, frozen
from mesh.api.bridge.stores import HOLDER, NOTE, FinalStatus, Store, open_store
from mesh.core.errors import MeshError
from mesh.features.imports.claude_flow import places, read_all
from mesh.features.imports.claude_flow.mapping import first_value, holders_of
from mesh.features.imports.claude_flow.values import HELD, STATUSES, state, text, unpacked
from mesh.features.imports.items import LEGACY, Item

#: A task's state in Claude Flow: free, reserved for the mesh, taken by an agent, or ended.
FlowState = Literal["free", "reserved_for_mesh", "taken", "ended"]
#: The row id prefix of tasks created in the mesh, followed by the Worknode id.
MESH_ROW_PREFIX: Final = "mesh-"


@define
class Task:
    """A task synced with the Claude Flow agent orchestrator: its file, id and state there."""

    store: Store
    row: str
    flow_state: FlowState
    #: The outcome that Claude Flow's agent reported.
    outcome: FinalStatus | None = None

    @property
    def is_from_mesh(self) -> bool:
        return self.row.startswith(MESH_ROW_PREFIX)


@frozen
class Snapshot:
    """
    The tasks and other records read from the Claude Flow agent orchestrator's data files.

    `items` are to be imported into the mesh; `tasks` are those that either system's agents can do.
    """

    items: list[Item]
    tasks: dict[str, Task]
    #: Explanations of what cannot be synchronized.
    unsynced: list[str]
    #: Tasks created in the mesh, by Worknode id.
    created_in_mesh: dict[str, Task] = field(factory=dict)


@define
class Source:
    """The data files under one path in which the Claude Flow agent orchestrator keeps tasks."""

    path: Path
    _stores: dict[Path, Store | None] = field(factory=dict)
    _reasons: dict[Path, str] = field(factory=dict)

    def version(self) -> tuple[object, ...]:
        """Return a value that changes whenever the Claude Flow orchestrator's data files do."""
        versions: list[object] = []
        for file in places.stores(self.path):
            for path in (file, Path(f"{file}-wal")):
                with suppress(FileNotFoundError):
                    stat = path.stat()
                    versions.append((path, stat.st_ino, stat.st_size, stat.st_mtime_ns))
        return tuple(versions)

    def read(self) -> Snapshot:
        """
        Read the Claude Flow orchestrator's data files, for import into the mesh. Cost: O(rows).

        Raises:
            MeshError: None of the files is readable.
        """
        files = {name: file for file, name in places.names(places.stores(self.path)).items()}
        contents = read_all(self.path)
        snapshot = Snapshot([], {}, list(contents.skipped))
        results = {item.parent: item.id for item in contents.items if item.kind == "result"}
        dropped = set()
        for item in contents.items:
            if item.kind != "task":
                continue
            legacy = item.fields[LEGACY]
            ident = text(first_value(legacy["row"], "id", "task_id", "taskId"))
            holders = holders_of(legacy["row"])
            reported = _outcome(legacy["row"])
            # A task in a memory table is not a row that agents can claim.
            store = self._store(files[legacy["store"]]) if legacy["table"] == "tasks" else None
            flow_state = _flow_state(item.fields["source_status"], holders)
            is_from_mesh = store is not None and ident.startswith(MESH_ROW_PREFIX)
            outcome = reported if flow_state == "ended" and holders != [HOLDER] else None
            if is_from_mesh or holders == [HOLDER] or _has_note(legacy["row"]):
                # The mesh has this result already.
                dropped.add(results.get(item.id, ""))
            if store is not None and is_from_mesh:
                node = ident.removeprefix(MESH_ROW_PREFIX)
                snapshot.created_in_mesh[node] = Task(store, ident, flow_state, outcome)
                dropped.add(item.id)
                continue
            if store is not None:
                snapshot.tasks[item.id] = Task(store, ident, flow_state, outcome)
            elif flow_state in {"free", "taken"}:
                snapshot.unsynced.append(
                    f"{item.id}: left to Claude Flow's agents, because the bridge cannot stop "
                    "them from taking it"
                )
            _set_mesh_status(item, flow_state, holders)
        snapshot.items.extend(item for item in contents.items if item.id not in dropped)
        snapshot.unsynced.extend(self._reasons.values())
        return snapshot

    def default_store(self) -> Store | None:
        """Return the Claude Flow orchestrator's file to copy new mesh tasks to, if it has one."""
        for file in places.stores(self.path):
            if file == self.path or file.name == "hive.db" or file.parent.name == "tasks":
                store = self._store(file)
                if store is not None:
                    return store
        return next(filter(None, self._stores.values()), None)

    def _store(self, file: Path) -> Store | None:
        if file not in self._stores:
            try:
                self._stores[file] = open_store(file)
            except MeshError as error:
                self._reasons[file] = f"{file} is treated as read-only: {error.message}"
                return None
            self._reasons.pop(file, None)
        return self._stores[file]


def _flow_state(source_status: str, holders: list[str]) -> FlowState:
    status = STATUSES.get(source_status, "pending")
    if status == "pending":
        return "free"
    if status in HELD:
        return "reserved_for_mesh" if holders == [HOLDER] else "taken"
    return "ended"


def _result_text(row: dict[str, Any]) -> str:
    result = unpacked(first_value(row, "result", "error", "error_message"))
    message = first_value(result, "text", "error") if isinstance(result, dict) else result
    return text(message or result)


def _has_note(row: dict[str, Any]) -> bool:
    return _result_text(row).startswith(NOTE)


def _outcome(row: dict[str, Any]) -> FinalStatus:
    status = STATUSES.get(state(row.get("status")), "completed")
    return FinalStatus(status, "" if _has_note(row) else _result_text(row))


def _set_mesh_status(item: Item, flow_state: FlowState, holders: list[str]) -> None:
    """
    Set the mesh status of an unfinished task being imported from the Claude Flow orchestrator.

    It is `in_progress` if a Claude Flow agent has the task. Otherwise it is `claimed`, although
    nobody has it, because that keeps mesh agents off a task that Claude Flow's agents might take. A
    later step frees the tasks that go to mesh agents.
    """
    if flow_state == "ended":
        return
    source_status = item.fields["source_status"]
    item.sets["labels"] = [label for label in item.sets.get("labels", ()) if label != source_status]
    is_taken = flow_state == "taken"
    item.fields["status"] = "in_progress" if is_taken else "claimed"
    item.fields["source_status"] = source_status if is_taken else "pending"
    item.sets["assignees"] = holders if is_taken else []


def digest(item: Item) -> bytes:
    """Hash a record to import, without its raw source data, to detect when it changes."""
    fields = {name: content for name, content in item.fields.items() if not name.startswith(LEGACY)}
    value = (item.title, item.parent, fields, item.sets, item.links, item.comments)
    return hashlib.blake2b(
        json.dumps(value, sort_keys=True, default=str).encode(errors="replace"), digest_size=8
    ).digest()


def changed(items: Iterable[Item], known: dict[str, bytes]) -> list[Item]:
    """Return the items that are new or whose content hash differs from the one in *known*."""
    return [item for item in items if known.get(item.id) != digest(item)]
