"""Properties: every part of a file is imported or reported, and an export survives an import."""

from __future__ import annotations

import csv
import json
import tempfile
from contextlib import suppress
from io import StringIO
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import trio
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.features.imports.items import pack, unpack
from mesh.features.imports.lists import read_list
from tests.mesh.features.imports.importing import SAMPLES, exported, import_text, offline_member
from tests.mesh.features.members import Member


def assert_accounted_for(template: str, name: str) -> None:
    """Replace each @ by a unique word, and find every word in the items or in the report."""
    parts = template.split("@")
    words = [f"w{number}w" for number in range(len(parts) - 1)]
    text = "".join(part + word for part, word in zip(parts, [*words, ""], strict=True))
    parsed = read_list(text.encode(), name)
    issues = unpack(pack(parsed.items))
    assert len({issue.id for issue in issues}) == len(issues)
    result = f"{issues} {parsed.skipped}"
    assert [word for word in words if word not in result] == []


HEADINGS = st.sampled_from(
    [
        "ID",
        "Title",
        "Status",
        "Status Category",
        "Done",
        "Canceled",
        "Labels",
        "Comment",
        "Notes",
        "Due",
        "Priority",
        "Estimate",
        "Parent",
        "Blocks",
        "Owner",
        "Resolution",
        "Progress",
        "Room",
        "",
    ]
)
CELLS = st.sampled_from(["", "", "@", "@, @", "@;@;@", "@\n@", "Total", "12", "done"])


@given(
    st.lists(HEADINGS, min_size=1, max_size=8), st.lists(st.lists(CELLS, max_size=10), max_size=5)
)
def test_no_cell_is_lost(header: list[str], rows: list[list[str]]) -> None:
    out = StringIO()
    csv.writer(out).writerows([["@"], ["Task", *header], ["first"], *rows])
    assert_accounted_for(out.getvalue(), "x.csv")


LINES = st.sampled_from(
    [
        "# @",
        "## @",
        "#### @",
        "- @",
        "- [ ] @",
        "1. [x] @",
        "@",
        "",
        "```",
        "<!-- @",
        "@ -->",
        "---",
        "> @",
        "- [ ]",
        "- [ ] same",
    ]
)


@given(
    st.lists(st.tuples(st.sampled_from(["", "", "  ", "\t"]), LINES), max_size=12), st.booleans()
)
def test_no_line_is_lost(lines: list[tuple[str, str]], has_boxes: bool) -> None:
    start = "@\n\n# @\n\n# Top\n- " + ("[ ] @" if has_boxes else "@")
    assert_accounted_for("\n".join([start, *map("".join, lines)]), "x.md")


JSON_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=3),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.just("id"), inner),
    max_leaves=3,
)


@given(st.sampled_from(["github.json", "trello.json"]), st.data())
def test_a_value_of_another_type_never_crashes_a_reader(name: str, data: st.DataObject) -> None:
    document = container = json.loads((SAMPLES / name).read_text(encoding="utf-8"))
    while True:
        keys = list(container if isinstance(container, dict) else range(len(container)))
        key = data.draw(st.sampled_from(keys))
        inner = container[key]
        if not (isinstance(inner, dict | list) and inner and data.draw(st.integers(0, 3)) < 3):
            break
        container = inner
    container[key] = data.draw(JSON_VALUES)
    items = read_list(json.dumps(document).encode(), name).items
    assert len(unpack(pack(items))) == len(items) > 0


