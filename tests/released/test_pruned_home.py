"""The current code reads, extends and prunes again the home that a release has pruned."""

import sqlite3
from contextlib import closing

import pytest

from mesh.api.offline import perform
from mesh.core.errors import Pruned
from mesh.node.repair import repair_home
from mesh.node.restore import restore_home
from mesh.storage import Home
from tests.released.compare import differences
from tests.released.queries import read_pruned_home
from tests.released.recorded import comparable_status, recorded, relocated, without_prose
from tests.released.release import SINCE_0_6
from tests.released.sample import stop_clock, unpack

pytestmark = [pytest.mark.every_release, pytest.mark.parametrize("release", SINCE_0_6)]


@pytest.fixture(autouse=True)
def facts(tmp_path, monkeypatch, release):
    return stop_clock(monkeypatch, unpack(tmp_path, release, "pruned"))


def test_it_gives_the_released_results(tmp_path, facts, release):
    results = relocated(read_pruned_home(perform, tmp_path / "home", facts["ids"]), tmp_path)
    before, now = (
        without_prose(it) | {"status": comparable_status(it["status"])}
        for it in (recorded(release, "pruned"), results)
    )
    assert differences(before, now) == []


def test_replaying_its_log_gives_the_released_state(tmp_path, release):
    with closing(sqlite3.connect(tmp_path / "home/mesh.db")) as database, database:
        assert database.execute("DELETE FROM snapshot").rowcount
    status = perform(tmp_path / "home", "status", {})
    assert status["state_hash"] == recorded(release, "pruned")["status"]["state_hash"]


def test_its_backup_restores_the_items_and_the_pruned_keys(tmp_path, facts, release):
    home = tmp_path / "restored"
    restore_home(tmp_path / "plain.backup", home, facts["now_ms"])
    repair_home(Home.open(home), alone=True)
    perform(home, "status", {})
    restored = {item["id"]: item["fields"] for item in perform(home, "list", {})}
    assert restored == {item["id"]: item["fields"] for item in recorded(release, "pruned")["list"]}
    with pytest.raises(Pruned):
        perform(home, "show", {"node": facts["ids"]["keyed"]})


def test_a_pruned_key_stays_used_after_a_further_pruning(tmp_path, facts):
    home, ids = tmp_path / "home", facts["ids"]
    for name in ("absent", "witness"):
        perform(home, "forget", {"peer": name, "everywhere": True})
    perform(home, "archive", {"node": ids["later"]})
    assert perform(home, "prune", {"node": ids["later"], "yes": True})["done"]
    with pytest.raises(Pruned):
        perform(home, "show", {"node": ids["keyed"]})
    assert perform(home, "create", {"title": "Again", "under": ids["books"], "key": "keyed"})[
        "existed"
    ]
    assert [task["id"] for task in perform(home, "ready", {})] == [ids["open"]]
