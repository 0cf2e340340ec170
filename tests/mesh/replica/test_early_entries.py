"""Reissuing early entries: startup rows that were sealed before any peer reported."""

from __future__ import annotations

import pytest

from capability.data_body import decode_data, parse_op
from capability.entry import Entry
from capability.ids import session_id
from crdt.cells import COUNTER
from mesh.core.writes import Append, Increment, Write
from mesh.replica.repair.startup_rows import SealedWrites, StartupRows
from mesh.replica.write.pending import PendingRows, Row
from tests.mesh.replica.member import MemberHarness, field_of


def inc(harness: MemberHarness, amount: int = 1, name: str = "n") -> Increment:
    return Increment(harness.task, 0, name, amount)


def stamp(harness: MemberHarness, *writes: Write, session: str = "") -> int:
    """Write and append to the log; return the entry's timestamp."""
    harness.node.write(*writes, session=session)
    return harness.node.log()[-1].header.hlc


def early(harness: MemberHarness, *writes: Write) -> Entry:
    """Return an unreplicated own entry with the timestamp and session of the next one."""
    harness.node.write(*writes)
    return harness.node.log()[-1]


def test_early_entry_is_reissued_without_already_sealed_writes() -> None:
    harness = MemberHarness()
    append = Append(harness.task, 0, "log", "x")
    entry = early(harness, inc(harness), field_of(harness, "f"), append, inc(harness, name="m"))
    entry_store = harness.node.replica.entry_store
    startup_rows = StartupRows(entry_store, harness.bob.author, PendingRows(early=[entry.id]))
    assert startup_rows.without_sealed(entry) == entry.body, "the log has not come back"
    startup_rows.note_log_recovered()
    data = decode_data(startup_rows.without_sealed(entry))
    assert data.ops == ()
    assert startup_rows._sealed is not None
    key = (session_id(""), harness.task, (0, "n", COUNTER))
    startup_rows._sealed.writes = {
        write for write in startup_rows._sealed.writes if write[0] == key
    }
    startup_rows._sealed.latest = {key: entry.header.hlc}
    left = decode_data(startup_rows.without_sealed(entry))
    ops = [parse_op(left, at) for at in range(len(left.ops))]
    names = [getattr(op.payload, "name", "") for op in ops if op is not None]
    assert names == ["f", "log", "m"]


@pytest.mark.parametrize("later", [0, 1])
def test_startup_rows_of_an_early_entry_may_have_grown(later: int) -> None:
    harness = MemberHarness()
    entry = early(harness, inc(harness))
    stamp = entry.header.hlc
    rows = PendingRows(early=[entry.id])
    startup_rows = StartupRows(
        harness.node.replica.entry_store, harness.bob.author, rows, stamp - later
    )
    startup_rows.note_log_recovered()
    key = (session_id(""), harness.task, (0, "n", COUNTER))
    startup_rows._sealed = SealedWrites({key: stamp + 5})
    assert len(decode_data(startup_rows.without_sealed(entry)).ops) == later


def test_entry_of_other_writes_is_reissued_whole() -> None:
    harness = MemberHarness()
    entry = early(harness, inc(harness))
    entry_store = harness.node.replica.entry_store
    startup_rows = StartupRows(entry_store, harness.bob.author, PendingRows(early=[b"?" * 32]))
    startup_rows.note_log_recovered()
    assert startup_rows.without_sealed(entry) == entry.body
    startup_rows.pending.early.append(entry.id)
    startup_rows._sealed = SealedWrites()
    assert startup_rows.without_sealed(entry) == entry.body


def test_log_is_not_read_when_nothing_waits_for_it() -> None:
    harness = MemberHarness()
    stamp(harness, inc(harness))
    startup_rows = StartupRows(harness.node.replica.entry_store, harness.bob.author, PendingRows())
    startup_rows.note_log_recovered()
    assert startup_rows._sealed == SealedWrites()
    lost = StartupRows(harness.node.replica.entry_store, b"?" * 32, PendingRows(startup_until=1))
    lost.note_log_recovered()
    assert lost._sealed == SealedWrites()


def test_early_entries_read_the_whole_log_however_recent_the_rows() -> None:
    harness = MemberHarness()
    entry = early(harness, inc(harness))
    pending = PendingRows(early=[entry.id])
    pending.load([(1, Row("", 1 << 62, inc(harness)).encode())])
    startup_rows = StartupRows(harness.node.replica.entry_store, harness.bob.author, pending)
    startup_rows.note_log_recovered()
    assert startup_rows._sealed is not None
    assert startup_rows._sealed.latest == {(b"", harness.task, (0, "n", COUNTER)): entry.header.hlc}
