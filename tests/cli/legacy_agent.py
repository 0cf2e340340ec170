"""
A Claude Flow agent that uses its stores as its own tools do: `legacy_agent.py NAME STORE LOG`.

It claims pending tasks one at a time, records each in LOG, and completes it. STORE is either a
`hive.db`, used with short transactions, or version 3's JSON store, used under its lock.
"""

from __future__ import annotations

import json
import os
import sqlite3
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

WORK_S = 0.6
#: The agent exits after this long without a task.
IDLE_S = 60.0


def take_row(path: Path, name: str) -> str | None:
    database = sqlite3.connect(path, timeout=30, isolation_level=None)
    try:
        found = database.execute(
            "SELECT id FROM tasks WHERE status = 'pending' ORDER BY created_at, id"
        ).fetchall()
        for (task,) in found:
            done = database.execute(
                "UPDATE tasks SET status = 'in_progress', agent_id = ?"
                " WHERE id = ? AND status = 'pending'",
                (name, task),
            )
            if done.rowcount == 1:
                return str(task)
        return None
    finally:
        database.close()


def end_row(path: Path, task: str, result: str) -> None:
    database = sqlite3.connect(path, timeout=30, isolation_level=None)
    database.execute(
        "UPDATE tasks SET status = 'completed', result = ?, completed_at = CURRENT_TIMESTAMP"
        " WHERE id = ?",
        (result, task),
    )
    database.close()


@contextmanager
def opened(path: Path) -> Iterator[dict[str, Any]]:
    """Lock the store, yield its document, and write the document back."""
    lock = path.with_name(f"{path.name}.lock")
    while True:
        try:
            file = os.open(lock, os.O_CREAT | os.O_EXCL | os.O_WRONLY)
            break
        except FileExistsError:
            time.sleep(0.005)
    os.write(file, json.dumps({"pid": os.getpid(), "acquiredAt": "", "host": ""}).encode())
    os.close(file)
    try:
        document = json.loads(path.read_text())
        yield document
        new = path.with_name(f"{path.name}.{os.getpid()}")
        new.write_text(json.dumps(document))
        new.replace(path)
    finally:
        lock.unlink()


def take_entry(path: Path, name: str) -> str | None:
    with opened(path) as document:
        for task in document["tasks"].values():
            if task["status"] == "pending":
                task |= {"status": "in_progress", "assignedTo": [name]}
                return str(task["taskId"])
    return None


def end_entry(path: Path, task: str, result: str) -> None:
    with opened(path) as document:
        ended = {"status": "completed", "progress": 100, "result": {"text": result}}
        document["tasks"][task] |= ended


def main(name: str, store: str, log: str) -> None:
    path = Path(store)
    is_row = path.suffix == ".db"
    take: Callable[[Path, str], str | None] = take_row if is_row else take_entry
    idle_s = time.monotonic()
    while time.monotonic() - idle_s < IDLE_S:
        task = take(path, name)
        if task is None:
            time.sleep(0.2)
            continue
        with Path(log).open("a") as file:
            file.write(f"{task} {name}\n")
        time.sleep(WORK_S)
        (end_row if is_row else end_entry)(path, task, f"{name} has done {task}")
        idle_s = time.monotonic()


if __name__ == "__main__":
    main(*sys.argv[1:])
