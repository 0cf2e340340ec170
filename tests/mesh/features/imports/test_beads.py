"""Importing a Beads export."""

from __future__ import annotations

import json

import pytest

from mesh.features.imports import records
from mesh.features.imports.hierarchy import DEPTH_MAX
from mesh.worknode.items.view import Views, walk
from mesh.worknode.syntax.text import id_text
from tests import outside_data
from tests.mesh.features.tracker import (
    a_node,
    child,
    fields,
    import_counts,
    import_lines,
    issue,
    lines,
    link,
    path_of,
)

pytestmark = pytest.mark.full


def test_issue_is_imported_with_all_its_fields() -> None:
    node = a_node()
    plan = import_lines(
        node,
        lines(
            issue(
                "bd-1",
                title=" Fix\n it ",
                description="long",
                status="in_progress",
                priority=0,
                issue_type="bug",
                labels=["b", "a", "b", " "],
                assignee="ana",
                estimated_minutes=90,
                closed_at="2025-01-03T00:00:00+11:00",
                notes="n",
                content_hash="abc",
                comments=[{"author": "ben", "text": "hm", "created_at": "2025-01-02T00:00:00Z"}],
            )
        ),
    )
    assert import_counts(plan) == (1, 0, 0)
    view = Views(node.replica).view(plan.node("bd-1"))
    assert (view["kind"], view["title"], view["status"]) == ("task", "Fix it", "pending")
    assert view["path"] == "/acme/beads import/Fix it"
    assert view["fields"] == {
        "assignees": ["ana"],
        "closed_at": "2025-01-02T13:00:00.000Z",
        "comments": [{"at": "2025-01-02T00:00:00.000Z", "author": "ben", "text": "hm"}],
        "created_at": "2025-01-01T00:00:00.000Z",
        "description": "long",
        "estimate": 5400,
        "labels": ["a", "b"],
        "notes": "n",
        "priority": 0,
        "source_extra": {"content_hash": "abc"},
        "source_id": "bd-1",
        "source_status": "in_progress",
        "status": "pending",
        "title": "Fix it",
        "type": "bug",
        "updated_at": "2025-01-02T00:00:00.000Z",
    }
    root = Views(node.replica).view(plan.report.root)
    assert (root["kind"], root["title"]) == ("folder", "beads import")


@pytest.mark.parametrize(
    ("source_status", "status"),
    [
        ("open", "pending"),
        ("in_progress", "pending"),
        ("closed", "completed"),
        ("tombstone", "cancelled"),
        ("frozen", "blocked"),
    ],
)
def test_states_are_mapped_and_kept(source_status: str, status: str) -> None:
    node = a_node()
    plan = import_lines(node, lines(issue("a", status=source_status)))
    assert fields(node, plan, "a")["status"] == status
    assert fields(node, plan, "a")["source_status"] == source_status


def test_latest_line_wins_regardless_of_time_zone() -> None:
    node = a_node()
    plan = import_lines(
        node,
        lines(
            issue("a", title="late", updated_at="2025-01-02T00:00:00.000000002-08:00"),
            issue("a", title="early", updated_at="2025-01-02T07:00:00Z"),
            issue("a", title="almost", updated_at="2025-01-02T08:00:00.000000001Z"),
        ),
    )
    assert fields(node, plan, "a")["title"] == "late"
    assert import_counts(plan) == (1, 0, 0) and plan.report.superseded == 2


def test_children_attach_to_parents_that_appear_later() -> None:
    node = a_node()
    plan = import_lines(node, lines(child("c", "b"), child("b", "a"), issue("a")))
    assert path_of(node, plan, "c") == "/acme/beads import/Title of a/Title of b/Title of c"


def test_first_parent_wins_and_the_others_become_links() -> None:
    node = a_node()
    both = issue("c", dependencies=[link("c", "b"), link("c", "a")])
    plan = import_lines(node, lines(issue("a"), issue("b"), both))
    assert path_of(node, plan, "c").endswith("/Title of b/Title of c")
    assert fields(node, plan, "c")["also_child_of"] == [id_text(plan.node("a"))]
    assert "second parent a" in plan.report.warnings[0].reason


def test_links_point_at_worknodes_and_dangling_ones_are_kept_as_text() -> None:
    node = a_node()
    linked = issue(
        "x",
        dependencies=[
            link("x", "a", "blocks"),
            link("x", "a", "discovered-from"),
            link("x", "a", "related"),
            link("x", "gone", "blocks"),
            link("x", "a", "smells-like"),
            link("x", "x", "blocks"),
        ],
    )
    plan = import_lines(node, lines(linked, issue("a")))
    target = [id_text(plan.node("a"))]
    imported = fields(node, plan, "x")
    assert imported["depends_on"] == imported["discovered_from"] == imported["related"] == target
    assert imported["external_links"] == ["blocks gone", "smells-like a"]
    assert len(plan.report.warnings) == 3
    assert plan.report.skipped == []


