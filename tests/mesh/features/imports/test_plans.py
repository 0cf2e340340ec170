"""Plans of planning tools: their checkboxes, deferred work, and their own ids."""

from __future__ import annotations

import base64
import json
from random import Random

import pytest

from mesh.core.errors import NotFound, UsageError
from mesh.features.imports import records
from mesh.features.imports.lists import read_list
from tests.mesh.features.imports.importing import import_text, offline_member

OPEN = ("[ ] ", "[ ]* ", "[ ]\\* ", "[] ", "[  ] ", "[ ]", "**[ ]** ", "☐ ")
TICKED = ("[x] ", "[X] ", "[x]* ", "[ x] ", "[x ] ", "[x]", "[✔️] ", "☑ ")


def tasks(text, name="tasks.md"):
    items = read_list(text.encode(), name).items
    return {item.title: item.fields["status"] for item in items if item.kind == "task"}


@pytest.mark.parametrize("seed", range(30))
def test_every_spelling_of_a_checkbox_is_a_task_or_is_named(seed):
    random, lines, expected, named = Random(seed), [], {}, []
    for number in range(25):
        title, box = f"Step {number}", random.choice(OPEN + TICKED)
        bullet = random.choice(("- ", "* ", "+ ", "1. ", "2) ", "-", "3.", "1.2 ", "", "### "))
        bullet = "- " if "✔" in box else bullet
        if number and random.random() < 0.15:
            lines += random.choice(([f"> - [ ] {title}"], ["```", f"- [ ] {title}", "```"]))
            named.append(title)
        else:
            lines.append(f"{' ' * random.choice((0, 2))}{bullet}{box}{title}")
            expected[title] = "pending" if box in OPEN else "completed"
        lines += random.choice(([], [""], ["      - a detail"], ["See [x](https://a.example)."]))
    text = random.choice(("\n", "\r\n")).join(lines)
    assert tasks(text) == expected
    warnings = " ".join(w.reason for w in read_list(text.encode(), "tasks.md").warnings)
    assert all(f"{title}'" in warnings for title in named)


@pytest.mark.parametrize(
    "title", ["[x](https://a.example) link", "[]string", "[1]st", "[US1] Log in"]
)
def test_brackets_that_are_no_checkbox_stay_in_the_title(title):
    assert tasks(f"- {title}\n- Other") == {title: "pending", "Other": "pending"}


def test_lines_that_become_text_are_named_but_details_are_not():
    text = (
        "- [ ] One\n  - a detail\n  - [ ] Two\n- Forgot the box\n\n## Notes\n- a note\n\n"
        "### Task 3: No steps\n| Task | Status |\n| - | - |\n| Four | open |\n"
    )
    assert [remark.line for remark in read_list(text.encode(), "a.md").warnings] == [4, 9, 10]


def test_a_task_that_was_copied_in_colour_is_read():
    assert tasks("\x1b[1;32m- [x] One\x1b[0m\n- [ ] Two") == {"One": "completed", "Two": "pending"}


def test_a_dash_is_work_in_progress_only_in_kiros_plans():
    assert tasks("- [-] One\n") == {"One": "cancelled"}
    assert tasks("- [-] One\n  - _Requirements: 1.1_\n") == {"One": "pending"}
    (optional,) = read_list(b"- [ ]* 1.1 Test it", "tasks.md").items
    assert optional.sets["labels"] == ["optional"]


async def beads(member, *issues, **more):
    content = "\n".join(json.dumps({"title": issue["id"], **issue}) for issue in issues)
    return await member.do(
        "import_beads", content=base64.b64encode(content.encode()).decode(), **more
    )


async def ready(member):
    return [task["title"] for task in await member.do("ready")]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.md", "- [ ] Now\n- [>] Off\n  - [ ] Its step\n- [ ] More (deferred)\n"),
        ("a.md", "- [ ] Now\n## 💤 Someday/Maybe\n### Garden\n- [ ] Off\n"),
        ("a.csv", "Task,Status,Parent\nNow,open,\nOff,Deferred,\nIts step,open,Off\n"),
        ("a.csv", "Task,Status,Blocked by\nNow,open,\nOld,done,\nOff,On-Hold,Old\n"),
        ("a.csv", "Task,Defer Date\nNow,2020-01-31\nOff,2099-01-31\n"),
    ],
)
async def test_deferred_work_in_a_list_is_not_offered(tmp_path, name, text):
    async with offline_member(tmp_path / "a") as member:
        await import_text(member, text, name)
        assert await ready(member) == ["Now"]


