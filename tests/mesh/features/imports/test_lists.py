"""Importing task lists and spreadsheets, including ambiguous values."""

from __future__ import annotations

import json
from typing import Any

import pytest

from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.features.imports.lists import read_list
from tests.mesh.features.imports.importing import import_items
from tests.mesh.features.tracker import a_node, import_counts

TABLE = """Title,Status,Priority,Due,Owner,Labels,Blocked by,Room
Draw the plan,done,high,2026-12-24 18:00,ana,"a, b",,
"Build it, all",In progress,2,,"ben; chloe",,Draw the plan,4
"""


def items_of(data: bytes, name: str) -> list[Item]:
    return read_list(data, name).items


def values_of(item: Item) -> dict[str, Any]:
    """Return an item's fields and sets, without the empty ones."""
    values = {**item.fields, **{name: value for name, value in item.sets.items() if value}}
    return {name: value for name, value in values.items() if value is not None}


def titles(text: str, name: str = "x.csv") -> list[str]:
    return [item.title for item in items_of(text.encode(), name)]


def test_a_table_becomes_tasks() -> None:
    first, second = items_of(TABLE.encode(), "plan.csv")
    assert (first.title, second.title) == ("Draw the plan", "Build it, all")
    assert values_of(first) | {
        "status": "completed",
        "priority": 1,
        "labels": ["a", "b"],
    } == values_of(first)
    assert values_of(second)["assignees"] == ["ben", "chloe"]
    assert second.links == [("blocks", first.id)]
    assert (first.parent, second.parent) == ("", "")
    assert second.fields["source_extra"] == {"Room": "4"}


@pytest.mark.parametrize(
    "saved",
    [
        TABLE.encode("utf-8-sig"),
        TABLE.encode("utf-16"),
        TABLE.encode("utf-32"),
        TABLE.replace("\n", "\r\n").encode(),
        TABLE.replace("\n", "\r").encode(),
        f"Plan of the house\n\n,,,\n{TABLE}\n,,,,,,,\n".encode(),
        f"To do\n{TABLE}".encode(),
    ],
)
def test_result_is_independent_of_how_the_file_was_saved(saved: bytes) -> None:
    expected = [
        (item.id, values_of(item), item.links) for item in items_of(TABLE.encode(), "plan.csv")
    ]
    items = [(item.id, values_of(item), item.links) for item in items_of(saved, "plan.csv")]
    assert items == expected


@pytest.mark.parametrize("delimiter", [";", "\t", "|"])
def test_any_delimiter_is_accepted(delimiter: str) -> None:
    text = "title,status\na,done\nb,open\n".replace(",", delimiter)
    assert titles(text) == ["a", "b"]
    assert titles(f"sep={delimiter}\n{text}") == ["a", "b"]


def test_a_german_table_is_understood() -> None:
    text = (
        "Nr.;Aufgabe;Status;Priorität;Fällig am;Zuständig;Fortschritt;Aufwand\n"
        "1;Küche;erledigt;hoch;24.12.26;Jörg;50 %;1,5 h\n"
        "2;Bad;in Arbeit;niedrig;;;;\n"
        "3;Flur;abgebrochen;mittel;;;;\n"
    )
    first, *others = read_list(text.encode("cp1252"), "plan.csv", encoding="cp1252").items
    assert (first.title, first.fields["status"], first.fields["priority"]) == (
        "Küche",
        "completed",
        1,
    )
    assert values_of(first) | {
        "progress": 50,
        "estimate": 5400,
        "assignees": ["Jörg"],
    } == values_of(first)
    (other,) = items_of(b"title,due\nx,2026-12-24\n", "x.csv")
    assert first.fields["due"] == other.fields["due"]
    assert [item.fields["status"] for item in others] == ["pending", "cancelled"]


def test_ambiguous_date_is_resolved_by_its_column_or_refused() -> None:
    days = items_of(b"task,due\na,03/04/2026\nb,24/12/2026\n", "x.csv")
    (april,) = items_of(b"task,due\na,2026-04-03\n", "x.csv")
    assert days[0].fields["due"] == april.fields["due"]
    with pytest.raises(UsageError, match=r"line 2: .*two dates") as caught:
        items_of(b"task,due\na,03/04/2026\n", "x.csv")
    assert "2026-04-03" in caught.value.hint and "2026-03-04" in caught.value.hint


def test_spreadsheet_serial_numbers_become_dates() -> None:
    items = items_of(b"task,due\na,46380\nb,2026-12-24\n", "x.csv")
    assert items[0].fields["due"] == items[1].fields["due"]


def test_the_fraction_of_a_serial_number_is_the_time_of_day() -> None:
    rows = b"task;due\na;46450,375\nb;2027-03-04 09:00\nc;46450.0\nd;2027-03-04\n"
    first, second, third, fourth = (item.fields["due"] for item in items_of(rows, "x.csv"))
    assert (first, third) == (second, fourth)


def test_fractional_progress_becomes_percent() -> None:
    items = items_of(b"task;progress\na;0,5\nb;1\n", "x.csv")
    assert [item.fields["progress"] for item in items] == [50, 100]


def test_blocked_row_is_ready_after_its_dependency() -> None:
    text = "title,status,blocked by\na,open,\nb,Blocked,a\nc,Blocked,\nd,Blocked,the weather\n"
    items = items_of(text.encode(), "x.csv")
    assert [item.fields["status"] for item in items] == ["pending", "pending", "blocked", "blocked"]


