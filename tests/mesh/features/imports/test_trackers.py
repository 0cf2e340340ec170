"""Exports of other tools, from the file to the tree. The samples are synthetic."""

from __future__ import annotations

import json
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from mesh.features.imports.lists import read_list
from tests.mesh.features.imports.importing import SAMPLES, exported, import_text, offline_member


async def import_sample(home: Path, name: str) -> dict[str, dict[str, Any]]:
    """Import a sample and return each item's fields by title, with titles in place of ids."""
    text = (SAMPLES / name).read_text(encoding="utf-8")
    async with offline_member(home / "a") as member:
        report = await import_text(member, text, name)
        again = await import_text(member, text, name)
        views = await exported(member, report["root"])
    assert (again["created"], again["updated"], again["absent"]) == (0, 0, [])
    dump = json.dumps(
        {view["title"]: view["fields"] | {"parent": view["parent"]} for view in views}
    ).replace(report["root"], "")
    for view in views:
        dump = dump.replace(view["id"], view["title"])
    return json.loads(dump)


def local(instant: str) -> str:
    return f"{datetime.fromisoformat(instant).astimezone():%Y-%m-%d %H:%M}"


def statuses(items: dict[str, dict[str, Any]]) -> list[str | None]:
    return [fields.get("status") for fields in items.values()]


async def test_jira(tmp_path: Path) -> None:
    items = await import_sample(tmp_path, "jira.csv")
    assert list(items) == ["Garden", "Dig the bed", "Plant the hedge", "Build a pond"]
    assert statuses(items) == ["pending", "completed", "pending", "cancelled"]
    bed, hedge = items["Dig the bed"], items["Plant the hedge"]
    assert bed["parent"] == hedge["parent"] == "Garden"
    assert (bed["blocks"], hedge["depends_on"]) == (["Plant the hedge"], ["Dig the bed"])
    assert (bed["estimate"], local(bed["closed_at"])) == (7200, "2027-03-05 16:30")
    assert local(hedge["due"]) == "2027-03-24 23:59"
    assert hedge["labels"] == ["In Review", "green", "spring"]
    assert (hedge["assignees"], hedge["type"]) == (["Gardener, Head"], "Story")
    assert hedge["source_extra"]["Sprint"] == ["Sprint 1", "Sprint 2"]
    first, second = hedge["comments"]
    assert (first["author"], first["text"]) == ("5b10a", "Ordered; arrives Friday")
    assert (local(first["at"]), second["text"]) == ("2027-03-04 10:00", "plain note")


def test_a_table_on_standard_input_is_not_mistaken_for_its_bullets() -> None:
    parsed = read_list((SAMPLES / "jira.csv").read_bytes(), "<stdin>")
    assert len(parsed.items) == 4 and not parsed.skipped
    assert set(parsed.extra_columns) == {"Issue id", "Sprint", "Parent summary", "Status Category"}


async def test_linear(tmp_path: Path) -> None:
    items = await import_sample(tmp_path, "linear.csv")
    assert statuses(items) == ["completed", "pending", "cancelled", "cancelled"]
    ci, cache = items["Set up CI"], items["Cache builds"]
    assert (ci["closed_at"], ci["labels"]) == ("2027-03-02T10:00:00.000Z", ["DX", "Infra"])
    assert ci["source_extra"]["Estimate"] == "3", "points are not a duration"
    assert cache["created_at"] == "2027-03-01T00:00:00.000Z"
    assert (cache["parent"], cache["depends_on"]) == ("Set up CI", ["Set up CI"])
    assert cache["related"] == ["Faster builds"] and "priority" not in cache


async def test_github(tmp_path: Path) -> None:
    items = await import_sample(tmp_path, "github.json")
    assert list(items) == ["Port to Amiga", "Old crash", "Dark icon"]
    assert statuses(items) == ["cancelled", "completed", "pending"]
    icon = items["Dark icon"]
    assert (icon["parent"], icon["depends_on"]) == ("Old crash", ["Port to Amiga"])
    assert (icon["source_id"], icon["description"]) == ("#3", "Blue on black")
    assert (icon["labels"], icon["assignees"]) == (["design"], ["octocat"])
    comment = {"at": "2027-03-04T10:00:00.000Z", "author": "hubot", "text": "Draft attached"}
    assert icon["comments"] == [comment]
    assert icon["source_extra"]["milestone"] == {"title": "v2"}


def test_github_issues_keep_their_ids_whichever_fields_were_exported() -> None:
    full = read_list((SAMPLES / "github.json").read_bytes(), "<stdin>")
    few = read_list(b'[{"number": 3, "title": "Dark icon"}, 7]', "<stdin>")
    assert (full.name, full.items[0].id) == ("example/app", few.items[0].id)
    assert "state" in few.warnings[0].reason and "entry 2" in few.skipped[0].reason


