"""End-to-end handling of everyday text, dates and files."""

from __future__ import annotations

import codecs
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.machine import APART, Machine


@pytest.fixture(scope="module")
def mine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    made = Machine(tmp_path_factory.mktemp("typed") / "one")
    made.ok("init", "--name", "acme")
    made.ok("up", *APART, TZ="Europe/Berlin")
    yield made
    made.end()


def test_task_accepts_a_multiword_title_and_a_date(mine: Machine) -> None:
    made = mine.ok(
        *("create", "Plan", "--kind", "Task", "-p", "P1", "--set", "due=2026-12-24"),
        *("--set", "status=In progress", "--set", "labels=a, b"),
    )
    assert (made["kind"], made["priority"], made["status"]) == ("task", 1, "in_progress")
    assert made["fields"]["due"] == "2026-12-24T22:59:59.000Z"
    for said in (("show", made["id"]), ("list", "--fields", "due")):
        assert "Thu 2026-12-24 23:59" in mine.run(*said, TZ="Europe/Berlin").stdout
    done = mine.ok("update", made["id"], "--set", "status=DONE", "--add", "labels=c,d")
    assert done["fields"]["labels"] == ["a", "b", "c", "d"]
    found = mine.ok("list", "--kind", "TASK", "--status", "complete")
    assert [each["id"] for each in found] == [made["id"]]


def test_search_matches_accents_in_any_normalization(mine: Machine) -> None:
    made = mine.ok("create", "Caf\u00e9 au lait")
    assert [each["id"] for each in mine.ok("search", "CAFE\u0301")] == [made["id"]]
    assert mine.ok("show", "Cafe\u0301 au lait")["id"] == made["id"]
    below = mine.ok("create", "Milk", "--under", made["id"])
    assert below["short"] in mine.fails(3, "show", "milk")["hint"], "it is named by its path alone"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_text_is_read_from_a_file_in_any_locale(
    mine: Machine, tmp_path: Path, encoding: str
) -> None:
    file = tmp_path / "text"
    file.write_bytes("Größe:\t10 €\r\nEnde".encode(encoding))
    made = mine.ok("create", "x", "--file", str(file), PYTHONIOENCODING="latin-1", PYTHONUTF8="0")
    assert made["fields"]["description"] == "Größe:\t10 €\nEnde"
    assert "Größe:\t10 €" in mine.run("show", made["id"]).stdout


def test_json_is_utf8_in_any_terminal(mine: Machine) -> None:
    mine.ok("create", "10 €")
    run = mine.run("--json", "show", "10 €", PYTHONIOENCODING="latin-1:strict")
    assert json.loads(run.stdout)["data"]["title"] == "10 €"


def test_kind_is_registered_and_extended(mine: Machine) -> None:
    added = mine.ok(
        *("kind", "add", "Recipe", "--field", "servings:int", "--field", "taste=sweet,sour"),
        *("--status", "draft,tested", "--about", "how to cook"),
    )
    assert (added["name"], added["version"], added["status"]) == ("recipe", 1, ["draft", "tested"])
    made = mine.ok("create", "Soup", "--kind", "recipe", "--set", "taste=Sour")
    assert (made["status"], made["fields"]["taste"]) == ("draft", "sour")
    again = mine.ok("kind", "add", "recipe", "--field", "steps:log")
    assert [field["name"] for field in again["fields"]] == ["servings", "taste", "steps"]
    assert again["version"] == 2 and again["help"] == "how to cook"
    assert mine.ok("kind", "add", "recipe") == again
    assert again in mine.ok("kind", "list")
    assert "recipe" in mine.run("kind", "list").stdout
    mine.fails(4, "kind", "add", "task", "--field", "x")
    for text in ("x:flat", "a b", "x=,", "_x"):
        mine.fails(2, "kind", "add", "other", "--field", text)


def test_import_prints_its_full_report(mine: Machine, tmp_path: Path) -> None:
    file = tmp_path / "issues.json"
    rows = [{"id": "w-1", "title": "Long", "description": "x" * 100_000}, {"id": "w-2"}, {}]
    file.write_bytes(codecs.BOM_UTF8 + json.dumps(rows, indent=1).encode())
    said = mine.run("import", "beads", str(file)).stdout
    assert "✓ 2 created" in said and "no id" in said and "w-1: description" in said
    file.write_text('{"id": "w-1", "title": "Long"}\n')
    assert "no longer in the file" in mine.run("import", "beads", str(file)).stdout
    file.write_text("id,title\n1,x\n")
    assert "JSON" in mine.fails(2, "import", "beads", str(file))["hint"]


def test_a_list_is_imported_by_its_name_alone(mine: Machine, tmp_path: Path) -> None:
    file = tmp_path / "house.csv"
    file.write_bytes("Plan\n\nAufgabe;Fällig am\nKüche;24.12.2026\n".encode("utf-16"))
    assert mine.ok("import", str(file), "--dry-run")["created"] == 1
    assert mine.ok("search", "Küche") == []
    report = mine.ok("import", str(file))
    assert (report["created"], report["dry_run"]) == (1, False)
    (made,) = mine.ok("search", "Küche")
    assert made["fields"]["due"].startswith("2026-12-24T")
    assert mine.ok("import", "list", str(file))["unchanged"] == 1
    given = mine.ok("import", "list", "-", "--format", "csv", stdin="title\nBad\n")
    assert given["created"] == 1
    assert "mesh import" in mine.fails(2, "import", str(tmp_path / "gone.csv"))["hint"]


def test_issues_are_found_by_their_repository(mine: Machine, tmp_path: Path) -> None:
    file = tmp_path / ".beads" / "issues.jsonl"
    file.parent.mkdir()
    file.write_text('{"id": "r-1", "title": "Row", "issue_type": "task"}\n{"id": "r-2"}\n')
    assert mine.ok("import", "beads", str(tmp_path))["created"] == 2
    assert mine.ok("import", str(file))["unchanged"] == 2
