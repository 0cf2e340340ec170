"""Ready tasks of a real tracker export, against an independent computation from the file."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests import outside_data
from tests.cli.machine import Machine


def held_back(parent: dict[str, str], needs: dict[str, set[str]]) -> set[str]:
    """The issues with an ancestor that waits for something outside its own subtree."""

    def ancestors(name: str) -> list[str]:
        return [parent[name], *ancestors(parent[name])] if name in parent else []

    blocked = {name for name in needs if any(name not in ancestors(need) for need in needs[name])}
    return {name for name in parent if blocked.intersection(ancestors(name))}


def startable(issues: dict[str, dict[str, Any]]) -> set[str]:
    """Open issues that wait for nothing open, and have nothing open below them."""

    def is_open(name: str) -> bool:
        return name in issues and issues[name]["status"] not in {"closed", "tombstone"}

    waiting: set[str] = set()
    needs: dict[str, set[str]] = {name: set() for name in issues}
    parent: dict[str, str] = {}
    for name, issue in issues.items():
        parents = []
        for row in issue.get("dependencies") or ():
            if row["type"] == "blocks" and is_open(row["depends_on_id"]):
                waiting.add(name)
                needs[name].add(row["depends_on_id"])
            if row["type"] == "parent-child":
                parents.append(row["depends_on_id"])
        if not parents and "." in name and name.rpartition(".")[0] in issues:
            parents.append(name.rpartition(".")[0])
        if is_open(name):
            waiting.update(parents[:1])
        if parents and parents[0] in issues:
            parent[name] = parents[0]

    waiting |= held_back(parent, {name: needs[name] for name in issues if is_open(name)})
    return {name for name in issues if is_open(name)} - waiting


@pytest.mark.full
@pytest.mark.parametrize("name", ["small", "medium"])
def test_ready_tasks_match_the_export(founded: Machine, name: str) -> None:
    path = outside_data.require(f"tracker/{name}.jsonl")
    issues = {issue["id"]: issue for issue in map(json.loads, path.read_text().splitlines())}
    founded.ok("import", "beads", str(path))
    ready = {task["fields"]["source_id"] for task in founded.ok("ready")}
    assert ready == startable(issues)
