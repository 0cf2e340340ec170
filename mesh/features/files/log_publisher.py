"""A background service that attaches finished attempt logs, so that they outlive this node."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

import trio

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN, OP_CLAIM
from crdt.cells import REGISTER
from crdt.classes import define, field, frozen
from mesh.core.effects import Log
from mesh.core.errors import MeshError
from mesh.core.writes import Write
from mesh.features.files.packs import ENTRY_FILES_MAX, in_packs
from mesh.features.files.retention import is_present
from mesh.features.files.storage import FileStorage
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.operations.timeslice import TimeSlices
from mesh.storage import attempt_logs
from mesh.storage.blobs import Blob, BlobStore
from mesh.worknode.outputs.files import DELETED, ROLE_LOG, FileRecord, file_record, logs_of
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.syntax.text import id_bytes, id_text
lazy from mesh.features.files.attach import NewFile, record_writes

#: How often the tasks that have changed are looked at.
POLL_S: Final = 1.0
#: How long a log waits for others to share its entry, while this node works on tasks.
PACK_S: Final = 10.0
#: The pause before a log that could not be attached is tried again.
RETRY_S: Final = 600.0


@frozen
class _LocalLog:
    """An attempt log in this node's home, as it was when its folder was listed."""

    task: WorknodeId
    attempt: int
    path: Path
    size: int
    is_open: bool