def test_rows_that_only_have_a_number_are_left_out() -> None:
    text = "nr,title,status,notes\n1,a,open,\n2,,,\n3,,open,\n4,,,call Zoe\n"
    parsed = read_list(text.encode(), "x.csv")
    assert [item.title for item in parsed.items] == ["a", "4"]
    assert [remark.line for remark in parsed.skipped] == [3, 4]


@pytest.mark.parametrize(
    ("heading", "cell", "seconds"),
    [
        ("Estimate (h)", "2", 7200),
        ("Aufwand [Std]", "1,5", 5400),
        ("Effort (days)", "2h", 7200),
        ("Estimate \uff08h\uff09", "12", 43_200),
    ],
)
def test_bracketed_unit_in_a_heading_applies_to_its_numbers(
    heading: str, cell: str, seconds: int
) -> None:
    (items,) = items_of(f"Task;{heading};Prio (1-4)\na;{cell};1\n".encode(), "x.csv")
    assert (items.fields["estimate"], items.fields["priority"]) == (seconds, 1)


def test_unparsable_value_is_kept_and_reported() -> None:
    (item,) = items_of(b"task,priority,estimate\na,9,soon\n", "x.csv")
    assert item.fields["source_extra"] == {"priority": "9", "estimate": "soon"}
    assert len(item.warnings) == 2


OUTLINE = """# House

Some words on it.

## Kitchen
- [x] Draw it
  with a pencil
- [ ] Build it
    - [ ] Buy wood
    - a note
* [-] Paint it
1. [ ] ~~Sell it~~
```
- [ ] no task
```
"""


def test_outline_keeps_its_hierarchy() -> None:
    items = {item.title: item for item in items_of(OUTLINE.encode(), "plan.md")}
    assert list(items) == [
        *("House", "Kitchen", "Draw it", "Build it", "Buy wood", "Paint it", "Sell it"),
    ]
    assert items["House"].kind == items["Kitchen"].kind == "folder"
    assert items["Buy wood"].parent == items["Build it"].id
    assert items["Draw it"].parent == items["Kitchen"].id
    assert items["Draw it"].fields["description"] == "with a pencil"
    states = {title: item.fields.get("status") for title, item in items.items()}
    assert (
        states | {"Draw it": "completed", "Paint it": "cancelled", "Sell it": "cancelled"} == states
    )


def test_markdown_table_is_read_as_a_table() -> None:
    text = '# Plan\n\n| Task | Done |\n| --- | :-: |\n| a \\| b | x |\n| "c | |\n'
    items = items_of(text.encode(), "plan.md")
    assert [(item.title, item.fields.get("status")) for item in items] == [
        ("a | b", "completed"),
        ('"c', None),
    ]


TASK_MASTER = {
    "master": {
        "tasks": [
            {
                "id": 1,
                "title": "Design",
                "status": "done",
                "priority": "high",
                "dependencies": [],
                "subtasks": [
                    {"id": 1, "title": "Sketch", "status": "in-progress"},
                    {"id": 2, "title": "Show", "status": "pending", "dependencies": [1, "2"]},
                ],
            },
            {"id": 2, "title": "Build", "status": "deferred", "dependencies": [1]},
        ]
    },
    "later": {"tasks": [{"id": 1, "title": "Dream", "status": "pending"}]},
}


def test_task_master_keeps_its_subtasks_and_tags() -> None:
    items = {item.title: item for item in items_of(json.dumps(TASK_MASTER).encode(), "tasks.json")}
    assert list(items) == ["Design", "Sketch", "Show", "Build", "later", "Dream"]
    assert items["Sketch"].parent == items["Design"].id
    assert items["Dream"].parent == items["later"].id
    assert ("blocks", items["Sketch"].id) in items["Show"].links
    assert items["Build"].links == [("blocks", items["Design"].id)]
    assert [items[title].fields["status"] for title in ("Design", "Sketch", "Build")] == [
        *("completed", "pending", "blocked"),
    ]


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "is empty"),
        (b"PK\x03\x04...", "save the sheet as CSV"),
        (b"a,b\n1,2\n", "no title column"),
        (b"Key,Issue Type,Status\nA-1,Task,Open\nA-2,Bug,Done\n", "no title column"),
        (b"title,who\n,ana\n", "no row has a title: lines 2"),
        (b'title,x\n"a,b\n', "line 2"),
        (b"just words", "no task list"),
        (b'{"tasks": [', "not valid JSON"),
        (b'{"name": "left-pad"}', "no tasks"),
    ],
)
def test_file_that_is_not_a_list_is_refused_with_the_reason(data: bytes, reason: str) -> None:
    with pytest.raises(UsageError, match=reason):
        items_of(data, "x.json" if data[:1] == b"{" else "x" if data == b"just words" else "x.csv")


def test_a_second_run_changes_nothing() -> None:
    node = a_node()
    for data, name in ((TABLE.encode(), "a.csv"), (OUTLINE.encode(), "b.md")):
        items = items_of(data, name)
        assert import_counts(import_items(node, items)) == (len(items), 0, 0)
        assert not list(import_items(node, items_of(data, name)).batches())
