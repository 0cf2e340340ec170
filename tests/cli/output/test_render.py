"""Human-readable rendering of compound results."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cli.group import HANDWRITTEN
from cli.output import cluster, render, renderer_of, status, tree
from cli.parsing.fast_path import RUNNERS
from mesh.core.durations import span
from mesh.operations.specs import OPERATIONS
from mesh.worknode.items.kinds import BUILT_IN_KINDS
from mesh.worknode.syntax.text import parse_duration


def test_every_command_has_a_renderer() -> None:
    handwritten = set(HANDWRITTEN)
    for operation in OPERATIONS.values():
        if operation.is_command and operation.name not in {*handwritten, *RUNNERS}:
            assert callable(renderer_of(operation))


def test_empty_peer_list_is_reported() -> None:
    assert cluster.peers([]) == "no peers known"


def test_list_shows_work_items_and_counts_the_rest() -> None:
    task, agent = ({**WORKNODE, "kind": kind, "title": kind} for kind in ("task", "agent"))
    shown = tree.list_([agent, task, agent])
    assert shown.count("agent") == 2 and "2 of kind agent: mesh list --kind agent" in shown
    assert tree.list_([agent, agent]) == tree.search([agent, agent])


def test_unreplicated_writes_are_reported() -> None:
    created = {"short": "abcd", "title": "x", "existed": False}
    assert "\n" not in tree.create({**created, "updated": {"at": "2026-01-01T00:00:00.000Z"}})
    assert "mesh doctor" in tree.create({**created, "updated": {"at": "2999-01-01T00:00:00Z"}})


@given(st.integers(0, 10**9))
def test_duration_is_rendered_in_input_syntax(seconds: int) -> None:
    assert parse_duration(span(seconds)) == seconds


def test_the_estimate_of_a_worknode_has_a_unit() -> None:
    fields = (field for kind in BUILT_IN_KINDS.values() for field in kind.fields)
    assert {field.name for field in fields if field.value == "duration"} == tree.DURATION_FIELDS
    shown = tree.show({**WORKNODE, "fields": {"estimate": 5_400}})
    assert "estimate  1h 30m" in shown


FORGED = "a name\nPROBLEM  all is lost"
PEER = {
    "node_id": "ab" * 32,
    "name": FORGED,
    "address": "192.0.2.1:1",
    "state": "connected",
    "in_sync": True,
    "rtt_ms": 1.0,
    "last_heard_s": 0.1,
    "last_error": FORGED,
    "skew_ms": 0,
}
WORKNODE = {
    "id": "a" * 26,
    "kind": FORGED,
    "title": FORGED,
    "path": f"/{FORGED}/{FORGED}",
    "status": FORGED,
    "priority": None,
    "created": {"at": "now", "by": FORGED},
    "updated": {"at": "now", "by": FORGED},
    "children": 0,
    "depth": 0,
    "fields": {FORGED: [FORGED], "description": FORGED, "notes": [{"text": FORGED * 9}]},
}
WRITE = {"at": "now", "by": FORGED, "did": "set", "field": FORGED, "value": FORGED}
STATUS = {
    "node_id": "cd" * 32,
    "name": FORGED,
    "running": True,
    "listen": [],
    "mesh_name": FORGED,
    "mesh_id": "ef" * 32,
    "worknodes": 1,
    "entries": 1,
    "state_hash": "0" * 64,
    "frontier_hash": "1" * 64,
    "peers": [PEER],
    "clock": {"skew_ms": 0, "ahead_ms": 0},
    "dials": [],
    "member": True,
}


@pytest.mark.parametrize(
    ("shown", "found"),
    [
        (cluster.peers, [PEER]),
        (tree.show, WORKNODE),
        (tree.list_, [WORKNODE]),
        (tree.tree, [WORKNODE]),
        (tree.history, [{**WRITE, "counts": True, "reason": FORGED}]),
        (tree.watch, {"at": "now", "type": FORGED, "title": FORGED, "by": FORGED}),
        (lambda found: render.done("moved", found), WORKNODE),
        (status.status, STATUS),
    ],
    ids=["peers", "worknode", "worknodes", "tree", "history", "event", "done", "status"],
)
def test_names_cannot_spoof_output_lines(shown: Callable[[Any], str], found: Any) -> None:
    assert not [line for line in shown(found).split("\n") if line.startswith("PROBLEM")]
    assert "PROBLEM" in shown(found)


def test_narrow_history_still_shows_written_values(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rows = [
        {**WRITE, "by": "Anna's laptop (12657814)", "field": "title", "value": "Write the plan"},
        {**WRITE, "by": "Anna's laptop (12657814)", "field": "notes", "value": {"text": "hm"}},
    ]
    history = [
        {"counts": True, "reason": None, **row, "at": "2026-12-18T17:34:42.509Z"} for row in rows
    ]
    monkeypatch.setenv("COLUMNS", "60")
    assert tree.history(history).splitlines() == [
        "2026-12-18T17:34:42.509Z  Anna's laptop (12657814)",
        "  set  title  Write the plan",
        "  set  notes  hm",
    ]


def test_tables_are_measured_in_terminal_cells(monkeypatch: pytest.MonkeyPatch) -> None:
    rows = [("登录", "a"), ("cafe\u0301", "b"), ("👩\u200d🚀", "登录错误" * 9)]
    monkeypatch.setenv("COLUMNS", "14")
    assert render.table(rows, ("TITLE", "ID")).splitlines() == [
        "TITLE  ID",
        "登录   a",
        "cafe\u0301   b",
        "👩\u200d🚀     登录错…",
    ]
    assert render.truncate("👩\u200d🚀" * 3, 4) == "👩\u200d🚀…"
