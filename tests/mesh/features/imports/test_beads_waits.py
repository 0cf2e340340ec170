"""Links of beads that keep an issue from being ready do so here too."""

from __future__ import annotations

import pytest

from mesh.worknode.backlog.backlog import Backlog
from tests.mesh.features.tracker import a_node, child, import_lines, issue, lines, link


def ready_after_import(*issues):
    node = a_node()
    plan = import_lines(node, lines(*issues))
    ready = set(Backlog(node.replica.store).search.ready(2**42))
    return {it["id"] for it in issues if plan.node(it["id"]) in ready}


@pytest.mark.parametrize(
    ("parent", "own_child", "ready"),
    [
        ("open", "open", {"region"}),
        ("closed", "open", {"region"}),
        ("open", "closed", {"deploy"}),
        ("closed", "closed", {"announce"}),
    ],
)
def test_an_issue_waits_for_another_and_its_children(parent, own_child, ready):
    assert ready == ready_after_import(
        issue("announce", dependencies=[link("announce", "deploy", "waits-for")]),
        issue("deploy", status=parent),
        child("region", "deploy", status=own_child),
    )


@pytest.mark.parametrize(("sibling", "ready"), [("open", "region"), ("closed", "announce")])
def test_a_child_that_waits_for_its_parents_children_waits_for_the_others(sibling, ready):
    links = [link("announce", "deploy"), link("announce", "deploy", "waits-for")]
    assert {ready} == ready_after_import(
        issue("deploy"),
        issue("announce", dependencies=links),
        child("region", "deploy", status=sibling),
    )


@pytest.mark.parametrize(("status", "ready"), [("open", {"deploy"}), ("closed", set())])
def test_an_issue_for_the_case_of_a_failure_never_starts_by_itself(status, ready):
    assert ready == ready_after_import(
        issue("deploy", status=status),
        issue("undo", dependencies=[link("undo", "deploy", "conditional-blocks")]),
    )
