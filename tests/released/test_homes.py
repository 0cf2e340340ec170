"""The current version opens and extends homes written by released versions."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from crdt.cells import REGISTER, RegisterCell
from mesh.api.offline import perform
from mesh.node.node import open_node
from mesh.storage.salvage import salvage
from mesh.worknode.state.store import STATUS
from tests.released.compare import differences
from tests.released.home import HERE, extract, views

#: Sentences for people that were reworded after they were recorded.
REWORDED = {"waits to be sealed": "saved locally, not yet in the log"}


@pytest.fixture(params=sorted(path.name.split(".")[0] for path in HERE.glob("*.tar.xz")))
def release(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def home(release: str, tmp_path: Path) -> Path:
    extract(HERE / f"{release}.tar.xz", tmp_path)
    return tmp_path / "home"


def test_released_home_shows_the_same_state(release: str, home: Path) -> None:
    recorded = (HERE / f"{release}.json").read_text()
    for old, new in REWORDED.items():
        recorded = recorded.replace(json.dumps(old), json.dumps(new))
    before: dict[str, Any] = json.loads(recorded)
    now = views(home)
    assert now["status"]["state_hash"] == before["status"]["state_hash"]
    assert differences(before, now) == []


def test_released_home_can_be_written_and_reopened(release: str, home: Path) -> None:
    old = views(home)
    task = next(item["id"] for item in old["list"] if item["title"] == "Read it")
    perform(home, "update", {"node": task, "set": [["status", "completed"]]})
    perform(home, "create", {"title": "Written today", "under": task})
    once = views(home)
    assert {item["id"] for item in old["list"]} < {item["id"] for item in once["list"]}
    assert once["status"]["entries"] > old["status"]["entries"]
    assert once["status"]["state_hash"] != old["status"]["state_hash"]
    assert views(home) == once


def test_upgraded_home_is_readable_without_its_first_page(home: Path) -> None:
    """Tables added later are on other pages than in a new home, which supplies the first page."""
    entries = views(home)["status"]["entries"]
    with (home / "mesh.db").open("r+b") as file:
        file.write(bytes(4096))
    assert len(salvage(home / "mesh.db").entries) == entries


async def test_task_history_matches_the_expected_values(home: Path) -> None:
    """Its snapshot has no task histories, so the log is replayed."""
    async with open_node(home, listen=(), mdns=False, is_offline=True) as node:
        store, histories = node.replica.store, []
        for task in store.worknodes:
            cell = store.cell(task, (*STATUS, REGISTER))
            if isinstance(cell, RegisterCell):
                histories.append(cell.value)
                assert store.task_state(task).status == cell.value
    assert set(histories) == {"completed", "pending"}
