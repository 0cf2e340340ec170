"""No import offers work that its source calls finished or blocked, or that waits for other work."""

import json
from random import Random

import pytest

from mesh.features.imports.lists import read_list
from mesh.features.imports.records import read_lines
from mesh.features.imports.statuses import understood_status
from tests.mesh.features.imports.importing import exported, import_text, offline_member

NAMES = {
    "pending": ("To Do", "1. To-do", "Sprint 4 Backlog", "Doing 🚧", "To do (this week)", "-"),
    "completed": ("Done - Sprint 1", "Sprint 1: Done", "Completed tasks", "Done (Website)", "✅"),
    "cancelled": ("Closed - Won't Do", "Cancelled 2026"),
    "blocked": ("Blocked by Dependencies", "Waiting for client", "On hold - legal"),
    None: (
        *("Almost done", "Ready for review", "Definition of Done", "Error handling", "Sprint 3"),
        *("Open - needs a decision", "Done / To do", "Frontend", "已完成", "🔴"),
    ),
}
CASES = [(name, status) for status, names in NAMES.items() for name in names]


def board(name):
    card = {"id": "c", "name": "A", "idList": "l"}
    checklist = {"idCard": "c", "checkItems": [{"id": "i", "name": "B", "state": "incomplete"}]}
    document = {"lists": [{"id": "l", "name": name}], "cards": [card], "checklists": [checklist]}
    return read_list(json.dumps(document).encode(), "board.json")


def table(text):
    return read_list(text.encode(), "backlog.csv")


@pytest.mark.parametrize(("name", "status"), CASES)
def test_a_status_is_understood_or_its_task_is_held(name, status):
    row = {"id": "1", "title": "A", "status": name}
    task_master = read_list(json.dumps({"tasks": [row]}).encode(), "tasks.json")
    for parsed in (board(name), table(f"title,status\nA,{name}\n"), task_master):
        [task] = (item for item in parsed.items if item.title == "A")
        assert task.fields["status"] == (status or "blocked")
        assert [name in it.reason for it in parsed.warnings] == ([] if status else [True])
    [issue], _ = read_lines(json.dumps(row).encode())
    assert issue.registers["status"] == (status or "blocked")
    assert bool(issue.warnings) == (status is None)


@pytest.mark.parametrize(("name", "status"), CASES)
def test_a_checklist_is_offered_only_with_its_card(name, status):
    assert (board(name).items[-1].fields["status"] == "pending") == (status == "pending")


@pytest.mark.parametrize("seed", range(5))
def test_no_name_with_an_unknown_word_is_pending(seed):
    random = Random(seed)
    for _ in range(100):
        words = [*random.choices([name for name, _ in CASES], k=random.randrange(3)), "legal"]
        random.shuffle(words)
        assert understood_status(random.choice((" ", " - ", ": ", "/")).join(words)) != "pending"


async def test_an_unknown_status_does_not_undo_work_that_was_done_here(tmp_path):
    async with offline_member(tmp_path) as member:
        await import_text(member, "title,status\nA,open\nB,open\n", "backlog.csv")
        await member.do("done", node=(await exported(member))[1]["id"])
        await import_text(member, "title,status\nA,With legal\nB,With legal\n", "backlog.csv")
        assert [task["status"] for task in (await exported(member))[1:3]] == [
            "completed",
            "blocked",
        ]


def test_a_dependency_does_not_free_a_held_task():
    items = table("title,status,after\nA,open,\nB,With legal,A\nC,blocked,A\n").items
    assert [item.fields["status"] for item in items] == ["pending", "blocked", "pending"]


@pytest.mark.parametrize("links", ["S01;S02", "s01 s02", "S01|S02", "\"['S01', 'S02']\""])
@pytest.mark.parametrize("heading", ["dependencies", "dependsOn"])
def test_the_column_that_links_name_is_the_id(heading, links):
    text = f"room,story_id,title,{heading}\n1,S01,A,\n2,S02,B,\n3,S03,C,{links}\n"
    first, second, third = table(text).items
    assert third.links == [("blocks", first.id), ("blocks", second.id)]
    assert third.fields["source_id"] == "S03"


def test_a_first_link_does_not_change_the_keys_of_rows():
    before = table("story,title,parent\nS1,A,\nS2,B,\n").items
    after = table("story,title,parent\nS1,A,\nS2,B,S1\n").items
    assert [item.id for item in after] == [item.id for item in before]
    assert after[1].parent == after[0].id


@pytest.mark.parametrize("text", ["X,A,\nX,B,X\n", ",A,\nX,B,X\n"])
def test_a_repeated_value_or_a_copy_of_the_links_is_no_id(text):
    assert table(f"team,title,after\n{text}").items[1].links == [("blocks", "X")]


def test_a_heading_that_names_a_field_sets_it():
    [item] = table("title,Acceptance Criteria,max_retries,max_duration\nA,It works,0,2h\n").items
    expected = {"acceptance_criteria": "It works", "max_retries": 0, "max_duration": 7200}
    assert item.fields == expected | {"source_extra": None}
