"""A table that was exported, edited in a spreadsheet and imported again."""

from __future__ import annotations

import csv
from io import StringIO
from pathlib import Path
from typing import Any

import pytest

from cli.app import App
from cli.commands.csv_reimport import apply_edits, exported_rows, read_foreign, refuse_own
from mesh.core.errors import Conflict, UsageError
from mesh.features.imports.lists import read_list
from tests.mesh.node.nodes import founded


def edited(text: str, changes: dict[str, dict[str, str]], *new: dict[str, str]) -> str:
    """Return the table as a spreadsheet saves it, with *changes* by row title."""
    rows = list(csv.DictReader(StringIO(text)))
    out = StringIO()
    writer = csv.DictWriter(out, rows[0], delimiter=";")
    writer.writeheader()
    writer.writerows([*({**row, **changes.get(row["title"], {})} for row in rows), *new])
    return out.getvalue()


def test_an_unedited_status_of_another_kind_is_not_written(tmp_path: Path) -> None:
    """For a task, `resolved` would be a synonym of `completed`."""
    app = App()
    app.set_home(founded(tmp_path / "a"))
    app.call("create", {"title": "Crash", "kind": "issue", "set": [["status", "resolved"]]})
    data = edited(app.call("export", {"format": "csv"})["text"], {})
    found = apply_edits(app, exported_rows(data), {"dry_run": False, "under": None})
    assert found is not None and found["updated"] == 0


def test_only_edited_cells_are_written(tmp_path: Path) -> None:
    app, options = App(), {"dry_run": False, "under": None}
    app.set_home(founded(tmp_path / "a"))

    def table() -> Any:
        return app.call("export", {"format": "csv"})["text"]

    first = app.call("create", {"title": "Größe"})
    app.call("create", {"title": "Zwei"})
    data = edited(
        table(),
        {"Größe": {"title": "Maß", "priority": "high"}, "Zwei": {"status": "Done"}},
        {"title": "Drei", "path": "/acme/Zwei", "labels": "b, a"},
    )
    app.call("update", {"node": first["id"], "set": [["priority", "0"]]})
    found = apply_edits(app, exported_rows(data), options)
    assert found is not None and found.keys() >= {"root", "superseded", "absent", "skipped"}
    assert [found[name] for name in ("created", "updated", "unchanged")] == [1, 2, 1]
    assert ["priority was changed here" in warning["reason"] for warning in found["warnings"]] == [
        True
    ]
    now = {row["path"]: row for row in csv.DictReader(StringIO(table()))}
    assert now["/acme/Maß"]["priority"] == "0" and now["/acme/Zwei"]["status"] == "completed"
    assert now["/acme/Drei"]["labels"] == "a, b", "beside the task whose path it has"
    again = apply_edits(app, exported_rows(data), options)
    assert again is not None and (again["created"], again["updated"]) == (0, 0)


def test_other_tables_are_imported_as_lists(tmp_path: Path) -> None:
    app = App()
    app.set_home(founded(tmp_path / "a"))
    for text in ("title,status\na,open\n", "id,kind,path,updated,title\n1,task,/b/a,x,a\n"):
        rows = exported_rows(text)
        assert apply_edits(app, rows, {"dry_run": False, "under": None}) is None


def test_export_imports_completely_into_another_mesh(tmp_path: Path) -> None:
    app = App()
    app.set_home(founded(tmp_path / "a"))
    book = app.call("create", {"title": "Book", "kind": "project"})["id"]
    first = app.call("create", {"title": "=1", "under": book, "due": "2026-12-24T18:00Z"})["id"]
    arguments = {"title": "Two", "under": book, "after": [first], "set": [["status", "doing"]]}
    app.call("create", arguments)
    app.call("create", {"title": "ada", "kind": "agent"})
    lines = app.call("export", {"format": "jsonl"})["text"].encode()
    table = exported_rows(app.call("export", {"format": "csv"})["text"])
    for parsed in (read_list(lines, "all.jsonl"), read_foreign(table)):
        assert ["'ada'" in remark.reason for remark in parsed.skipped] == [True]
        items = parsed.items
        assert [(item.title, item.kind) for item in items] == [
            ("Book", "project"),
            ("=1", "task"),
            ("Two", "task"),
        ]
        assert [item.parent for item in items] == ["", book, book]
        assert items[1].fields["due"] == 1_798_135_200_000
        assert items[2].fields["status"] == "pending", "claims are not imported"
    assert read_list(lines, "all.jsonl").items[2].links == [("blocks", first)]
    with pytest.raises(UsageError, match="line 2 is not valid"):
        read_list(lines.splitlines()[0] + b'\n{"id": 1', "all.jsonl")
    with pytest.raises(Conflict, match="already in this mesh"):
        refuse_own(app, read_list(lines, "all.jsonl").items)


def test_edits_that_cannot_be_applied_are_reported(tmp_path: Path) -> None:
    app = App()
    app.set_home(founded(tmp_path / "a"))
    app.call("create", {"title": "One"})
    rows = exported_rows(app.call("export", {"format": "csv"})["text"])
    rows[1][1].update(path="/acme/Elsewhere/One", Room="4")
    rows.append((4, dict.fromkeys(rows[0][1], "") | {"description": "no title"}))
    report = apply_edits(app, rows, {"dry_run": False, "under": None})
    assert report is not None
    column, path = (warning["reason"] for warning in report["warnings"])
    assert "'Room'" in column and "path" in path
    assert [remark["line"] for remark in report["skipped"]] == [4]
    foreign = read_foreign(rows)
    assert foreign.items[0].fields["source_extra"] == {"Room": "4"}
    assert [remark.line for remark in foreign.skipped] == [4]


@pytest.mark.full
def test_a_running_node_imports_the_export_of_another_mesh(running, tmp_path: Path) -> None:
    other, export = App(), tmp_path / "all.jsonl"
    other.set_home(founded(tmp_path / "other"))
    other.call("create", {"title": "Elsewhere"})
    export.write_text(other.call("export", {"format": "jsonl"})["text"])
    running.ok("import", str(export))
    assert [task["title"] for task in running.ok("ready")] == ["Elsewhere"]