async def test_trello(tmp_path: Path) -> None:
    items = await import_sample(tmp_path, "trello.json")
    assert [(title, item["parent"], item.get("status")) for title, item in items.items()] == [
        ("About", "", None),
        ("To do", "", None),
        ("Plaster", "To do", "pending"),
        ("Paint", "To do", "pending"),
        ("Kitchen", "Paint", "completed"),
        ("Hall", "Paint", "pending"),
        ("Wallpaper", "To do", "cancelled"),
        ("Done ✅", "", None),
        ("Measure", "Done ✅", "completed"),
        ("Attic", "Measure", "cancelled"),
    ]
    paint = items["Paint"]
    assert [comment["text"] for comment in paint["comments"]] == ["Which colour?", "White"]
    assert (paint["labels"], paint["assignees"]) == (["inside", "red"], ["The painter"])
    assert paint["due"] == "2027-03-24T12:00:00.000Z" and "attachments" in paint["source_extra"]
    parsed = read_list((SAMPLES / "trello.json").read_bytes(), "board.json")
    reasons = " ".join(remark.reason for remark in parsed.skipped)
    assert all(word in reasons for word in ("activity log", "prefs", "badges"))
    assert "2 of its 3 comments" in parsed.items[3].warnings[0]


async def test_spec_kit(tmp_path: Path) -> None:
    items = await import_sample(tmp_path, "spec-kit.md")
    tasks = {item["external_ref"]: item for item in items.values() if "external_ref" in item}
    assert list(tasks) == ["T001", "T002", "T003", "T004"]
    assert tasks["T003"]["labels"] == ["US1", "parallel"]
    assert sorted(title[:4] for title in tasks["T004"]["depends_on"]) == ["T001", "T002", "T003"]
    assert tasks["T002"]["description"] == (
        "Use these settings:\n\n```toml\n[lint]\n    strict = true\n```"
    )
    assert items["Phase 1: Setup"]["description"] == (
        "**Purpose**: an empty project that builds\n\n**Checkpoint**: the build is green"
    )
    top = items["Tasks: Photo albums"]["description"]
    assert "T000" in top and top.endswith("## Notes\n\n### Conventions\n\n- Commit after each task")
    assert "Tasks for photo albums" in items["Notes"]["body"]


def test_task_master_loses_no_irregular_task() -> None:
    subtasks = [{"id": "2.1", "title": "a"}, {"id": 2, "title": "b", "dependencies": ["2.1", 7]}]
    tasks = [
        {"id": 7, "title": "first"},
        {"id": 7, "title": "same id"},
        {"title": "no id", "dependencies": "7, 2"},
        "stray text",
        {"id": 2, "title": "last", "subtasks": subtasks},
    ]
    document = {"master": {"tasks": tasks, "metadata": {"description": "Main line"}}}
    parsed = read_list(json.dumps(document).encode(), "tasks.json")
    titles = {item.id: item.title for item in parsed.items}
    assert list(titles.values()) == ["first", "same id", "no id", "last", "a", "b"]
    needs = {item.title: [titles[key] for _, key in item.links] for item in parsed.items}
    assert (needs["no id"], needs["b"]) == (["first", "last"], ["a", "first"])
    metadata, stray = (remark.reason for remark in parsed.skipped)
    assert "Main line" in metadata and "stray text" in stray


@pytest.mark.parametrize(
    "row",
    [",Total,,12 h", "Total,,,12", ",Summe:,,1.234", ",**Total (2)**,,", ",Total,,=SUM(D2:D3)"],
)
def test_a_total_is_not_a_task(row: str) -> None:
    text = f"id,title,status,hours\n1,Total,,2\n,Total,open,\n,Sum up the talk,,3\n{row}\n"
    parsed = read_list(text.encode(), "x.csv")
    assert [item.title for item in parsed.items] == ["Total", "Total", "Sum up the talk"]
    assert [(entry.line, "a total" in entry.reason) for entry in parsed.skipped] == [(5, True)]


def test_each_markdown_table_has_its_own_header() -> None:
    text = "Intro\n| Task | Owner |\n|-|-|\n| a | x |\n\n| Owner | Task |\n|-|-|\n| y | b |\nEnd\n"
    parsed = read_list(text.encode(), "x.md")
    assert [(item.title, item.sets["assignees"]) for item in parsed.items] == [
        ("a", ["x"]),
        ("b", ["y"]),
    ]
    assert [remark.line for remark in parsed.skipped] == [1, 9]


async def test_an_update_that_a_gate_refuses_is_reported_and_stops_nothing(tmp_path: Path) -> None:
    before, after = "- [ ] Gated\n- [x] Old\n", "- [x] Gated\n- [x] Old\n  note\n- [x] New\n"
    async with offline_member(tmp_path / "a") as member:
        root = (await import_text(member, before, "a.md"))["root"]
        await member.do("gate_add", name="review", human=True)
        for expected in ((1, 1, 0), (0, 0, 2)):
            report = await import_text(member, after, "a.md")
            assert (report["created"], report["updated"], report["unchanged"]) == expected
            (remark,) = report["skipped"]
            assert remark["line"] == 1 and "review" in remark["reason"]
        views = await exported(member, root)
    assert [view["status"] for view in views] == ["pending", "completed", "completed"]
