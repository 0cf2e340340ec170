"""LOCAL rows found at startup: which wait for a peer, and which were already sealed."""

from __future__ import annotations

from functools import partial

import pytest

from capability.entry import KIND_DATA, KIND_ENCRYPTED, Entry
from crdt.cells import COUNTER, LOG, REGISTER
from crdt.codec import encode
from mesh.core.errors import StorageError
from mesh.core.inputs import LOCAL, Now
from mesh.core.records import DeletePending, PutMeta, Record
from mesh.core.writes import Append, Increment, SetRegister, Write
from mesh.replica.repair.recovery import META_BLOCKED, META_RECOVER
from mesh.replica.repair.startup_rows import META_STARTUP_ROWS, SealedWrites, StartupRows, load_rows
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.pending import META_EARLY, LocalWrite, PendingRows, Row
from tests.mesh.replica.member import MemberHarness, field_of
from tests.mesh.replica.raw_writer import put
from tests.mesh.replica.world import node_of

SENT = (PutMeta(META_STARTUP_ROWS, b""), PutMeta(META_EARLY, b""))


def write_local(harness: MemberHarness, *writes: Write) -> None:
    for write in writes:
        harness.node.run(harness.submit(write, level=LOCAL))


def load(harness: MemberHarness, **meta: bytes) -> StartupRows:
    store = harness.node.store
    store.commit([PutMeta(key, value) for key, value in meta.items()])
    now = Now(harness.node.now.mono_ms + 77, harness.node.now.wall_ms)
    return StartupRows.load(
        store, harness.node.replica.entry_store, harness.bob.author, load_rows(store), now
    )


def inc(harness: MemberHarness, amount: int = 1, name: str = "n") -> Increment:
    return Increment(harness.task, 0, name, amount)


# How start-up treats the pending writes that it finds.


def test_startup_rows_wait_and_are_marked() -> None:
    harness = MemberHarness()
    write_local(harness, inc(harness), inc(harness, name="m"))
    startup_rows = load(harness)
    assert startup_rows.pending.startup_until == 2
    assert startup_rows.pending.due_ms is None
    assert startup_rows.is_waiting
    last = startup_rows.pending.last_hlc()
    assert startup_rows.old_until == last > 0
    assert startup_rows.unsaved == [PutMeta(META_STARTUP_ROWS, encode(last))]


def test_later_start_detects_possibly_copied_rows_again() -> None:
    harness = MemberHarness()
    write_local(harness, inc(harness), inc(harness, name="m"))
    first = load(harness).pending.rows[1].hlc
    startup_rows = load(harness, rows_found=encode(first))
    last = startup_rows.pending.last_hlc()
    assert (startup_rows.pending.startup_until, startup_rows.pending.due_ms) == (2, None)
    assert (startup_rows.old_until, startup_rows.unsaved) == (
        last,
        [PutMeta(META_STARTUP_ROWS, encode(last))],
    )


@pytest.mark.parametrize("key", [META_BLOCKED, META_RECOVER])
def test_rows_written_before_a_repair_are_not_copies(key: str) -> None:
    harness = MemberHarness()
    write_local(harness, inc(harness), inc(harness, name="m"))
    first = load(harness).pending.rows[1].hlc
    startup_rows = load(harness, rows_found=encode(first), **{key: b"1"})
    # All of them wait, but those written since the last start cannot have been coalesced elsewhere.
    assert (startup_rows.pending.startup_until, startup_rows.pending.due_ms) == (2, None)
    assert (startup_rows.old_until, startup_rows.unsaved) == (first, [])


@pytest.mark.parametrize("marker", [b"\xc1", encode("no slot"), encode((1,)), encode(b"x" * 20)])
def test_unreadable_mark_treats_all_rows_as_startup_rows(marker: bytes) -> None:
    harness = MemberHarness()
    write_local(harness, inc(harness), inc(harness, name="m"))
    startup_rows = load(harness, rows_found=marker)
    assert (startup_rows.pending.startup_until, startup_rows.pending.due_ms) == (2, None)
    assert startup_rows.old_until == startup_rows.pending.last_hlc()


def test_rows_do_not_wait_without_other_members() -> None:
    harness = MemberHarness()
    write_local(harness, inc(harness))
    entry_store = harness.node.replica.entry_store
    alone = MemberHarness()
    store, now = harness.node.store, harness.node.now
    root = alone.root.author
    lone_rows = StartupRows.load(store, _founder(alone), root, load_rows(store), now)
    assert (lone_rows.pending.startup_until, lone_rows.unsaved) == (0, [])
    assert lone_rows.pending.due_ms == now.mono_ms
    assert (
        StartupRows.load(store, entry_store, root, load_rows(store), now).pending.startup_until == 1
    )


def _founder(harness: MemberHarness) -> EntryStore:
    return node_of(harness.mesh, harness.root.signer).replica.entry_store


def test_start_without_rows_writes_no_mark() -> None:
    harness = MemberHarness()
    startup_rows = load(harness)
    assert (startup_rows.is_waiting, startup_rows.unsaved, startup_rows.pending.due_ms) == (
        False,
        [],
        None,
    )