def test_a_cycle_of_parents_is_cut_at_the_edge_that_closes_it() -> None:
    node = a_node()
    plan = import_lines(node, lines(child("a", "b"), child("b", "c"), child("c", "a")))
    assert path_of(node, plan, "a").endswith("/Title of c/Title of b/Title of a")
    assert fields(node, plan, "c")["also_child_of"] == [id_text(plan.node("a"))]
    assert "cycle" in plan.report.warnings[0].reason
    assert import_counts(
        import_lines(node, lines(child("a", "b"), child("b", "c"), child("c", "a")))
    ) == (
        0,
        0,
        3,
    )


def test_each_of_several_cycles_is_cut_once() -> None:
    node = a_node()
    rows = [child("a", "b"), child("b", "a"), child("t", "a"), child("x", "y"), child("y", "x")]
    plan = import_lines(node, lines(*rows))
    assert [remark.line for remark in plan.report.warnings] == [2, 5]
    assert path_of(node, plan, "t").endswith("/Title of b/Title of a/Title of t")
    assert path_of(node, plan, "x").endswith("import/Title of y/Title of x")


@pytest.mark.parametrize("step", [1, -1])
def test_overlong_chain_is_split(step: int) -> None:
    node = a_node()
    rows = [child(f"{n}", f"{n + 1}") for n in range(300)][::step]
    plan = import_lines(node, lines(*rows))
    store = node.replica.store
    depths = [depth for depth, _ in walk(store, store.root)]
    assert len(depths) == 301 and max(depths) <= DEPTH_MAX + 2
    assert import_counts(import_lines(node, lines(*rows))) == (0, 0, 300)
    assert any("levels deep" in remark.reason for remark in plan.report.warnings)


def test_long_ids_texts_and_many_comments_fit_the_limits() -> None:
    node = a_node()
    comments = [{"text": f"{n}" * 100} for n in range(1_200)]
    long = issue("i" * 500, description="ü" * 60_000, notes="n" * 60_000, comments=comments)
    plan = import_lines(node, lines(long))
    imported = fields(node, plan, "i" * 500)
    assert len(imported["comments"]) == 1_200
    assert len(imported["description"].encode()) == records.KEPT_BYTES_MAX
    assert imported["description"] + imported["description_2"] == "ü" * 60_000
    assert "description_2" in plan.report.warnings[0].reason
    assert import_counts(import_lines(node, lines(long))) == (0, 0, 1)


@pytest.mark.full
def test_real_export_is_imported_completely() -> None:
    data = outside_data.require("tracker/medium.jsonl").read_bytes()
    node = a_node()
    plan = import_lines(node, data)
    assert import_counts(plan) == (898, 0, 0)
    assert plan.report.skipped == [] and plan.report.superseded == 12
    assert node.replica.counts()["worknodes"] == 899
    by_id = {}
    for row in map(json.loads, data.splitlines()):
        latest = by_id.get(row["id"])
        times = [records.parse_nanoseconds(r["updated_at"]) for r in (row, latest) if r]
        if latest is None or times[0] >= times[1]:
            by_id[row["id"]] = row
    store, parents = node.replica.store, 0
    for source_id, row in by_id.items():
        targets: dict[str, list[str]] = {}
        for dep in row.get("dependencies", ()):
            targets.setdefault(dep["type"], []).append(dep["depends_on_id"])
        parent_ids = targets.get("parent-child", [])
        parents += len(parent_ids)
        prefix, dot, _ = source_id.rpartition(".")
        parent_ids = parent_ids or ([prefix] if dot and prefix in by_id else [])
        expected = plan.node(parent_ids[0]) if parent_ids else plan.report.root
        assert store.parent(plan.node(source_id)) == expected
        imported = fields(node, plan, source_id)
        for kind, name in (("blocks", "depends_on"), ("discovered-from", "discovered_from")):
            ids = sorted(id_text(plan.node(t)) for t in targets.get(kind, ()))
            assert sorted(imported.get(name, [])) == ids
        assert imported["source_status"] == row["status"]
        assert imported.get("priority") == row.get("priority", 0)
    assert parents == 142
    before = node.replica.state_hash()
    assert list(import_lines(node, data).batches()) == []
    assert node.replica.state_hash() == before
    assert len(list(walk(node.replica.store, node.replica.store.root))) == 899
