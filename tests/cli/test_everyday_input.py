"""End-to-end handling of everyday text, dates and files."""

from __future__ import annotations

import codecs
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.machine import LOOPBACK_ONLY, Machine

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    created = Machine(tmp_path_factory.mktemp("typed") / "one")
    created.ok("init", "--name", "acme")
    created.ok("up", *LOOPBACK_ONLY, TZ="Europe/Berlin")
    yield created
    created.end()


@pytest.mark.full
def test_task_accepts_a_multiword_title_and_a_date(node: Machine) -> None:
    created = node.ok(
        *("create", "Plan", "--kind", "Task", "-p", "P1", "--set", "due=2026-12-24"),
        *("--set", "status=In progress", "--set", "labels=a, b"),
    )
    assert (created["kind"], created["priority"], created["status"]) == ("task", 1, "in_progress")
    assert created["fields"]["due"] == "2026-12-24T22:59:59.000Z"
    for arguments in (("show", created["id"]), ("list", "--fields", "due")):
        assert "Thu 2026-12-24 23:59" in node.run(*arguments, TZ="Europe/Berlin").stdout
    done = node.ok("update", created["id"], "--set", "status=DONE", "--add", "labels=c,d")
    assert done["fields"]["labels"] == ["a", "b", "c", "d"]
    found = node.ok("list", "--kind", "TASK", "--status", "complete")
    assert [item["id"] for item in found] == [created["id"]]


def test_search_matches_accents_in_any_normalization(node: Machine) -> None:
    created = node.ok("create", "Caf\u00e9 au lait")
    assert [item["id"] for item in node.ok("search", "CAFE\u0301")] == [created["id"]]
    assert node.ok("show", "Cafe\u0301 au lait")["id"] == created["id"]
    below = node.ok("create", "Milk", "--under", created["id"])
    assert below["short"] in node.fails(3, "show", "milk")["hint"], "it is named by its path alone"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_text_is_read_from_a_file_in_any_locale(
    node: Machine, tmp_path: Path, encoding: str
) -> None:
    file = tmp_path / "text"
    file.write_bytes("Größe:\t10 €\r\nEnde".encode(encoding))
    created = node.ok(
        "create", "x", "--file", str(file), PYTHONIOENCODING="latin-1", PYTHONUTF8="0"
    )
    assert created["fields"]["description"] == "Größe:\t10 €\nEnde"
    assert "Größe:\t10 €" in node.run("show", created["id"]).stdout


def test_json_is_utf8_in_any_terminal(node: Machine) -> None:
    node.ok("create", "10 €")
    run = node.run("--json", "show", "10 €", PYTHONIOENCODING="latin-1:strict")
    assert json.loads(run.stdout)["data"]["title"] == "10 €"


def test_kind_is_registered_and_extended(node: Machine) -> None:
    added = node.ok(
        *("kind", "add", "Recipe", "--field", "servings:int", "--field", "taste=sweet,sour"),
        *("--status", "draft,tested", "--about", "how to cook"),
    )
    assert (added["name"], added["version"], added["status"]) == ("recipe", 1, ["draft", "tested"])
    created = node.ok("create", "Soup", "--kind", "recipe", "--set", "taste=Sour")
    assert (created["status"], created["fields"]["taste"]) == ("draft", "sour")
    again = node.ok("kind", "add", "recipe", "--field", "steps:log")
    assert [field["name"] for field in again["fields"]] == ["servings", "taste", "steps"]
    assert again["version"] == 2 and again["help"] == "how to cook"
    assert node.ok("kind", "add", "recipe") == again
    assert again in node.ok("kind", "list")
    assert "recipe" in node.run("kind", "list").stdout
    node.fails(4, "kind", "add", "task", "--field", "x")
    for text in ("x:flat", "a b", "x=,", "_x"):
        node.fails(2, "kind", "add", "other", "--field", text)


def test_import_prints_its_full_report(node: Machine, tmp_path: Path) -> None:
    file = tmp_path / "issues.json"
    rows = [{"id": "w-1", "title": "Long", "description": "x" * 100_000}, {"id": "w-2"}, {}]
    file.write_bytes(codecs.BOM_UTF8 + json.dumps(rows, indent=1).encode())
    output = node.run("import", "beads", str(file)).stdout
    assert "✓ 2 created" in output and "no id" in output and "w-1: description" in output
    file.write_text('{"id": "w-1", "title": "Long"}\n')
    assert "no longer in the file" in node.run("import", "beads", str(file)).stdout
    file.write_text("id,title\n1,x\n")
    assert "JSON" in node.fails(2, "import", "beads", str(file))["hint"]


def test_a_list_is_imported_by_its_name_alone(node: Machine, tmp_path: Path) -> None:
    file = tmp_path / "house.csv"
    file.write_bytes("Plan\n\nAufgabe;Fällig am\nKüche;24.12.2026\n".encode("utf-16"))
    assert node.ok("import", str(file), "--dry-run")["created"] == 1
    assert node.ok("search", "Küche") == []
    report = node.ok("import", str(file))
    assert (report["created"], report["dry_run"]) == (1, False)
    (created,) = node.ok("search", "Küche")
    assert created["fields"]["due"].startswith("2026-12-24T")
    assert node.ok("import", "list", str(file))["unchanged"] == 1
    from_stdin = node.ok("import", "list", "-", "--format", "csv", stdin="title\nBad\n")
    assert from_stdin["created"] == 1
    assert "mesh import" in node.fails(2, "import", str(tmp_path / "gone.csv"))["hint"]


def test_issues_are_found_by_their_repository(node: Machine, tmp_path: Path) -> None:
    file = tmp_path / ".beads" / "issues.jsonl"
    file.parent.mkdir()
    file.write_text('{"id": "r-1", "title": "Row", "issue_type": "task"}\n{"id": "r-2"}\n')
    assert node.ok("import", "beads", str(tmp_path))["created"] == 2
    assert node.ok("import", str(file))["unchanged"] == 2