def test_stale_mark_is_removed_when_there_are_no_early_entries() -> None:
    marker = encode(5)
    startup_rows = load(MemberHarness(), rows_found=marker)
    assert startup_rows.unsaved == [PutMeta(META_STARTUP_ROWS, b"")]
    startup_rows = load(MemberHarness(), rows_found=marker, rows_early=encode((b"a" * 32,)))
    assert (startup_rows.unsaved, startup_rows.old_until) == ([], 5)


def test_entries_of_startup_rows_are_known_after_a_restart() -> None:
    harness = MemberHarness()
    ids = (b"a" * 32, b"b" * 32)
    startup_rows = load(harness, rows_early=encode(ids))
    assert startup_rows.pending.early == list(ids)
    assert startup_rows.is_waiting
    assert startup_rows.unsaved == []


@pytest.mark.parametrize("marker", [b"\xc1", encode(5), encode((1, "a"))])
def test_unreadable_early_entry_mark_lists_nothing(marker: bytes) -> None:
    startup_rows = load(MemberHarness(), rows_early=marker)
    assert startup_rows.pending.early == []
    assert startup_rows.unsaved == [PutMeta(META_EARLY, b"")]


def test_readable_part_of_a_mark_is_used() -> None:
    startup_rows = load(MemberHarness(), rows_early=encode((1, b"a" * 32)))
    assert startup_rows.pending.early == [b"a" * 32]


def test_unreadable_row_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    harness = MemberHarness()
    monkeypatch.setattr(harness.node.store, "_pending", {1: b"\xc1"}, raising=False)
    with pytest.raises(StorageError, match="a pending local write cannot be read") as caught:
        load_rows(harness.node.store)
    assert "doctor" in caught.value.hint


# Which peer reports release them.


def test_peer_reporting_the_own_data_head_releases_rows() -> None:
    harness = MemberHarness()
    write_local(harness, inc(harness))
    startup_rows = load(harness)
    before = (PutMeta(META_STARTUP_ROWS, encode(startup_rows.pending.last_hlc())),)
    head = harness.node.log()[-1].signed_header
    startup_rows.note_peer_heads((head, None))
    assert startup_rows.is_waiting, "the other lane tells nothing of data"
    startup_rows.note_peer_heads((None, head))
    assert not startup_rows.is_waiting
    assert (startup_rows.pending.startup_until, startup_rows.pending.due_ms) == (0, 0)
    assert startup_rows.unsaved == [*before, *SENT]
    startup_rows.release()
    assert startup_rows.unsaved == [*before, *SENT], "once"


def test_head_is_ignored_while_stopped_or_recovering() -> None:
    harness = MemberHarness()
    write_local(harness, inc(harness))
    harness.node.reload()
    replica, head = harness.node.replica, harness.node.log()[-1].signed_header
    replica.writer.blocked = "because"
    assert replica.check_heads([None, head]) == ""
    assert replica.startup_rows.is_waiting
    replica.writer.blocked, replica.recovery.mode = "", b"all"
    assert replica.check_heads([None, head]) == ""
    assert replica.startup_rows.is_waiting
    replica.recovery.mode = b""
    assert replica.check_heads([None, head]) == ""
    assert not replica.startup_rows.is_waiting


def test_any_peer_releases_rows_when_the_data_log_is_empty() -> None:
    harness = MemberHarness()
    write_local(harness, inc(harness))
    startup_rows = load(harness)
    startup_rows.author = b"?" * 32
    startup_rows.note_peer_heads((None, None))
    assert not startup_rows.is_waiting


def test_released_rows_are_due() -> None:
    startup_rows = load(MemberHarness(), rows_early=encode((b"a" * 32,)))
    startup_rows.release()
    assert startup_rows.pending.due_ms is None
    assert (startup_rows.pending.early, startup_rows.is_waiting) == ([], False)


# Writes that the log already has.


def row(harness: MemberHarness, write: LocalWrite, hlc: int, session: str = "") -> tuple[int, Row]:
    return hlc, Row(session, hlc, write)


def recovering(harness: MemberHarness, *rows: tuple[int, Row], until: int) -> StartupRows:
    """Return the start-up rows of a recovered home; each row's slot is its timestamp."""
    pending = PendingRows()
    pending.load([(slot, row.encode()) for slot, row in rows])
    pending.startup_until = until
    startup_rows = StartupRows(harness.node.replica.entry_store, harness.bob.author, pending, until)
    startup_rows.note_log_recovered()
    return startup_rows


def dropped(records: list[Record]) -> tuple[int, ...]:
    first = records[0]
    return first.slots if isinstance(first, DeletePending) else ()


def stamp(harness: MemberHarness, *writes: Write, session: str = "") -> int:
    """Write and append to the log; return the entry's timestamp."""
    harness.node.write(*writes, session=session)
    return harness.node.log()[-1].header.hlc


