"""Repeated Beads imports apply source changes and preserve local edits."""

from __future__ import annotations

from typing import Any

import pytest
from attrs import evolve

from capability.ids import TRASH
from capability.keys import SeedSigner
from capability.ops import NS_PLAIN, NS_WORK
from mesh.core.writes import AddToSet, Move, RemoveFromSet, SetMulti, SetRegister
from mesh.features.imports.plan import plan_import
from mesh.features.imports.records import read_lines
from mesh.features.imports.sample import sample_tracker
from mesh.features.imports.source_digests import DIGESTS_FIELD, SourceDigests, stored_digests
from mesh.worknode.items.kinds import KindRegistry
from tests.mesh.features.tracker import (
    a_node,
    child,
    fields,
    import_counts,
    import_lines,
    issue,
    lines,
    path_of,
)
from tests.mesh.replica.world import admit, new_mesh, node_of, seed


def test_a_second_import_writes_nothing() -> None:
    node = a_node()
    data = sample_tracker()
    first = import_lines(node, data)
    assert import_counts(first) == (60, 0, 0)
    before = node.replica.state_hash()
    second = import_lines(node, data)
    assert list(second.batches()) == []
    assert import_counts(second) == (0, 0, 60)
    assert node.replica.state_hash() == before


@pytest.mark.full
def test_interrupted_import_is_finished_by_the_next() -> None:
    data = sample_tracker(issues=30)
    reference = a_node()
    plan = import_lines(reference, data)
    for batches in range(6):
        node = a_node()
        issues, _ = read_lines(data)
        interrupted = plan_import(
            node.replica, KindRegistry(), issues, under=node.replica.store.root
        )
        for done, batch in enumerate(interrupted.batches()):
            if done == batches:
                break
            for start in range(0, len(batch), 20):
                if done < batches - 1 or start < 40:
                    node.write(*batch[start : start + 20])
        import_lines(node, data)
        for record in issues:
            assert path_of(node, plan, record.id) == path_of(reference, plan, record.id)
            assert fields(node, plan, record.id) == fields(reference, plan, record.id)


def test_source_changes_apply_and_local_changes_are_kept() -> None:
    node = a_node()
    plan = import_lines(
        node, lines(issue("a", priority=1, labels=["x", "y"], notes="n"), issue("b"))
    )
    task = plan.node("a")
    node.write(
        SetRegister(task, NS_PLAIN, "title", "Mine"),
        SetRegister(task, NS_WORK, "status", "completed"),
        AddToSet(task, NS_PLAIN, "labels", "mine"),
        RemoveFromSet(task, NS_PLAIN, "labels", "x"),
    )
    again = import_lines(node, lines(issue("a", priority=0, labels=["x", "z"]), issue("b")))
    assert import_counts(again) == (0, 1, 1)
    imported = fields(node, plan, "a")
    assert imported["title"] == "Mine" and imported["status"] == "completed"
    assert imported["labels"] == ["mine", "z"]
    assert imported["priority"] == 0 and "notes" not in imported


def test_later_import_moves_instead_of_duplicating() -> None:
    node = a_node()
    plan = import_lines(node, lines(issue("a"), issue("b"), child("c", "a")))
    count = node.replica.counts()["worknodes"]
    again = import_lines(node, lines(issue("a"), issue("b"), child("c", "b")))
    assert import_counts(again) == (0, 1, 2)
    assert path_of(node, plan, "c").endswith("/Title of b/Title of c")
    assert node.replica.counts()["worknodes"] == count
    import_lines(node, lines(issue("a"), issue("b"), issue("c")))
    assert path_of(node, plan, "c") == "/acme/beads import/Title of c"


def test_parent_and_child_may_change_places() -> None:
    node = a_node()
    plan = import_lines(node, lines(issue("a"), child("b", "a"), child("c", "b")))
    import_lines(node, lines(child("a", "c"), issue("b"), child("c", "b")))
    assert path_of(node, plan, "a").endswith("/Title of b/Title of c/Title of a")
    import_lines(node, lines(child("b", "c"), child("a", "b"), issue("c")))
    assert path_of(node, plan, "a").endswith("import/Title of c/Title of b/Title of a")


def test_local_moves_and_archiving_are_kept() -> None:
    node = a_node()
    plan = import_lines(node, lines(issue("a"), issue("b"), child("c", "a"), child("d", "a")))
    node.write(Move(plan.node("c"), node.replica.store.root), Move(plan.node("d"), TRASH))
    import_lines(node, lines(issue("a"), issue("b"), child("c", "a"), child("d", "b")))
    assert path_of(node, plan, "c") == "/acme/Title of c"
    assert path_of(node, plan, "d") == "/.trash/Title of d"


