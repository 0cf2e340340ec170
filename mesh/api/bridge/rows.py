"""
What Claude Flow has at this moment, as the mesh is to show it while both are in use.

A task is free on one side at most. What agents there may take, or have taken, is `claimed` or
`in_progress` here with nobody who holds it, so that nobody here is offered it.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal

from crdt.classes import define, field, frozen
from mesh.api.bridge.stores import HOLDER, Outcome, Store, open_store
from mesh.core.errors import MeshError
from mesh.features.imports.claude_flow import places, read_all
from mesh.features.imports.claude_flow.mapping import first, holders_of
from mesh.features.imports.claude_flow.values import HELD, STATUSES, state, text, unpacked
from mesh.features.imports.items import LEGACY, Item

#: Where a task is there: for its agents to take, held by the mesh, held by one of them, or over.
There = Literal["free", "ours", "theirs", "ended"]
#: Rows of tasks that were made in the mesh are called so, with the Worknode's id behind it.
BORN_HERE: Final = "mesh-"


@define
class Task:
    """A task that both sides have."""

    store: Store
    row: str
    there: There
    #: Of one that was made in the mesh: what agents there have made of it.
    outcome: Outcome | None = None


@frozen
class Picture:
    """All that there is: what to import, and the tasks that agents there can take, by item."""

    items: list[Item]
    tasks: dict[str, Task]
    #: What cannot be kept in step, and why.
    not_carried: list[str]
    #: Tasks that were made in the mesh, by the id of their Worknode.
    born_here: dict[str, Task] = field(factory=dict)


@define
class Source:
    """The stores at one path, looked at again whenever they have changed."""

    path: Path
    _stores: dict[Path, Store | None] = field(factory=dict)
    _reasons: dict[Path, str] = field(factory=dict)

    def stamp(self) -> tuple[object, ...]:
        """Changes when one of the files does."""
        found: list[object] = []
        for file in places.stores(self.path):
            for each in (file, Path(f"{file}-wal")):
                with suppress(FileNotFoundError):
                    said = each.stat()
                    found.append((each, said.st_ino, said.st_size, said.st_mtime_ns))
        return tuple(found)

    def look(self) -> Picture:
        """
        Read all stores. Cost: O(rows).

        Raises:
            MeshError: Nothing there can be read.
        """
        files = {name: file for file, name in places.names(places.stores(self.path)).items()}
        found = read_all(self.path)
        picture = Picture([], {}, list(found.skipped))
        results = {item.parent: item.id for item in found.items if item.kind == "result"}
        dropped = set()
        for item in found.items:
            if item.kind != "task":
                continue
            said = item.fields[LEGACY]
            ident, holders = text(first(said["row"], "id", "taskId")), holders_of(said["row"])
            # What stands in a memory is no row that agents could take.
            store = self._store(files[said["store"]]) if said["table"] == "tasks" else None
            there = _there(item.fields["source_status"], holders)
            is_born_here = store is not None and ident.startswith(BORN_HERE)
            if is_born_here or holders == [HOLDER]:
                # The mesh has this result already.
                dropped.add(results.get(item.id, ""))
            if store is not None and is_born_here:
                outcome = (
                    _outcome(said["row"]) if there == "ended" and holders != [HOLDER] else None
                )
                node = ident.removeprefix(BORN_HERE)
                picture.born_here[node] = Task(store, ident, there, outcome)
                dropped.add(item.id)
                continue
            if store is not None:
                picture.tasks[item.id] = Task(store, ident, there)
            elif there in {"free", "theirs"}:
                picture.not_carried.append(
                    f"{item.id}: agents there take it by other means, so it stays with them"
                )
            _show(item, there, holders)
        picture.items.extend(item for item in found.items if item.id not in dropped)
        picture.not_carried.extend(self._reasons.values())
        return picture

    def first(self) -> Store | None:
        """Where a task goes that was made in the mesh; None if agents there take none."""
        for file in places.stores(self.path):
            if file == self.path or file.name == "hive.db" or file.parent.name == "tasks":
                store = self._store(file)
                if store is not None:
                    return store
        return None

    def _store(self, file: Path) -> Store | None:
        if file not in self._stores:
            try:
                self._stores[file] = open_store(file)
            except MeshError as error:
                self._reasons[file] = f"{file} is read, and not written: {error.message}"
                return None
            self._reasons.pop(file, None)
        return self._stores[file]


def _there(word: str, holders: list[str]) -> There:
    known = STATUSES.get(word, "pending")
    if known == "pending":
        return "free"
    if known in HELD:
        return "ours" if holders == [HOLDER] else "theirs"
    return "ended"


def _outcome(row: dict[str, Any]) -> Outcome:
    said = unpacked(first(row, "result", "error", "error_message"))
    words = first(said, "text", "error") if isinstance(said, dict) else said
    return Outcome(STATUSES.get(state(row.get("status")), "completed"), text(words or said))


def _show(item: Item, there: There, holders: list[str]) -> None:
    """How the item is to look here; of what the mesh holds the same as of what is free there."""
    if there == "ended":
        return
    word = item.fields["source_status"]
    item.sets["labels"] = [each for each in item.sets.get("labels", ()) if each != word]
    is_theirs = there == "theirs"
    item.fields["status"] = "in_progress" if is_theirs else "claimed"
    item.fields["source_status"] = word if is_theirs else "pending"
    item.sets["assignees"] = holders if is_theirs else []


def digest(item: Item) -> bytes:
    """Tells whether an item has changed in what people see of it."""
    fields = {name: said for name, said in item.fields.items() if not name.startswith(LEGACY)}
    said = (item.title, item.parent, fields, item.sets, item.links, item.comments)
    return hashlib.blake2b(
        json.dumps(said, sort_keys=True, default=str).encode(errors="replace"), digest_size=8
    ).digest()


def changed(items: Iterable[Item], known: dict[str, bytes]) -> list[Item]:
    """Those that are not as they were when they were *known*."""
    return [item for item in items if known.get(item.id) != digest(item)]
