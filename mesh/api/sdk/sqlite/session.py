"""A session on a task file, which needs no node or keys and is limited to one machine."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import anyio
from anyio import to_thread

from crdt.classes import define
from mesh.api.sdk.session import Caller, Opened
from mesh.api.sdk.session import Desk as Tasks
from mesh.api.sdk.sqlite import work, worknodes
from mesh.api.sdk.sqlite.schema import TaskFile
from mesh.api.sdk.sqlite.views import Desk, called
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.operations.arguments import check
from mesh.operations.specs import OPERATIONS
from mesh.worknode.text import iso

if TYPE_CHECKING:
    from anyio.abc import TaskGroup

#: Polling interval for events; one poll costs about 0.1 ms.
LOOK_S: Final = 0.2
#: Interval between checks for claims whose process has exited.
GIVE_BACK_S: Final = 1.0
#: Events per read.
_EVENTS_AT_ONCE: Final = 256

Handler = Callable[[Desk, dict[str, Any]], Any]
HANDLERS: Final[Mapping[str, Handler]] = {
    "create": worknodes.create,
    "list": worknodes.list_,
    "update": worknodes.update,
    "show": work.show,
    "ready": work.ready,
    "claim": work.claim,
    "renew": work.renew,
    "progress": work.progress,
    "done": work.done,
    "fail": work.fail,
    "release": work.release,
    "agents": work.agents,
    "backlog": work.backlog,
}
#: Arguments that need a mesh, by operation.
_NOT_HERE: Final = {
    "list": (
        "mine",
        "archived",
        "astray",
        "where",
        "priority",
        "assignee",
        "label",
        "type",
        "description",
        "stage",
        "brief",
        "sort",
        "fields",
    ),
    "ready": ("explain", "offline", "brief"),
    "update": ("append", "under"),
    "claim": ("offline",),
    "done": ("offline", "override"),
}


class OnFile(Opened):
    """An agent's session on a task file."""

    def __init__(self, path: Path, session: str, group: TaskGroup) -> None:
        self.caller = Caller.of(session)
        self.desk = Tasks(self, group)
        self._path = path
        self._file: TaskFile
        self._looked_s = -GIVE_BACK_S

    async def greet(self) -> None:
        """Open or create the file."""
        self._file = await to_thread.run_sync(TaskFile, self._path)

    async def perform(self, operation: str, arguments: dict[str, Any]) -> Any:
        if operation not in HANDLERS:
            if operation not in OPERATIONS:
                raise NotFound(
                    f"no operation {operation!r:.60}", hint="docs/reference/cli.md lists them"
                )
            raise Precondition(
                f"a task file does not support {operation!r}",
                hint=f"it needs a mesh: mesh migrate {self._path}",
            )
        given = check(OPERATIONS[operation].arguments, arguments)
        for name in _NOT_HERE.get(operation, ()):
            if given[name]:
                raise Precondition(
                    f"{operation} on a task file does not support {name!r}",
                    hint=f"it needs a mesh: mesh migrate {self._path}",
                )
        if isinstance(given.get("node"), tuple):
            raise UsageError("node is a list", hint="pass one at a time")
        # Cancellation waits for the thread, because its write cannot be undone.
        return await to_thread.run_sync(self._perform, operation, given)

    def _perform(self, operation: str, given: dict[str, Any]) -> Any:
        is_read = OPERATIONS[operation].effect == "read" and not given.get("claim")
        self._free_the_dead(given)
        with self._file.reading() if is_read else self._file.writing() as database:
            return HANDLERS[operation](Desk.of(database, given, self._path.stem), given)

    def _free_the_dead(self, given: dict[str, Any]) -> None:
        """Release the claims of exited processes, unless that was checked recently."""
        if time.monotonic() - self._looked_s < GIVE_BACK_S:
            return
        self._looked_s = time.monotonic()
        with self._file.reading():
            late_ms = time.time() * 1000 - self._file.noted("looked")
        if late_ms >= GIVE_BACK_S * 1000:
            with self._file.writing() as database:
                work.release_dead_claims(Desk.of(database, given, self._path.stem))

    async def follow(self, arguments: dict[str, Any]) -> Followed:
        given = check(OPERATIONS["watch"].arguments, arguments)
        return await to_thread.run_sync(Followed.begin, self._file, self._path.stem, given)

    async def leave(self) -> None:
        await super().leave()
        await to_thread.run_sync(self._file.close)


@define(eq=False)
class Followed:
    """The file's events, from all processes that write it."""

    _file: TaskFile
    _name: str
    _given: dict[str, Any]
    _under: str
    _cursor: int
    _waiting: list[dict[str, Any]]

    @classmethod
    def begin(cls, file: TaskFile, name: str, given: dict[str, Any]) -> Followed:
        """Start after the cursor in *given*, or from now on if there is none."""
        with file.reading() as database:
            desk = Desk.of(database, given, name)
            last = desk.one("SELECT coalesce(max(cursor), 0) FROM events")
            cursor = last if given["cursor"] is None else given["cursor"]
            return cls(file, name, given, desk.place(given["node"]), cursor, [])

    async def next(self) -> dict[str, Any]:
        while not self._waiting:
            self._waiting = await to_thread.run_sync(self._read)
            if not self._waiting:
                await anyio.sleep(LOOK_S)
        return self._waiting.pop(0)

    def _read(self) -> list[dict[str, Any]]:
        with self._file.reading() as database:
            desk = Desk.of(database, self._given, self._name)
            rows = desk.ask(
                "SELECT * FROM events WHERE cursor > ? ORDER BY cursor LIMIT ?",
                *(self._cursor, _EVENTS_AT_ONCE),
            )
            below = desk.below(self._under) if rows and self._under else frozenset()
            types = self._given["types"]
            found = []
            for row in rows:
                self._cursor = row["cursor"]
                if (not types or row["type"] in types) and (
                    not self._under or row["node"] in {*below, self._under}
                ):
                    found.append(_event(desk, row))
            return found

    async def aclose(self) -> None:
        """Do nothing; the stream holds no resources."""


def _event(desk: Desk, row: Any) -> dict[str, Any]:
    who = called(row["session"]) if row["session"] else None
    fields = desk.one("SELECT fields FROM worknodes WHERE id = ?", row["node"])
    return {
        "type": row["type"],
        "cursor": row["cursor"],
        "at": iso(row["at"]),
        "hlc": row["at"] << 16,
        "by": who,
        "session": who,
        "node": row["node"],
        "short": row["node"][:8],
        "title": json.loads(fields)["title"],
        "data": json.loads(row["data"]),
    }