def test_startup_rows_sealed_since_are_dropped() -> None:
    harness = MemberHarness()
    at = stamp(harness, inc(harness), Append(harness.task, 0, "log", "x"), field_of(harness, "f"))
    rows = [
        row(harness, inc(harness, 1), at - 5),  # coalesced with a later write in the log
        row(harness, inc(harness, 1), at + 1),  # the log has nothing as late
        row(harness, inc(harness, 1, "other"), at - 6),
        row(harness, Append(harness.task, 0, "log", "x"), at),
        row(harness, Append(harness.task, 0, "log", "x"), at - 7),  # appended twice
        row(harness, Append(harness.task, 0, "log", "y"), at - 8),
        row(harness, SetRegister(harness.task, 0, "f", 9), at - 9),
        row(harness, inc(harness, 1), at - 10, "another session"),
    ]
    startup_rows = recovering(harness, *sorted(rows), until=at + 1)
    assert dropped(startup_rows.recovered()) == (at - 9, at - 5, at)
    assert sorted(startup_rows.pending.rows) == [at - 10, at - 8, at - 7, at - 6, at + 1]


def test_log_is_read_only_as_far_as_a_row_may_be_sealed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The whole log may have a million entries, and links wait for the engine meanwhile."""
    harness = MemberHarness()
    stamps = [stamp(harness, inc(harness)) for _ in range(5)]
    numbers: list[int] = []
    real = EntryStore.read

    def read(self: EntryStore, n: int) -> Entry:
        numbers.append(n)
        return real(self, n)

    monkeypatch.setattr(EntryStore, "read", read)
    startup_rows = recovering(harness, row(harness, inc(harness), stamps[3]), until=stamps[3])
    hlcs = harness.node.replica.table.hlcs
    assert sorted(hlcs[n] for n in numbers) == stamps[3:]
    assert dropped(startup_rows.recovered()) == (stamps[3],)
    numbers.clear()
    pending = PendingRows(early=[b"a" * 32])
    StartupRows(harness.node.replica.entry_store, harness.bob.author, pending).note_log_recovered()
    assert len(numbers) == len(stamps) + 1


def test_newer_rows_are_dropped_only_if_they_are_in_the_log() -> None:
    harness = MemberHarness()
    at = stamp(harness, inc(harness, 3))
    same, smaller = row(harness, inc(harness, 3), at), row(harness, inc(harness, 2), at - 1)
    startup_rows = recovering(harness, smaller, same, until=0)
    assert dropped(startup_rows.recovered()) == (at,)
    assert list(startup_rows.pending.rows) == [at - 1]


def test_nothing_is_recorded_when_nothing_is_dropped() -> None:
    harness = MemberHarness()
    startup_rows = recovering(harness, row(harness, inc(harness), 1 << 62), until=1 << 62)
    startup_rows.unsaved = []
    assert startup_rows.recovered() == list(SENT)
    assert startup_rows.unsaved == []
    assert startup_rows.pending.due_ms == 0


def test_nothing_is_dropped_until_the_log_is_recovered() -> None:
    harness = MemberHarness()
    at = stamp(harness, inc(harness))
    startup_rows = recovering(harness, row(harness, inc(harness), at), until=at)
    startup_rows.recovered()
    startup_rows.pending.load([(at, row(harness, inc(harness), at)[1].encode())])
    assert dropped([*startup_rows.recovered(), PutMeta("", b"")]) == ()


def test_whole_log_is_read_with_its_write_times() -> None:
    """From the first entry on, whatever lies in between."""
    harness = MemberHarness()
    first = harness.root.data(put(harness.task, "f", 1, age=3))
    broken = harness.root.write(KIND_DATA, b"\xc1")
    other = harness.root.write(KIND_ENCRYPTED, b"secret")
    last = harness.root.data(put(harness.task, "f", 2, age=1))
    harness.node.receive([first, broken, other, last])
    key = (b"", harness.task, (0, "f", REGISTER))
    startup_rows = StartupRows(
        harness.node.replica.entry_store, harness.root.author, PendingRows(startup_until=1)
    )
    startup_rows.note_log_recovered()
    assert startup_rows._sealed == SealedWrites(
        {key: last.header.hlc - 1},
        {
            (key, first.header.hlc - 3, encode(1)),
            (key, last.header.hlc - 1, encode(2)),
        },
    )


def test_sealed_writes_are_indexed_by_target_and_by_content() -> None:
    sealed = SealedWrites()
    counter, log = ((b"", b"n" * 16, (0, "a", kind)) for kind in (COUNTER, LOG))
    other = (b"", b"n" * 16, (0, "a", REGISTER))
    for key in (counter, log):
        sealed.add(key, 5, 1)
        sealed.add(key, 3, 2)
    grown, same = (
        partial(sealed.has, may_be_coalesced=True),
        partial(sealed.has, may_be_coalesced=False),
    )
    assert grown(counter, 5, 9) and grown(counter, 1, 9)
    assert not grown(counter, 6, 1) and not grown(other, 1, 1)
    assert same(counter, 3, 2)
    assert not same(counter, 3, 1)
    assert grown(log, 3, 2) and not grown(log, 3, 1) and not grown(log, 4, 2)
    # Compared as bytes: in Python True == 1.
    assert not grown(log, 5, True)