def test_parent_moved_below_its_child_locally_is_reported() -> None:
    node = a_node()
    plan = import_lines(node, lines(issue("a"), issue("b")))
    node.write(Move(plan.node("b"), plan.node("a")))
    again = import_lines(node, lines(child("a", "b"), issue("b")))
    assert "an ancestor" in again.report.warnings[0].reason
    assert path_of(node, plan, "b").endswith("/Title of a/Title of b")


def test_older_export_reverts_nothing() -> None:
    node = a_node()
    new = issue("a", title="new", updated_at="2025-02-01T00:00:00Z")
    plan = import_lines(node, lines(new))
    again = import_lines(node, lines(child("a", "b", title="old"), issue("b")))
    assert import_counts(again) == (1, 0, 1)
    assert fields(node, plan, "a")["title"] == "new"
    assert "older" in again.report.warnings[0].reason


def test_dangling_link_resolves_when_its_target_is_imported() -> None:
    node = a_node()
    plan = import_lines(node, lines(child("a", "b")))
    assert fields(node, plan, "a")["external_links"] == ["parent-child b"]
    import_lines(node, lines(child("a", "b"), issue("b")))
    assert "external_links" not in fields(node, plan, "a")
    assert path_of(node, plan, "a").endswith("/Title of b/Title of a")
    # Now the parent is known though the file no longer has it.
    assert import_counts(import_lines(node, lines(child("a", "b")))) == (0, 0, 1)


def test_concurrent_imports_create_no_duplicates() -> None:
    mesh = new_mesh("acme")
    signers = [SeedSigner(seed(name)) for name in ("one", "other")]
    grants = [admit(mesh, signer.public) for signer in signers]
    first, second = (node_of(mesh, signer, grants) for signer in signers)
    data = sample_tracker(issues=20)
    plan = import_lines(first, data)
    import_lines(second, data)
    theirs, ours = second.log(), first.log()
    first.receive(theirs[3:])
    second.receive(ours[3:])
    assert first.replica.state_hash() == second.replica.state_hash()
    assert first.replica.counts()["worknodes"] == 21
    for record in read_lines(data)[0]:
        comments = fields(first, plan, record.id).get("comments", [])
        assert len(comments) == len(record.comments)
    assert import_counts(import_lines(first, data)) == (0, 0, 20)


@pytest.mark.parametrize(
    "value", [None, 3, (1,), (0, 1), (1, ("at", 5), ("registers", 7), ("sets", (0, 1 << 60)))]
)
def test_damaged_source_digests_only_cost_a_comparison(value: Any) -> None:
    node = a_node()
    plan = import_lines(node, lines(issue("a", labels=["x"])))
    node.write(SetMulti(plan.node("a"), NS_PLAIN, DIGESTS_FIELD, value))
    again = import_lines(node, lines(issue("a", labels=["x"])))
    assert import_counts(again) == (0, 1, 0)
    assert import_counts(import_lines(node, lines(issue("a", labels=["x"])))) == (0, 0, 1)


def test_first_version_import_is_continued() -> None:
    """The first version stored the digests in one register, and the parent in another."""
    node = a_node()
    data = lines(issue("a", labels=["x"]), child("b", "a"), issue("c"))
    plan = import_lines(node, data)
    for source_id in "abc":
        (digests,) = stored_digests(node.replica, plan.node(source_id))
        node.write(
            SetRegister(
                plan.node(source_id), NS_PLAIN, DIGESTS_FIELD, evolve(digests, parent="").to_value()
            ),
            SetMulti(plan.node(source_id), NS_PLAIN, DIGESTS_FIELD, None),
        )
    node.write(SetRegister(plan.node("a"), NS_PLAIN, "title", "Mine"))
    assert import_counts(import_lines(node, data)) == (0, 0, 3)
    later = issue("a", labels=["y"], updated_at="2025-03-01T00:00:00Z")
    assert import_counts(import_lines(node, lines(later, child("b", "c"), issue("c")))) == (0, 2, 1)
    imported = fields(node, plan, "a")
    assert (imported["title"], imported["labels"]) == ("Mine", ["y"])
    assert len(stored_digests(node.replica, plan.node("a"))) == 1
    assert node.replica.counts()["worknodes"] == 4


def test_source_digests_round_trip() -> None:
    digests = SourceDigests.of(5_000_000, {"a": 1, "b": None}, {"s": ["x", "y"], "none": []})
    assert SourceDigests.from_value(digests.to_value()) == digests
    child_of = evolve(digests, parent="p")
    assert SourceDigests.from_value(child_of.to_value()) == child_of