TEXT = st.text(st.characters(exclude_categories=["Cs", "Cc"]), max_size=12).map(lambda s: f"a{s}z")
FIELDS = st.fixed_dictionaries(
    {},
    optional={
        "description": TEXT.map(lambda text: f"{text}\n\n  {text}"),
        "priority": st.integers(0, 4),
        "labels": st.lists(TEXT, max_size=2),
        "due": st.just("2031-03-24T10:00:00.123Z"),
        "created_at": st.just("2020-01-02T03:04:05Z"),
        "estimate": st.just("90m"),
        "room": TEXT,
    },
)
NO_SHRINKING = (Phase.explicit, Phase.reuse, Phase.generate)
INDEX = st.integers(0, 7)
#: Kind, parent, fields and comments of each item.
ITEMS = st.lists(
    st.tuples(
        st.sampled_from(["task", "task", "task", "folder", "decision"]),
        st.none() | INDEX,
        FIELDS,
        st.lists(st.just("ok") | TEXT, max_size=3),
    ),
    min_size=1,
    max_size=6,
)
CHANGES = ["depends_on", "blocks", "waived", "related", "supersedes", "done"]
LINKS = st.lists(st.tuples(st.sampled_from(CHANGES), INDEX, INDEX), max_size=8)


async def build(member: Member, items: list[Any], links: list[tuple[str, int, int]]) -> list[str]:
    ids: list[str] = []
    for kind, parent, fields, comments in items:
        under = ids[parent % len(ids)] if ids and parent is not None else None
        ids.append(
            await member.new("same", kind=kind, under=under, set=[*map(list, fields.items())])
        )
        for text in comments:
            await member.do("comment", node=ids[-1], text=text)
            # Equal comments differ only in their millisecond.
            await trio.sleep(0.002)
    for change, first, second in links:
        source, other = ids[first % len(ids)], ids[second % len(ids)]
        kind = items[first % len(ids)][0]
        # Cycles and the like are refused.
        with suppress(Conflict, Precondition, UsageError):
            if change == "done":
                await member.do("done", node=source)
            elif source == other or (change == "supersedes") != (kind == "decision"):
                continue
            elif change == "waived":
                await member.do("dep_add", node=source, on=other)
                await member.do("dep_waive", node=source, on=other)
            else:
                value = other if change == "supersedes" else [other]
                await member.do("update", node=source, set=[[change, value]])
    return ids


def comparable(views: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Normalize views: positions replace ids, and fields about the import itself are dropped."""
    positions = dict(zip((view["id"] for view in views), count()))

    def canonical(value: Any) -> Any:
        if isinstance(value, list) and all(isinstance(item, str) for item in value):
            return sorted(map(canonical, value), key=str)
        return positions.get(value, value) if isinstance(value, str) else value

    return [
        {"created_at": view["created"]["at"]}
        | {name: canonical(value) for name, value in view["fields"].items() if name != "source_id"}
        | {"kind": view["kind"], "status": view["status"], "parent": positions.get(view["parent"])}
        for view in views
    ]


@pytest.mark.full
@pytest.mark.integration
# Each example starts two nodes, so shrinking would take minutes.
@settings(max_examples=min(100, settings().max_examples // 8), deadline=None, phases=NO_SHRINKING)
@given(ITEMS, LINKS)
@example([("task", None, {}, ["ok", "ok"])] * 3, [("waived", 1, 0), ("blocks", 1, 2)])
@example(
    [("folder", None, {}, []), ("task", 0, {}, []), ("task", None, {}, [])], [("waived", 0, 2)]
)
@example([("decision", None, {}, [])] * 2, [("supersedes", 1, 0)])
@example([("decision", None, {}, []), ("task", None, {}, [])], [("depends_on", 1, 0)])
def test_an_export_and_import_preserve_the_tree(
    items: list[Any], links: list[tuple[str, int, int]]
) -> None:
    async def round_trip(folder: Path) -> None:
        async with offline_member(folder / "a") as source, offline_member(folder / "b") as target:
            ids = await build(source, items, links)
            # Finishing a task also registers an agent, which stays in its own mesh.
            original = [view for view in await exported(source) if view["id"] in ids]
            text = (await source.do("export"))["text"]
            report = await import_text(target, text, "export.jsonl")
            assert (report["created"], report["warnings"]) == (len(original), [])
            assert comparable(await exported(target, report["root"])) == comparable(original)
            assert len(await target.do("ready")) == len(await source.do("ready"))
            assert (await import_text(target, text, "export.jsonl"))["updated"] == 0

    with tempfile.TemporaryDirectory() as folder:
        trio.run(round_trip, Path(folder))
