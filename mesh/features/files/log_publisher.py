"""A background service that attaches finished attempt logs, so that they outlive this node."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import trio

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.effects import Log
from mesh.core.errors import MeshError
from mesh.features.files.attach import NewFile, attach_path
from mesh.features.files.retention import is_present
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.operations.context import Context
from mesh.storage import attempt_logs
from mesh.worknode.files import ROLE_LOG, file_record, logs_of
from mesh.worknode.store import Store
from mesh.worknode.text import id_bytes, id_text

#: How often the tasks that have changed are looked at, and how often all that have logs here.
POLL_S: Final = 1.0
SWEEP_S: Final = 600.0


@define(eq=False)
class LogPublisher:
    """A background service that attaches the output logs of finished task runs to their tasks."""

    node: Node
    _store: Store | None = None
    _changed: set[WorknodeId] = field(factory=set)
    #: Tasks with a log that is still being written. Closing it changes no item.
    _running: set[WorknodeId] = field(factory=set)
    _sweep_due_s: float = 0.0

    async def step(self) -> None:
        """Attach to its task each local output log that was finished since the last call."""
        node = self.node
        if self._store is not node.replica.store:
            self._store = node.replica.store
            self._changed, self._sweep_due_s = self._store.follow(), 0.0
        changed = set(self._changed)
        self._changed.clear()
        is_sweep = trio.current_time() >= self._sweep_due_s
        if not (changed or self._running or is_sweep):
            return
        # A node that is alone has nobody to share with. It sweeps as soon as that changes.
        members = node.replica.entry_store.ledger.members()
        if not any(key != node.node_key and is_present(node, key) for key in members):
            self._sweep_due_s = 0.0
            return
        among = None
        if is_sweep:
            self._sweep_due_s = trio.current_time() + SWEEP_S
        else:
            records = {item: file_record(node.replica.store, item) for item in changed}
            among = {one.owner if one else item for item, one in records.items()} | self._running
        tasks = await trio.to_thread.run_sync(_tasks_with_logs, node.home.path, among)
        self._running = set()
        for task in sorted(tasks):
            try:
                await self._publish(task)
            except MeshError as error:
                fields = (("task", id_text(task)), ("error", error.message))
                node.log(Log("warning", "file.log_not_attached", fields))

    async def _publish(self, task: WorknodeId) -> None:
        node, home = self.node, self.node.home.path
        attempts = await trio.to_thread.run_sync(attempt_logs.attempts_of, home, id_text(task))
        await node.settled()
        if not node.replica.store.exists(task):
            return
        for attempt in attempts:
            path = attempt_logs.log_path(home, id_text(task), attempt)
            record = logs_of(node.replica.store, task).get((node.node_key, attempt))
            if attempt_logs.is_being_written(path):
                self._running.add(task)
            elif record is not None and record.is_deleted:
                path.unlink(missing_ok=True)
            elif (size := _size_of(path)) > (0 if record is None else record.size):
                new = NewFile(
                    task, f"attempt-{attempt}.log", ROLE_LOG, meta={"attempt": str(attempt)}
                )
                await attach_path(Context(node, is_running=True), new, path, size)


async def publish_logs(node: Node) -> None:
    """Keep attaching the output logs of finished task runs to their tasks, until cancelled."""
    await poll(node, "logs", LogPublisher(node).step, POLL_S)


def _tasks_with_logs(home: Path, among: set[WorknodeId] | None) -> set[WorknodeId]:
    """Return the tasks that have logs here: those *among* the given ones, or else all."""
    logs = home / attempt_logs.FOLDER
    if among is not None:
        return {task for task in among if (logs / id_text(task)).exists()}
    return {task for folder in logs.glob("*") if (task := id_bytes(folder.name)) is not None}


def _size_of(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0
