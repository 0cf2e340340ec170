"""Loading state: a log with gaps is refused, and a bad snapshot is bypassed."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from capability.verdict import Verdict
from crdt.hlc import pack
from mesh.core.effects import Persist
from mesh.core.errors import StorageError
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.records import PutEntry, PutMeta, PutSnapshot
from mesh.replica.replica import Replica
from mesh.replica.state import load as loading
from mesh.replica.state.entry_store import EntryStore
from mesh.storage.memory import MemoryStore
from mesh.storage.sqlite import SqliteStore
from tests.mesh.replica.altered import altered
from tests.mesh.replica.checks import observable_state
from tests.mesh.replica.raw_writer import inc, put, raw_writer
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import TODAY_MS


def on_disk(scenario: Scenario, path: Path) -> int:
    """Write the scenario's log to a database, and return its number of entries."""
    with SqliteStore(path) as store:
        store.commit([PutMeta("mesh_id", scenario.mesh.id)])
        for n, entry in enumerate(scenario.node.log(), 1):
            store.commit([PutEntry(n, entry, (), own=False)])
        return store.last_n()


def load(scenario: Scenario, path: Path) -> Replica:
    with SqliteStore(path) as store:
        return Replica.load(store, signer=scenario.node.signer, now=scenario.node.now)


def change(path: Path, statement: str) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        assert connection.execute(statement).rowcount > 0


def test_a_home_without_a_mesh_says_how_to_get_one() -> None:
    scenario = Scenario()
    with pytest.raises(StorageError, match="does not belong to a mesh") as caught:
        Replica.load(MemoryStore(), signer=scenario.node.signer, now=scenario.node.now)
    assert "`mesh init`" in caught.value.hint and "`mesh join`" in caught.value.hint


@pytest.mark.parametrize(
    ("lost", "message"),
    [
        # Bob's first write is lost, so the second has no predecessor.
        (3, "log entry 4 does not follow its author's previous entry: "),
        # Bob's last write is lost, so the root's next grant has the wrong local number.
        (5, "the stored log has a gap: expected entry 5, but found entry 6"),
    ],
)
def test_missing_log_row_is_reported(tmp_path: Path, lost: int, message: str) -> None:
    scenario = Scenario()
    for value in (1, 2):
        scenario.node.receive([scenario.bob.data(put(scenario.task, "f", value))])
    scenario.node.receive([scenario.root.grant(raw_writer(scenario.mesh, "carol"))])
    path = tmp_path / "mesh.db"
    assert on_disk(scenario, path) == 6
    original = path.read_bytes()
    assert load(scenario, path).state_hash() == scenario.node.replica.state_hash()
    change(path, f"DELETE FROM log WHERE n = {lost}")
    with pytest.raises(StorageError) as caught:
        load(scenario, path)
    assert caught.value.message.startswith(message)
    assert "mesh doctor" in caught.value.hint
    path.write_bytes(original)
    assert load(scenario, path).state_hash() == scenario.node.replica.state_hash()


@pytest.mark.parametrize("cut", [1, 5])
def test_snapshot_with_a_bad_record_unpacked_by_the_tail_is_not_used(cut: int) -> None:
    """Records are loaded packed, so damage surfaces only when an operation is applied to one."""
    scenario = Scenario()
    (persist,) = scenario.node.replica.snapshot(least=1)
    assert isinstance(persist, Persist)
    (record,) = persist.records
    assert isinstance(record, PutSnapshot)
    data = altered(record.data, lambda node, r: r[:-cut] if node == scenario.task else r)
    scenario.node.store.commit([PutSnapshot(record.n, data)])
    scenario.node.receive(
        [scenario.bob.data(inc(scenario.task, "n", 10), put(scenario.task, "f", "new"))]
    )
    before = observable_state(scenario.node)
    scenario.node.reload()
    assert observable_state(scenario.node) == before


@pytest.mark.parametrize("is_kept", [True, False], ids=["snapshot", "log alone"])
def test_parked_entries_wake_after_a_restart(*, is_kept: bool) -> None:
    scenario = Scenario()
    ahead = TODAY_MS + 3 * SKEW_MS_MAX
    before = scenario.node.replica.state_hash()
    parked = [
        scenario.bob.data(inc(scenario.task, "n", 1), hlc=pack(ahead + n, 0)) for n in range(3)
    ]
    scenario.node.receive(parked)
    if is_kept:
        scenario.node.run(scenario.node.replica.snapshot(least=1))
    scenario.node.reload()
    entry_store = scenario.node.replica.entry_store
    assert entry_store.next_wake_ms() == ahead - SKEW_MS_MAX
    assert scenario.node.replica.state_hash() == before
    assert entry_store.wake_parked(ahead + 1 - SKEW_MS_MAX) == 2
    assert entry_store.next_wake_ms() == ahead + 2 - SKEW_MS_MAX
    scenario.node.tick(3 * SKEW_MS_MAX)
    scenario.node.run(scenario.node.replica.wake(scenario.node.now))
    cell: Any = scenario.node.replica.store.cell(scenario.task, (0, "n", 7))
    assert (cell.total, cell.writes) == (3, 3)
    assert entry_store.next_wake_ms() is None


@pytest.mark.parametrize("tail_length", range(3))
def test_only_the_tail_after_a_snapshot_is_applied(
    tail_length: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    scenario = Scenario()
    scenario.node.receive([scenario.bob.data(inc(scenario.task, "n", 1))])
    last, fold_one = scenario.node.replica.table.last, loading._fold_one
    folded: list[int] = []

    def folding(entry_store: EntryStore, n: int) -> None:
        folded.append(n)
        fold_one(entry_store, n)

    monkeypatch.setattr(loading, "_fold_one", folding)
    scenario.node.reload()
    assert folded == list(range(1, last + 1))
    assert set(scenario.node.replica.table.verdicts[1:]) == {Verdict.COUNTS}
    scenario.node.run(scenario.node.replica.snapshot(least=1))
    scenario.node.receive(
        [scenario.bob.data(inc(scenario.task, "n", 10)) for _ in range(tail_length)]
    )
    folded.clear()
    before = observable_state(scenario.node)
    scenario.node.reload()
    assert folded == list(range(last + 1, last + 1 + tail_length))
    assert observable_state(scenario.node) == before
