"""Importing Claude Flow stores: row mapping, repeated imports, live stores and errors."""

from __future__ import annotations

import json
import sqlite3
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from mesh.core.errors import UsageError
from mesh.features.imports.claude_flow import StoreContents, read_all
from mesh.worknode.items.view import Views
from tests import outside_data
from tests.mesh.features.imports.importing import import_items
from tests.mesh.features.tracker import a_node, import_counts

COLUMNS = [
    "swarms",
    "tasks",
    "pending",
    "claimed",
    "in_progress",
    "completed",
    "failed",
    "cancelled",
    "depends_on",
    "results",
    "agents",
    "decisions",
    "notes",
    "comments",
    "raw",
]


def counts_of(contents: StoreContents) -> dict[str, int]:
    counts = {**contents.counts, **contents.counts["statuses"]}
    return {name: counts[name] for name in COLUMNS if counts.get(name)}


def expected(stores: Path) -> dict[str, dict[str, int]]:
    """Return the expected counts by file, from the table in the samples' README."""
    wanted: dict[str, dict[str, int]] = {}
    for line in (stores / "samples/README.md").read_text().splitlines():
        name, *cells = (cell.strip() for cell in line.strip("| ").split("|"))
        if len(cells) == len(COLUMNS) and cells[0] != "swarms" and "/" in name:
            cells_by_column = zip(COLUMNS, cells, strict=True)
            wanted[f"samples/{name}"] = {
                column: int(cell) for column, cell in cells_by_column if cell != "·"
            }
    return wanted


@pytest.mark.full
def test_every_sample_imports_its_expected_counts_idempotently() -> None:
    # Real files and samples of each version, with the counts that they should import to.
    stores = outside_data.require("claude-flow")
    wanted = expected(stores) | {
        "bench_hive.db": {"swarms": 3, "agents": 15},
        "hive-f6c9d11f.db": {
            "swarms": 15, "tasks": 13, "pending": 4, "in_progress": 1, "completed": 6, "failed": 2,
            "results": 8, "agents": 73, "decisions": 11, "notes": 59, "raw": 1,
        },
        "swarm-memory-ca57b567.db": {"notes": 3, "comments": 64},
        "swarm-memory-f62d1605.db": {"comments": 5},
        "memory-store.json": {"notes": 18},
    }  # fmt: skip
    assert len(wanted) == 18 + 5
    # The table counts a task that is `on_hold` or `blocked` as pending, but such work must wait.
    for waiting in ("samples/sqlite/03-hive-alpha50-wal.db", "samples/json/v3-cli-claims"):
        wanted[waiting] = dict(Counter(wanted[waiting]) - Counter(pending=1))
        assert read_all(stores / waiting).counts["statuses"]["blocked"] == 1
    node = a_node()
    for name, counts in wanted.items():
        contents = read_all(stores / name)
        assert (name, counts_of(contents)) == (name, counts)
        first = import_items(node, contents.items)
        assert import_counts(first) == (len(contents.items), 0, 0), name
        assert not list(import_items(node, read_all(stores / name).items).batches()), name
    for name in ("encrypted.db", "header-only.db", "truncated-store.json"):
        with pytest.raises(UsageError, match=r"encrypted|damaged or truncated|valid JSON"):
            read_all(stores / "samples/json/broken" / name)


def hive(project: Path) -> sqlite3.Connection:
    """Create a project's `hive.db` that is in use: its latest writes are only in its `-wal`."""
    (project / ".hive-mind").mkdir(parents=True)
    database = sqlite3.connect(project / ".hive-mind/hive.db", isolation_level=None)
    database.executescript("""
        PRAGMA journal_mode = WAL;
        CREATE TABLE swarms (id, name, objective, status, queen_type, created_at);
        CREATE TABLE agents (id, swarm_id, name, type, role, status, capabilities, created_at);
        CREATE TABLE tasks (id, swarm_id, agent_id, description, status, priority, result, extra);
        CREATE TABLE session_logs (id, session_id, message);
        CREATE TABLE odd (a, b);
        PRAGMA wal_checkpoint(TRUNCATE);
        INSERT INTO swarms VALUES ('s1', 'Light', 'Ship it', 'active', NULL, '2025-07-08 18:40:00');
        INSERT INTO agents VALUES ('w1', 's1', 'Ada', 'coder', 'worker', 'idle', '["x"]', NULL);
        INSERT INTO tasks VALUES
            ('t1', 's1', 'w1', 'Draw' || char(10) || 'all of it', 'in_progress', 9, NULL, x'00ff'),
            ('t2', 's1', 'lost', 'Paint', 'in_progress', 'low', NULL, 1.5),
            ('t3', 's1', NULL, NULL, 'completed', NULL, 'fine', NULL);
        INSERT INTO session_logs VALUES (1, 'gone', 'same words'), (2, 'gone', 'same words');
        INSERT INTO odd VALUES (1, NULL), (1, 'two');
    """)
    return database


