"""The stores of a Claude Flow project."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from pathlib import Path


def hive(project: Path, count: int) -> Path:
    """Create a `hive.db` of Claude Flow version 2, with pending tasks."""
    path = project / ".hive-mind/hive.db"
    path.parent.mkdir(parents=True)
    with closing(sqlite3.connect(path)) as database:
        database.executescript("""
            PRAGMA journal_mode = WAL;
            CREATE TABLE swarms (id TEXT PRIMARY KEY, name, objective, status, queen_type);
            CREATE TABLE agents (id TEXT PRIMARY KEY, swarm_id, name, type, role, status);
            CREATE TABLE tasks (
                id TEXT PRIMARY KEY, swarm_id TEXT, agent_id TEXT, description TEXT,
                status TEXT DEFAULT 'pending', priority INTEGER DEFAULT 5, result TEXT,
                created_at TEXT DEFAULT CURRENT_TIMESTAMP, completed_at TEXT);
            INSERT INTO swarms VALUES ('s1', 'Light', 'Ship it', 'active', 'strategic');
        """)
        rows = [(f"row-{n}", f"Task row-{n}") for n in range(count)]
        with database:
            database.executemany(
                "INSERT INTO tasks (id, swarm_id, description, priority) VALUES (?, 's1', ?, NULL)",
                rows,
            )
    return path


def store(project: Path, count: int) -> Path:
    """Create a `tasks/store.json` of Claude Flow version 3."""
    path = project / ".claude-flow/tasks/store.json"
    path.parent.mkdir(parents=True)
    tasks = {
        f"entry-{n}": {
            "taskId": f"entry-{n}",
            "type": "feature",
            "description": f"Task entry-{n}",
            "priority": "normal",
            "status": "pending",
            "progress": 0,
            "assignedTo": [],
            "tags": [],
            "createdAt": "2025-07-08T18:40:00.000Z",
        }
        for n in range(count)
    }
    path.write_text(json.dumps({"tasks": tasks, "version": "3.0.0"}))
    return path
