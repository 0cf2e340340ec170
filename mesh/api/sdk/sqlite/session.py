"""A session on a task file, which needs no node or keys and is limited to one machine."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import anyio
from anyio import to_thread

from crdt.classes import define
from mesh.api.sdk.link import Caller
from mesh.api.sdk.process.helpers import BackgroundTasks
from mesh.api.sdk.session import ConnectedSession
from mesh.api.sdk.sqlite import values, work, worknodes
from mesh.api.sdk.sqlite.schema import TaskFile
from mesh.api.sdk.sqlite.views import Transaction, session_label
from mesh.api.sdk.state import SessionState
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.operations.arguments import check
from mesh.operations.specs import OPERATIONS
from mesh.operations.specs.tree import FILTERS
from mesh.worknode.syntax.text import iso

#: Polling interval for events; one poll costs about 0.1 ms.
POLL_S: Final = 0.2
#: Interval between checks for claims whose process has exited.
REAP_S: Final = 1.0
#: Events per read.
_EVENTS_PER_READ: Final = 256

Handler = Callable[[Transaction, dict[str, Any]], Any]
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
    "values_create": values.create,
    "values_input": values.input_,
    "values_results": values.results,
}
#: Arguments that need a mesh, by operation.
_UNSUPPORTED: Final = {
    "list": (
        "mine",
        "unassigned",
        "archived",
        "astray",
        "where",
        "priority",
        "assignee",
        "label",
        "type",
        "description",
        "stage",
        "handler",
        "tenant",
        "lock",
        "by",
        "worker_version",
        "error",
        "brief",
        "sort",
        "fields",
    ),
    "ready": ("explain", "offline", "brief", *(argument.name for argument in FILTERS)),
    "update": ("append", "under", "tenants", "tenant_max", "no_tenants", "majority_of"),
    "claim": ("offline",),
    "done": ("offline", "override"),
}


class FileSession(ConnectedSession):
    """An SDK client that acts as one agent on a SQLite task file, without a running node."""

    def __init__(self, path: Path, session: str, background: BackgroundTasks) -> None:
        self.caller = Caller.of(session)
        self.state = SessionState(self, background, None)
        self._path = path
        self._file: TaskFile
        self._reaped_s = -REAP_S

    async def check_available(self) -> None:
        """Open the SQLite task file, creating it if it does not exist."""
        self._file = await to_thread.run_sync(TaskFile, self._path)

    async def perform(self, operation: str, arguments: dict[str, Any]) -> Any:
        if operation not in HANDLERS:
            if operation not in OPERATIONS:
                raise NotFound(
                    f"there is no operation named {operation!r:.60}",
                    hint="`mesh help --all` lists the operations",
                )
            raise Precondition(
                f"a SQLite task file does not support {operation!r}",
                hint=f"move the tasks into a mesh first: mesh migrate {self._path}",
            )
        args = check(OPERATIONS[operation].arguments, arguments)
        for name in _UNSUPPORTED.get(operation, ()):
            if args[name]:
                raise Precondition(
                    f"{operation} on a SQLite task file does not support {name!r}",
                    hint=f"move the tasks into a mesh first: mesh migrate {self._path}",
                )
        if isinstance(args.get("node"), tuple):
            raise UsageError(
                "a SQLite task file does not support several items in one call",
                hint="pass one at a time",
            )
        # Cancellation waits for the thread, because its write cannot be undone.
        return await to_thread.run_sync(self._perform, operation, args)

    def _perform(self, operation: str, args: dict[str, Any]) -> Any:
        is_read = OPERATIONS[operation].is_repeatable(args)
        self._release_dead_claims(args)
        with self._file.reading() if is_read else self._file.writing() as database:
            return HANDLERS[operation](Transaction.of(database, args, self._path.stem), args)

    def _release_dead_claims(self, args: dict[str, Any]) -> None:
        """Release the task claims of agents whose process has exited, at most once a second."""
        if time.monotonic() - self._reaped_s < REAP_S:
            return
        self._reaped_s = time.monotonic()
        with self._file.reading():
            elapsed_ms = time.time() * 1000 - self._file.last_run_ms("looked")
            is_read_only = bool(self._file.last_run_ms("moved"))
        if elapsed_ms >= REAP_S * 1000 and not is_read_only:
            with self._file.writing() as database:
                work.release_dead_claims(Transaction.of(database, args, self._path.stem))

    async def follow(self, arguments: dict[str, Any]) -> FileEvents:
        args = check(OPERATIONS["watch"].arguments, arguments)
        return await to_thread.run_sync(FileEvents.begin, self._file, self._path.stem, args)

    async def leave(self) -> None:
        await super().leave()
        await to_thread.run_sync(self._file.close)


@define(eq=False)
class FileEvents:
    """A stream of the events that any process records in a SQLite task file, read by polling."""

    _file: TaskFile
    _name: str
    _args: dict[str, Any]
    _under: str
    _cursor: int
    _buffer: list[dict[str, Any]]

    @classmethod
    def begin(cls, file: TaskFile, name: str, args: dict[str, Any]) -> FileEvents:
        """Open an event stream after the position `args["cursor"]`, or from now if it is None."""
        with file.reading() as database:
            tx = Transaction.of(database, args, name)
            last = tx.scalar("SELECT coalesce(max(cursor), 0) FROM events")
            cursor = last if args["cursor"] is None else args["cursor"]
            return cls(file, name, args, tx.resolve_subtree(args["node"]), cursor, [])

    async def next(self) -> dict[str, Any]:
        while not self._buffer:
            self._buffer = await to_thread.run_sync(self._read)
            if not self._buffer:
                await anyio.sleep(POLL_S)
        return self._buffer.pop(0)

    def _read(self) -> list[dict[str, Any]]:
        with self._file.reading() as database:
            tx = Transaction.of(database, self._args, self._name)
            rows = tx.query(
                "SELECT * FROM events WHERE cursor > ? ORDER BY cursor LIMIT ?",
                *(self._cursor, _EVENTS_PER_READ),
            )
            below = tx.below(self._under) if rows and self._under else frozenset()
            types = self._args["types"]
            events = []
            for row in rows:
                self._cursor = row["cursor"]
                if (not types or row["type"] in types) and (
                    not self._under or row["node"] in {*below, self._under}
                ):
                    events.append(_event(tx, row))
            return events

    async def aclose(self) -> None:
        """Do nothing; the stream holds no resources."""


def _event(tx: Transaction, row: Any) -> dict[str, Any]:
    author = session_label(row["session"]) if row["session"] else None
    fields = tx.scalar("SELECT fields FROM worknodes WHERE id = ?", row["node"])
    return {
        "type": row["type"],
        "cursor": row["cursor"],
        "at": iso(row["at"]),
        "hlc": row["at"] << 16,
        "by": author,
        "session": author,
        "node": row["node"],
        "short": row["node"][:8],
        "title": json.loads(fields)["title"],
        "data": json.loads(row["data"]),
    }
