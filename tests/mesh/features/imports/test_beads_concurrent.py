"""Concurrent Beads imports on partitioned machines."""

from __future__ import annotations

from typing import Any

import pytest

from capability.keys import SeedSigner
from capability.ops import NS_PLAIN
from mesh.core.writes import AddToSet, SetRegister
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
from tests.mesh.replica.world import Node, admit, new_mesh, node_of, seed

LATER = "2025-03-01T00:00:00Z"


def two_nodes() -> tuple[Node, Node]:
    mesh = new_mesh("acme")
    signers = [SeedSigner(seed(name)) for name in ("one", "other")]
    grants = [admit(mesh, signer.public) for signer in signers]
    first, second = (node_of(mesh, signer, grants) for signer in signers)
    return first, second


def synchronize(first: Node, second: Node) -> None:
    theirs, ours = second.log(), first.log()
    first.receive(theirs[3:])
    second.receive(ours[3:])
    assert first.replica.state_hash() == second.replica.state_hash()


@pytest.mark.parametrize("newer_first", [True, False])
@pytest.mark.parametrize("together", [True, False])
@pytest.mark.parametrize("is_closed", [True, False])
def test_newer_export_wins_regardless_of_import_order(
    *, newer_first: bool, together: bool, is_closed: bool
) -> None:
    first, second = two_nodes()
    closed = {"status": "closed", "close_reason": "done", "closed_at": "2025-01-02T00:00:00Z"}
    older = issue("a", title="Old", priority=2, **({} if is_closed else closed))
    newer = issue("a", title="New", updated_at=LATER, priority=0, **(closed if is_closed else {}))
    if together:
        import_lines(first, lines(issue("a", updated_at="2025-01-01T00:00:00Z")))
        second.receive(first.log()[3:])
    import_lines(first, lines(newer if newer_first else older))
    second.tick(30_000)
    plan = import_lines(second, lines(older if newer_first else newer))
    if together:
        first.receive(second.log()[3:])
    else:
        synchronize(first, second)
    imported = fields(first, plan, "a")
    assert (imported["title"], imported["priority"]) == ("New", 0)
    assert imported["status"] == ("completed" if is_closed else "pending")
    assert ("close_reason" in imported, "closed_at" in imported) == (is_closed, is_closed)
    assert import_counts(import_lines(first, lines(older))) == (0, 0, 1)


@pytest.mark.parametrize("is_child", [True, False])
def test_next_import_removes_data_found_only_in_an_older_export(*, is_child: bool) -> None:
    first, second = two_nodes()
    others = issue("b"), issue("c")
    newer = issue("a", labels=["new", "both"], updated_at=LATER)
    newer |= {"dependencies": [link("a", "b")]} if is_child else {}
    older = child("a", "c", labels=["old", "both"])
    import_lines(first, lines(newer, *others))
    second.tick(30_000)
    plan = import_lines(second, lines(older, *others))
    synchronize(first, second)
    first.tick(60_000)
    first.write(AddToSet(plan.node("a"), NS_PLAIN, "labels", "mine"))
    assert import_counts(import_lines(first, lines(newer, *others))) == (0, 1, 2)
    assert fields(first, plan, "a")["labels"] == ["both", "mine", "new"]
    parent_path = "/Title of b" if is_child else ""
    assert path_of(first, plan, "a") == f"/acme/beads import{parent_path}/Title of a"
    assert import_counts(import_lines(first, lines(newer, *others))) == (0, 0, 3)


def test_later_local_change_wins_on_every_machine() -> None:
    first, second = two_nodes()
    plan = import_lines(first, lines(issue("a")))
    second.receive(first.log()[3:])
    second.write(SetRegister(plan.node("a"), NS_PLAIN, "title", "Mine"))
    first.tick(30_000)
    import_lines(first, lines(issue("a", title="Theirs", updated_at=LATER)))
    first.receive(second.log()[3:])
    assert fields(first, plan, "a")["title"] == "Mine"


def comment(text: str, at: str, author: str = "ann") -> dict[str, Any]:
    return {"author": author, "text": text, "created_at": at}


def test_comments_with_equal_text_and_author_are_deduplicated() -> None:
    first, second = two_nodes()
    first_comment, other = (
        comment("hm", "2025-01-02T00:00:00Z"),
        comment("hm", "2025-01-05T00:00:00Z"),
    )
    plan = import_lines(first, lines(issue("a", comments=[first_comment])))
    import_lines(second, lines(issue("a", comments=[other, comment("hm", LATER, "ben")])))
    synchronize(first, second)
    comments = [
        (comment["author"], comment["text"]) for comment in fields(first, plan, "a")["comments"]
    ]
    assert sorted(comments) == [("ann", "hm"), ("ben", "hm")]
    assert import_counts(import_lines(first, lines(issue("a", comments=[other])))) == (0, 0, 1)


def test_issue_removed_from_the_file_is_reported_and_kept() -> None:
    node = a_node()
    plan = import_lines(node, lines(issue("a"), issue("b"), child("c", "b")))
    assert plan.report.absent == []
    again = import_lines(node, lines(issue("a")))
    assert again.report.to_json()["absent"] == ["b", "c"]
    assert fields(node, plan, "b")["status"] == "pending"
