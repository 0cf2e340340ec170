"""The baseline of several benchmarks: tasks in one plain SQLite file, a transaction per call."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Final

_CLAIM: Final = """
UPDATE tasks SET status = 'claimed', agent = ? WHERE id =
  (SELECT id FROM tasks WHERE status = 'pending' ORDER BY priority, id LIMIT 1)
RETURNING id
"""


class TaskTable:
    """A minimal task queue."""

    def __init__(self, path: Path) -> None:
        self.database = sqlite3.connect(path, isolation_level=None)
        self.database.executescript("""
            PRAGMA journal_mode = WAL;
            PRAGMA synchronous = FULL;
            CREATE TABLE tasks
                (id INTEGER PRIMARY KEY, title, priority, status, agent, progress, result);
            CREATE INDEX ready ON tasks (status, priority, id);
        """)

    def create(self, title: str) -> None:
        statement = "INSERT INTO tasks (title, priority, status) VALUES (?, 2, 'pending')"
        self.database.execute(statement, (title,))

    def claim(self, agent: int) -> int:
        return self.database.execute(_CLAIM, (agent,)).fetchall()[0][0]

    def progress(self, task: int, percent: int) -> None:
        self.database.execute("UPDATE tasks SET progress = ? WHERE id = ?", (percent, task))

    def done(self, task: int, result: str) -> None:
        statement = "UPDATE tasks SET status = 'completed', result = ? WHERE id = ?"
        self.database.execute(statement, (result, task))

    def close(self) -> None:
        self.database.close()