@define(eq=False)
class LogPublisher:
    """Attaches the logs of finished attempts to their tasks, a pack at a time."""

    node: Node
    _lock: trio.Lock = field(factory=trio.Lock)
    _feed: ChangeFeed = field(factory=ChangeFeed)
    #: Whether all logs were listed, after which only those of changed tasks need to be.
    _has_listed: bool = False
    #: Tasks with a log that is still being written. Closing it changes no item.
    _running: set[WorknodeId] = field(factory=set)
    _waiting: dict[Path, _LocalLog] = field(factory=dict)
    _pack_due_s: float = math.inf
    _failed: set[WorknodeId] = field(factory=set)
    _retry_due_s: float = math.inf

    @classmethod
    def of(cls, node: Node) -> LogPublisher:
        return node.services.get(cls, lambda: cls(node))

    async def step(self, *, may_wait: bool = True) -> None:
        """Collect the logs that were finished since the last call, and attach them when due."""
        async with self._lock:
            await self._collect()
            if self._waiting and not (may_wait and self._expects_more()):
                await in_packs(list(self._waiting.values()), self._attach, self._retry_later)
                self._waiting = {}
                self._pack_due_s = math.inf

    async def run(self) -> None:
        """Make a step after each change, and regularly while any log is unfinished."""

        async def step() -> float | None:
            await self.step()
            return POLL_S if self._running or self._waiting or self._failed else None

        await poll(self.node, "logs", step, POLL_S, quiet_s=RETRY_S)

    def _expects_more(self) -> bool:
        return (
            len(self._waiting) < ENTRY_FILES_MAX
            and trio.current_time() < self._pack_due_s
            and bool(self.node.tasks.claimed([self.node.node_key]))
        )

    async def _collect(self) -> None:
        node = self.node
        ledger = self.node.replica.entry_store.ledger
        if self._feed.attach(node.replica.store):
            self._has_listed = False
        changed = self._feed.changed | self._running
        self._feed.changed.clear()
        if trio.current_time() >= self._retry_due_s:
            changed = changed | self._failed
            self._failed = set()
            self._retry_due_s = math.inf
        if self._has_listed and not changed:
            return
        # After a failure or a cancellation below, the next call lists all logs.
        has_listed, self._has_listed = self._has_listed, False
        if not (self._has_other(node.hellos()) or self._has_other(ledger.members())):
            return  # A node that is alone has nobody to share with.
        if (node.home.path / attempt_logs.FOLDER).is_dir():
            await self._collect_among(changed if has_listed else None)
        self._has_listed = True

    def _has_other(self, members: Iterable[NodeKey]) -> bool:
        return any(key != self.node.node_key and is_present(self.node, key) for key in members)

    async def _collect_among(self, changed: Collection[WorknodeId] | None) -> None:
        node = self.node
        slices = TimeSlices(self.node, is_background=changed is None)
        tasks = set()
        for item in changed or ():
            store = node.replica.store
            is_deleted = store.cell(item, (NS_PLAIN, DELETED, REGISTER)) is not None
            if is_deleted and (file := file_record(store, item)):
                tasks.add(file.owner)
            elif item in self._running or self._has_claimed(item):
                tasks.add(item)
            await slices.next()
        among = None if changed is None else tasks
        logs = []
        if among is None or among:
            logs = await trio.to_thread.run_sync(_local_logs, node.home.path, among)
        await node.settled()
        self._running = {log.task for log in logs if log.is_open}
        for log in logs:
            if not log.is_open and (record := self._record(log)) and record.is_deleted:
                log.path.unlink(missing_ok=True)
            elif not log.is_open and self._is_new(log, log.size):
                self._waiting[log.path] = log
                self._pack_due_s = min(self._pack_due_s, trio.current_time() + PACK_S)
            await slices.next()

    def _has_claimed(self, item: WorknodeId) -> bool:
        """Whether this node has claimed an item. In a large mesh, it has no log of most."""
        replica = self.node.replica
        record = replica.store.worknodes.get(item)
        claims = (step for step in (record.steps if record else ()) if step.code == OP_CLAIM)
        return any(replica.author_of(claim.at) == replica.author for claim in claims)

    def _record(self, log: _LocalLog) -> FileRecord | None:
        return logs_of(self.node.replica.store, log.task).get((self.node.node_key, log.attempt))

    def _is_new(self, log: _LocalLog, size: int) -> bool:
        """Whether *size* bytes of a log are more than is attached."""
        if not self.node.replica.store.exists(log.task):
            return False
        record = self._record(log)
        return size > 0 if record is None else size > record.size and not record.is_deleted

    async def _attach(self, logs: list[_LocalLog]) -> None:
        node = self.node
        storage = FileStorage.of(self.node)
        async with storage.reserve(sum(log.size for log in logs)), storage.lock:
            stored = await storage.run(_store, storage.blobs, logs)
            writes: list[Write] = []
            for log, blob in zip(logs, stored, strict=True):
                if blob is None:
                    self._running.add(log.task)
                elif self._is_new(log, blob.size):
                    meta = {"attempt": str(log.attempt)}
                    new = NewFile(log.task, f"attempt-{log.attempt}.log", ROLE_LOG, meta=meta)
                    writes += record_writes(node, new, blob)[1]
            if writes:
                await node.submit(writes)

    def _retry_later(self, log: _LocalLog, error: MeshError) -> None:
        fields = (("task", id_text(log.task)), ("error", error.message))
        self.node.log(Log("warning", "file.log_not_attached", fields))
        self._failed.add(log.task)
        self._retry_due_s = min(self._retry_due_s, trio.current_time() + RETRY_S)


async def publish_logs(node: Node) -> None:
    """Keep attaching the logs of finished attempts to their tasks, until cancelled."""
    await LogPublisher.of(node).run()


def _local_logs(home: Path, tasks: Collection[WorknodeId] | None) -> list[_LocalLog]:
    """Return the logs that *tasks* have here, or else all logs."""
    if tasks is None:
        folders = (home / attempt_logs.FOLDER).glob("*")
        tasks = [task for folder in folders if (task := id_bytes(folder.name)) is not None]
    logs = []
    for task in tasks:
        name = id_text(task)
        for attempt in attempt_logs.attempts_of(home, name):
            path = attempt_logs.log_path(home, name, attempt)
            is_open = attempt_logs.is_being_written(path)
            logs.append(_LocalLog(task, attempt, path, _size_of(path), is_open))
    return logs


def _store(blobs: BlobStore, logs: Sequence[_LocalLog]) -> list[Blob | None]:
    """Store *logs* durably. None stands for one that is gone or open again."""
    stored = [blobs.adopt(log.path, attempt_logs.is_being_written) for log in logs]
    blobs.sync()
    return stored


def _size_of(path: Path) -> int:
    try:
        return path.stat().st_size
    except OSError:
        return 0
