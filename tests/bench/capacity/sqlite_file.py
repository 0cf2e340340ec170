"""
The baseline: all agents of all machines on one plain SQLite file (WAL, `synchronous=FULL`).

Every call is a transaction. One connection runs them in the order in which they are due, which is
SQLite's best case: there is no lock contention, no network and no client process.
"""

from __future__ import annotations

import sqlite3
import time
from contextlib import closing
from pathlib import Path
from typing import Final

from tests.bench.capacity import workload
from tests.bench.capacity.workload import (
    AGENTS,
    LAG_S_MAX,
    RESULT_BYTES,
    TITLE_BYTES,
    Result,
    median,
    p99,
    text,
)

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

    def size(self) -> int:
        (pages,), (size,) = (
            self.database.execute(f"PRAGMA {name}").fetchone()
            for name in ("page_count", "page_size")
        )
        return pages * size

    def close(self) -> None:
        self.database.close()


def _calls(machines: int, seconds: float, report_s: float) -> list[tuple[float, int, int | None]]:
    """Return (time, agent, percent) in order. Without a percentage, the agent finishes its task."""
    calls: list[tuple[float, int, int | None]] = []
    for machine in range(machines + 1):
        for agent, (done_s, phase) in enumerate(workload.phases(machine), machine * AGENTS):
            if done_s < seconds:
                calls.append((done_s, agent, None))
            # SQLite skips a write that changes nothing, so the percentage is always new.
            reports = range(int(seconds / report_s))
            calls += [((number + phase) * report_s, agent, number) for number in reports]
    return sorted(calls, key=lambda call: call[0])


def measure(path: Path, machines: int, *, seconds: float, report_s: float) -> Result:
    """Run the load of the local and the other machines on a new file."""
    calls = _calls(machines, seconds, report_s)
    with closing(TaskTable(path)) as table:
        table.database.execute("BEGIN")
        tasks = []
        for agent in range((machines + 1) * AGENTS):
            table.create(text(TITLE_BYTES))
            tasks.append(table.claim(agent))
        table.database.execute("COMMIT")
        delays, claims = [], []
        size, cpu_s, start_s = table.size(), time.process_time(), time.monotonic()
        for due_s, agent, percent in calls:
            if (early_s := start_s + due_s - time.monotonic()) > 0:
                time.sleep(early_s)
            if percent is None:
                table.done(tasks[agent], text(RESULT_BYTES))
                table.create(text(TITLE_BYTES))
                tasks[agent] = table.claim(agent)
            else:
                table.progress(tasks[agent], percent)
            (claims if percent is None else delays).append(time.monotonic() - start_s - due_s)
            if early_s < -2 * LAG_S_MAX:
                break
        return Result(
            machines=machines,
            delay_s=p99(delays),
            claim_s=median(claims),
            claim_p99_s=p99(claims),
            cpu=(time.process_time() - cpu_s) / (time.monotonic() - start_s),
            disk_bytes_per_task=(table.size() - size) / max(len(claims), 1),
        )