def write_json(path: Path, document: Any) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(document))


def test_live_project_is_imported_completely_and_unmodified(tmp_path: Path) -> None:
    project = tmp_path / "home/lamp"
    store = {"t9": {"taskId": "t9", "description": "New", "status": "pending", "assignedTo": []}}
    write_json(project / ".claude-flow/tasks/store.json", {"tasks": store, "version": "3"})
    write_json(project / ".claude-flow/tasks/t9.json", {"id": "t9", **store["t9"]})
    (project / ".swarm").mkdir()
    (project / ".swarm/memory.db").write_bytes(b"RFE1 and secrets")
    node = a_node()
    with closing(hive(project)) as database:
        before = {file: file.read_bytes() for file in sorted(project.rglob("*")) if file.is_file()}
        contents = read_all(tmp_path / "home")
        after = {file: file.read_bytes() for file in sorted(project.rglob("*")) if file.is_file()}
        assert after == before
        assert counts_of(contents) == {
            "swarms": 1, "tasks": 4, "pending": 2, "in_progress": 1, "completed": 1,
            "results": 1, "agents": 1, "comments": 2, "raw": 2,
        }  # fmt: skip
        assert [reason.partition(": ")[2] for reason in contents.skipped] == [
            "the file is encrypted (RFE1): decrypt it with Claude Flow first"
        ]
        plan = import_items(node, contents.items)
        task = "lamp/.hive-mind/hive.db/tasks/s1/t1"
        view = Views(node.replica).view(plan.node(task))
        assert view["path"].endswith("/Light/Draw")
        assert (view["status"], view["priority"]) == ("in_progress", 0)
        assert view["fields"]["assignees"] == ["w1"]
        row = view["fields"]["legacy"]["row"]
        assert row["extra"] == {"bytes": "00ff"}
        assert list(row) == sorted(
            ["id", "swarm_id", "agent_id", "description", "status", "priority", "result", "extra"]
        )
        lost = Views(node.replica).view(plan.node("lamp/.hive-mind/hive.db/tasks/s1/t2"))
        assert (lost["status"], lost["priority"]) == ("pending", 3)
        assert lost["fields"]["labels"] == ["in_progress"]
        logs = Views(node.replica).view(plan.node("lamp/.hive-mind/hive.db"))
        assert [comment["legacy"]["id"] for comment in logs["fields"]["comments"]] == [1, 2]
        # The single file is the same source as the whole project, so only changes are written.
        database.execute("UPDATE tasks SET status = 'completed', result = 'red' WHERE id = 't2'")
        again = import_items(node, read_all(project / ".hive-mind/hive.db").items)
        assert import_counts(again) == (1, 1, len(again.hierarchy.issues) - 2)


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"", "empty"),
        (b'{"tasks": {"t1": {"taskId"', "neither a SQLite database nor valid JSON"),
        (b'{"name": "left-pad", "dependencies": {}}', "not Claude Flow data: its keys are name"),
        (b"SQLite format 3\0" + bytes(100), "damaged or truncated"),
    ],
)
def test_file_that_is_not_a_store_is_refused_with_the_reason(
    tmp_path: Path, content: bytes, reason: str
) -> None:
    path = tmp_path / "some.db"
    path.write_bytes(content)
    with pytest.raises(UsageError, match=reason):
        read_all(path)
