"""Invalid records are reported with their line number and reason, and do not stop an import."""

from __future__ import annotations

import json
from typing import Any

import pytest
from attrs import evolve
from hypothesis import given, settings
from hypothesis import strategies as st

from mesh.features.imports.documents import LINE_BYTES_MAX
from mesh.features.imports.plan import plan_import
from mesh.features.imports.records import read_lines
from mesh.features.imports.sample import sample_tracker
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.syntax.text import to_json
from tests.mesh.features.tracker import (
    a_node,
    issue,
    lines,
)


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (b"{", "not JSON"),
        (b"[1]", "not an object"),
        (b"null", "not an object"),
        (b"[" * 100_000, "not JSON"),
        (b'{"title":"x"}', "no id"),
        (b'{"id":""}', "no id"),
        (b'{"id":["a"]}', "no id"),
        (b'{"id":"' + b"a" * 2_000 + b'"}', "an id longer than"),
        (b'{"id":"' + b"a" * LINE_BYTES_MAX + b'"}', "longer than"),
    ],
)
def test_bad_line_is_reported_with_its_number_and_the_rest_is_imported(
    line: bytes, reason: str
) -> None:
    data = lines(issue("ok-1")) + b"\n" + line + b"\r\n" + lines(issue("ok-2"))
    issues, skipped = read_lines(data)
    assert [issue.id for issue in issues] == ["ok-1", "ok-2"]
    assert [remark.line for remark in skipped] == [3]
    assert reason in skipped[0].reason


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("title", ["x"]),
        ("title", "word " * 400),
        ("priority", 9),
        ("priority", True),
        ("priority", "-1"),
        ("updated_at", "yesterday"),
        ("labels", [{}]),
        ("dependencies", {}),
        ("dependencies", [{}]),
        ("comments", "x"),
        ("comments", [3]),
        ("estimated_minutes", "long"),
    ],
)
def test_field_of_an_unexpected_type_is_kept_verbatim(key: str, value: Any) -> None:
    issues, skipped = read_lines(lines({"id": "a", key: value}))
    assert not skipped
    assert len(issues[0].warnings) == 1 and key in issues[0].warnings[0]
    assert to_json(issues[0].registers["source_extra"]) == {key: value}


@pytest.mark.parametrize("spelling", [1, 1.0, "1", "1.0", "P1", "p1", "high", "High"])
def test_common_priority_spellings_are_parsed(spelling: Any) -> None:
    assert read_lines(lines(issue("a", priority=spelling)))[0][0].registers["priority"] == 1


def test_unrepresentable_value_is_omitted_and_reported() -> None:
    issues, skipped = read_lines(lines(issue("a", title="", x=2**70, y=1)))
    assert not skipped
    assert issues[0].registers["title"] == "a"
    assert to_json(issues[0].registers["source_extra"]) == {"y": 1}
    assert "'x'" in issues[0].warnings[0]


ROWS = [issue("a", title="Überschrift\tmit Tab"), issue("b", labels=["ä"])]
ARRAY = json.dumps(ROWS, ensure_ascii=False)
LINES = "".join(json.dumps(row, ensure_ascii=False) + "\n" for row in ROWS)


@pytest.mark.parametrize(
    "data",
    [
        LINES.encode("utf-8-sig"),
        LINES.encode("utf-16"),
        f"\ufeff{LINES}".encode("utf-16-be"),
        b"".join(line.encode("utf-8-sig") for line in LINES.splitlines(keepends=True)),
        LINES.encode("utf-32"),
        LINES.replace("\n", "\r\n").encode(),
        LINES.replace("\n", "\r").encode(),
        LINES.replace("\\t", "\t").encode(),
        ("\n\n" + LINES + "\n").encode(),
        ARRAY.encode(),
        json.dumps(ROWS, indent=2).encode("utf-16"),
        "\n".join(json.dumps(row, indent=4) for row in ROWS).encode(),
        json.dumps({"issues": ROWS}).encode(),
        ("[\n" + LINES.replace("}\n{", "},\n{") + "]\n").encode(),
    ],
)
def test_a_file_is_read_however_it_was_saved(data: bytes) -> None:
    issues, skipped = read_lines(data)
    assert not skipped
    expected = read_lines(LINES.encode())[0]
    assert [evolve(issue, line=0) for issue in issues] == [
        evolve(issue, line=0) for issue in expected
    ]


def test_lone_surrogate_loses_one_character() -> None:
    issues, skipped = read_lines(b'{"id":"a","title":"x\\ud83d \\ud83d\\ude00"}')
    assert not skipped and issues[0].registers["title"] == "x\ufffd 😀"


def test_broken_array_item_affects_only_itself() -> None:
    data = b'[\n  {"id":"a"},\n  {"id":,\n   "x":{}},\n  {"id":"c"}\n]'
    issues, skipped = read_lines(data)
    assert [(issue.line, issue.id) for issue in issues] == [(2, "a"), (5, "c")]
    assert [remark.line for remark in skipped] == [3]


@pytest.mark.parametrize(
    ("data", "remedy"),
    [
        (b"id,title\n1,x\n", "not JSON"),
        (b"[", "is not closed"),
    ],
)
def test_a_file_of_another_kind_is_named(data: bytes, remedy: str) -> None:
    issues, skipped = read_lines(data)
    assert not issues and remedy in skipped[0].reason


scalars = st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8)
documents = st.recursive(
    scalars,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner),
    max_leaves=8,
)
keys = st.sampled_from(
    ["id", "title", "status", "priority", "labels", "dependencies", "comments", "updated_at", "z"]
)


@pytest.mark.full
@given(st.dictionaries(keys, documents))
@settings(max_examples=100, deadline=None)
def test_no_line_stops_an_import(document: dict[str, Any]) -> None:
    issues, skipped = read_lines(json.dumps({"id": "a", **document}).encode())
    assert len(issues) + len(skipped) == 1
    node = a_node()
    plan = plan_import(
        node.replica, KindRegistry(), issues, under=node.replica.store.root, skipped=skipped
    )
    for batch in plan.batches():
        node.write(*batch)
    json.dumps(plan.report.to_json())


def test_the_sample_is_the_same_for_the_same_seed() -> None:
    assert sample_tracker(seed=1) == sample_tracker(seed=1) != sample_tracker(seed=2)
    issues, skipped = read_lines(sample_tracker())
    assert not skipped and len({issue.id for issue in issues}) == 60 < len(issues)