def test_deferred_is_not_read_into_an_ordinary_title():
    titles = ("Add deferred loading", "Fix the paused state: see later", "Handle [paused](a.md)")
    assert set(tasks("".join(f"- [ ] {title}\n" for title in titles)).values()) == {"pending"}


async def test_deferred_beads_stay_deferred_unless_they_were_done_here(tmp_path, monkeypatch):
    issues = (
        {"id": "a-1", "status": "open", "defer_until": "2020-01-01T00:00:00Z"},
        {"id": "a-2", "status": "open", "defer_until": "2099-01-01T00:00:00Z"},
        {"id": "a-3", "status": "deferred"},
        {"id": "a-3.1", "status": "open"},
        {"id": "a-4", "status": "deferred"},
    )
    async with offline_member(tmp_path / "a") as member:
        with monkeypatch.context() as released:
            released.setattr(records, "is_deferred", lambda _: False)
            await beads(member, *issues)
        await member.do("done", node="a-4")
        await beads(member, *issues)
        assert await ready(member) == ["a-1"]
        assert (await member.do("show", node="a-4"))["fields"]["status"] == "completed"


async def test_a_trackers_id_finds_its_item(tmp_path):
    async with offline_member(tmp_path / "a") as member:
        await beads(member, {"id": "shop-7kq"}, {"id": "shop-7kq.1"})
        await import_text(member, "Key,Summary\nWEB-12,Log in\n", "jira.csv")
        issue = {"number": 7, "title": "Crash", "url": "https://github.com/acme/shop/issues/7"}
        await import_text(member, json.dumps([{**issue, "state": "OPEN"}]), "gh.json")
        plan = {"tasks": [{"id": 3, "title": "Plan", "subtasks": [{"id": 1, "title": "Step"}]}]}
        await import_text(member, json.dumps(plan), "tasks.json")
        found = {"shop-7kq.1": "shop-7kq.1", "WEB-12": "Log in", "#7": "Crash", "3.1": "Step"}
        for text, title in found.items():
            assert (await member.do("show", node=text))["title"] == title
        await member.do("create", title="Keyed", key="own-1")
        for text in ("shop-7kq.2", "own-1"):
            with pytest.raises(NotFound):
                await member.do("show", node=text)
        await beads(member, {"id": "shop-7kq"}, under="Keyed")
        with pytest.raises(UsageError, match="ambiguous"):
            await member.do("show", node="shop-7kq")


@pytest.mark.parametrize(
    ("box", "ending", "status"),
    [
        (" ", "done", "completed"),
        (" ", "cancel", "cancelled"),
        (" ", "show", "blocked"),
        ("x", "show", "blocked"),
    ],
)
async def test_deferring_an_open_line_leaves_a_finished_task_alone(tmp_path, box, ending, status):
    async with offline_member(tmp_path / "a") as member:
        await import_text(member, f"- [{box}] Polish\n", "a.md")
        [task] = await member.do("list", kind="task")
        await member.do(ending, node=task["id"])
        await import_text(member, "- [>] Polish\n", "a.md")
        assert (await member.do("show", node=task["id"]))["status"] == status


async def test_a_defer_date_also_stays_in_source_extra(tmp_path):
    date = "2099-01-01T00:00:00Z"
    async with offline_member(tmp_path / "a") as member:
        await beads(member, {"id": "a-1", "defer_until": date})
        await import_text(member, f"id,title,defer_until\nb-1,Row,{date}\n", "a.csv")
        for name in ("a-1", "b-1"):
            fields = (await member.do("show", node=name))["fields"]
            assert fields["source_extra"] == {"defer_until": date} and fields["not_before"]
