"""Migration of a task file into a mesh."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from mesh import connect
from mesh.core.errors import Precondition
from tests.cli.machine import Machine


@pytest.mark.full
def test_task_file_migrates_completely_and_refuses_further_work(
    founded: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The search for dead claims is due at every call, and must not write to a migrated file.
    monkeypatch.setattr("mesh.api.sdk.sqlite.session.REAP_S", 0)
    file = tmp_path / "tasks.db"
    with connect(f"sqlite:{file}", session="ana") as mesh:
        plan = mesh.create("Plan", kind="project", set={"labels": ["a", "b"]})
        first = mesh.create("first", under=plan, priority=1, set={"due": "2026-12-24T18:00Z"})
        last = mesh.create("last", under=plan, after=[first])
        mesh.create("waits", set={"blocks": [plan.id], "related": [last.id]})
        mesh.ask("claim", node=first.id)
        mesh.progress(first, 50, "half of it")
        assert founded.ok("migrate", str(file), "--dry-run")["created"] == 4
        assert "ana" in founded.fails(5, "migrate", str(file))["message"]
        mesh.done(first, result="fine\nand long")
        assert founded.ok("migrate", str(file))["created"] == 5
        with pytest.raises(Precondition, match="moved into a mesh"):
            mesh.create("too late")
        assert len(mesh.list()) == 4, "it can be read"
    assert founded.ok("migrate", str(file))["unchanged"] == 5
    found = {
        item["title"]: item for item in founded.ok("list") if "/SQLite import/" in item["path"]
    }
    assert set(found) == {"Plan", "first", "fine", "last", "waits"}
    assert found["fine"]["fields"]["body"] == "fine\nand long"
    assert found["fine"]["parent"] == found["first"]["id"]
    assert found["last"]["fields"]["depends_on"] == [found["first"]["id"]]
    assert found["Plan"]["fields"]["depends_on"] == [found["waits"]["id"]]
    assert found["waits"]["fields"]["related"] == [found["last"]["id"]]
    assert (found["first"]["status"], found["first"]["priority"]) == ("completed", 1)
    assert found["first"]["fields"]["due"] == "2026-12-24T18:00:00.000Z"
    (comment,) = found["first"]["fields"]["comments"]
    assert (comment["text"], comment["author"]) == ("half of it", "ana")
    assert re.match(r"20\d\d-", comment["at"])
    assert [item["title"] for item in founded.ok("ready")] == ["waits"], "its project blocks last"


def test_invalid_task_file_is_left_unchanged(founded: Machine, tmp_path: Path) -> None:
    founded.fails(3, "migrate", str(tmp_path / "gone.db"))
    other = tmp_path / "notes.txt"
    other.write_text("words " * 100)
    assert "mesh import" in founded.fails(1, "migrate", str(other))["hint"]
    assert other.read_text() == "words " * 100
    assert [file.name for file in tmp_path.glob("*.db")] == []
