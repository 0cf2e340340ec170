"""Converting an old key's LOCAL rows to entries, omitting those that its log has sealed."""

from __future__ import annotations

import pytest

from capability.data_body import Data
from capability.entry import KIND_DATA, Entry
from capability.ids import session_id
from crdt.codec import Value, decode, encode
from mesh.core.records import PutMeta
from mesh.core.writes import Increment
from mesh.replica.repair import rekeyed_rows as module
from mesh.replica.repair.recovery import META_BLOCKED, META_RECOVER
from mesh.replica.repair.rekeyed_rows import (
    META_STRANDED_ROWS,
    SealedRowFilter,
    encode_row_marker,
    entries_of,
)
from mesh.replica.repair.startup_rows import META_STARTUP_ROWS
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.pending import META_EARLY, Row
from tests.mesh.replica.raw_writer import inc, put
from tests.mesh.replica.repair.rekeyed import RekeyedNode, operations_of
from tests.mesh.replica.scenario import Scenario

SOME = b"a" * 32


@pytest.fixture
def rekeyed() -> RekeyedNode:
    return RekeyedNode()


def row(rekeyed: RekeyedNode, amount: int, hlc: int, name: str = "n", session: str = "") -> Row:
    return Row(session, hlc, Increment(rekeyed.task, 0, name, amount))


def entries(rekeyed: RekeyedNode, *rows: Row, after: int = 0) -> list[Entry]:
    stored = [(slot, pending.encode()) for slot, pending in enumerate(rows, start=1)]
    return list(entries_of(stored, rekeyed.old.signer, rekeyed.harness.mesh.id, after=after))


def remaining(row_filter: SealedRowFilter, entry: Entry) -> list[int]:
    """Return the indexes of the operations that still have to be reissued."""
    data = row_filter.entry_store.data_of(entry)
    assert isinstance(data, Data)
    return [at for at, _ in row_filter.remaining(entry, data)]


def filter_for(
    rekeyed: RekeyedNode, entry: Entry, *, old_until: int = 0, oldest: int = 0
) -> SealedRowFilter:
    return SealedRowFilter(rekeyed.replica.entry_store, frozenset({entry.id}), old_until, oldest)


# Which pending writes still have to be reissued.


def test_rows_sealed_in_the_old_log_are_omitted(rekeyed: RekeyedNode) -> None:
    first, second = (
        rekeyed.old.data(inc(rekeyed.task, "n", 1)),
        rekeyed.old.data(inc(rekeyed.task, "n", 2)),
    )
    rekeyed.harness.node.receive([first, second])
    first_hlc, second_hlc = first.header.hlc, second.header.hlc
    rows = [
        row(rekeyed, 1, first_hlc),
        row(rekeyed, 2, second_hlc),
        row(rekeyed, 3, second_hlc),
        row(rekeyed, 2, second_hlc, "m"),
    ]
    (entry,) = entries(rekeyed, *rows)
    assert remaining(filter_for(rekeyed, entry), entry) == [2, 3]
    assert remaining(filter_for(rekeyed, entry, oldest=first_hlc), entry) == [2, 3]
    assert remaining(filter_for(rekeyed, entry, oldest=first_hlc + 1), entry) == [0, 2, 3], (
        "none of theirs is older"
    )


def test_writes_that_were_not_rows_are_all_kept(rekeyed: RekeyedNode) -> None:
    sealed = rekeyed.old.data(inc(rekeyed.task, "n", 1))
    rekeyed.harness.node.receive([sealed])
    (entry,) = entries(rekeyed, row(rekeyed, 1, sealed.header.hlc))
    assert remaining(filter_for(rekeyed, entry), entry) == []
    assert remaining(SealedRowFilter(rekeyed.replica.entry_store), entry) == [0]


def test_copied_row_may_have_grown_before_it_was_sealed(rekeyed: RekeyedNode) -> None:
    grown = rekeyed.old.data(inc(rekeyed.task, "n", 3))
    rekeyed.harness.node.receive([grown])
    stamp = grown.header.hlc - 5
    (entry,) = entries(rekeyed, row(rekeyed, 1, stamp))
    assert remaining(filter_for(rekeyed, entry, old_until=stamp), entry) == []
    assert remaining(filter_for(rekeyed, entry, old_until=stamp - 1), entry) == [0]


def test_invalid_entry_seals_nothing(rekeyed: RekeyedNode) -> None:
    void = rekeyed.old.data(inc(rekeyed.task, "n", 1), leaf=b"?" * 32)
    rekeyed.harness.node.receive([void])
    (entry,) = entries(rekeyed, row(rekeyed, 1, void.header.hlc))
    assert remaining(filter_for(rekeyed, entry), entry) == [0]


def test_key_without_a_stored_log_has_sealed_nothing(rekeyed: RekeyedNode) -> None:
    (entry,) = entries(rekeyed, row(rekeyed, 1, 5))
    assert rekeyed.replica.entry_store.ledger.lane(rekeyed.old.author, 1) is None
    assert remaining(filter_for(rekeyed, entry), entry) == [0]


def test_the_old_log_is_read_once(rekeyed: RekeyedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """It may be long, and every set-aside entry is compared with it."""
    rekeyed.harness.node.receive([rekeyed.old.data(inc(rekeyed.task, "n", at)) for at in (1, 2)])
    numbers: list[int] = []
    real = EntryStore.read

    def read(self: EntryStore, n: int) -> Entry:
        numbers.append(n)
        return real(self, n)

    monkeypatch.setattr(EntryStore, "read", read)
    (entry,) = entries(rekeyed, row(rekeyed, 1, 5))
    row_filter = filter_for(rekeyed, entry)
    assert remaining(row_filter, entry) == remaining(row_filter, entry) == [0]
    assert len(numbers) == 2


# Rows as entries.


def stamps(entry: Entry) -> list[int]:
    return [entry.header.hlc - op.age for op in operations_of(entry)]


def test_rows_follow_set_aside_entries_grouped_by_session(rekeyed: RekeyedNode) -> None:
    rows = [row(rekeyed, 1, 5, session="b"), row(rekeyed, 1, 7), row(rekeyed, 1, 6, session="b")]
    converted = entries(rekeyed, *rows, row(rekeyed, 1, 8, session="c"), after=4)
    assert [entry.header.seq for entry in converted] == [5, 6, 7]
    assert [stamps(entry) for entry in converted] == [[7], [5, 6], [8]]
    sessions = [data.session for e in converted if (data := rekeyed.replica.entry_store.data_of(e))]
    assert sessions == [b"", session_id("b"), session_id("c")]


def test_an_entry_has_no_more_rows_than_a_group(
    rekeyed: RekeyedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = [row(rekeyed, 1, at) for at in range(1, 6)]
    monkeypatch.setattr(module, "GROUP_OPS_MAX", 2)
    assert [stamps(entry) for entry in entries(rekeyed, *rows)] == [[1, 2], [3, 4], [5]]


def test_an_entry_has_no_more_bytes_of_rows_than_a_group(
    rekeyed: RekeyedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = [row(rekeyed, 1, at) for at in range(1, 8)]
    monkeypatch.setattr(module, "GROUP_BYTES_MAX", 3 * len(rows[0].encode()))
    assert [stamps(entry) for entry in entries(rekeyed, *rows)] == [[1, 2, 3], [4, 5, 6], [7]]


# The marker that records which entries came from pending writes.


def decoded_marker(meta: dict[str, bytes], rows: list[Entry], *more: Entry) -> Value:
    marker = encode_row_marker(meta, rows, [*more, *rows])
    return decode(marker, size_max=len(marker))


def test_the_mark_names_the_rows_and_their_times(rekeyed: RekeyedNode) -> None:
    other = rekeyed.old.data(inc(rekeyed.task, "n", 1))
    (entry,) = entries(rekeyed, row(rekeyed, 1, 5), row(rekeyed, 1, 9))
    assert decoded_marker({}, [entry], other) == (9, 5, (entry.id,))
    assert encode_row_marker({}, [], [other]) == b""


def test_mark_lists_rows_that_were_sealed_early(rekeyed: RekeyedNode) -> None:
    early, other = rekeyed.old.data(put(rekeyed.task, "f", 1, age=3)), rekeyed.old.data()
    meta = {META_EARLY: encode((early.id, SOME))}
    assert decoded_marker(meta, [], early, other) == (0, early.header.hlc - 3, (early.id,))


def test_row_without_its_own_time_is_compared_with_the_whole_log(rekeyed: RekeyedNode) -> None:
    early = rekeyed.old.write(KIND_DATA, b"\xc1")
    assert decoded_marker({META_EARLY: encode((early.id,))}, [], early) == (0, 0, (early.id,))


def test_mark_of_an_earlier_rekey_is_carried_over(rekeyed: RekeyedNode) -> None:
    before = rekeyed.old.data(inc(rekeyed.task, "n", 1))
    (entry,) = entries(rekeyed, row(rekeyed, 1, 5))
    ids = (before.id, entry.id)
    assert decoded_marker({META_STRANDED_ROWS: encode((3, 1, ids[:1]))}, [entry], before) == (
        5,
        5,
        ids,
    )
    assert decoded_marker({META_STRANDED_ROWS: encode((8, 1, ids[:1]))}, [entry], before) == (
        8,
        5,
        ids,
    )


@pytest.mark.parametrize(
    ("keys", "until"),
    [
        ((META_STARTUP_ROWS,), 9),
        ((META_BLOCKED,), 9),
        ((META_STARTUP_ROWS, META_BLOCKED), 6),
        ((META_STARTUP_ROWS, META_RECOVER), 6),
    ],
)
def test_row_written_before_a_repair_cannot_have_grown_elsewhere(
    rekeyed: RekeyedNode, keys: tuple[str, ...], until: int
) -> None:
    (entry,) = entries(rekeyed, row(rekeyed, 1, 5), row(rekeyed, 1, 9))
    assert decoded_marker(dict.fromkeys(keys, encode(6)), [entry]) == (until, 5, (entry.id,))


def test_mark_round_trips(rekeyed: RekeyedNode) -> None:
    entry_store = rekeyed.replica.entry_store
    assert SealedRowFilter.load(entry_store, encode((7, 5, (SOME, 1)))) == SealedRowFilter(
        entry_store, frozenset({SOME}), 7, 5
    )


@pytest.mark.parametrize("marker", [None, b"", b"\xc1", encode(5), encode((7, "a", (SOME,)))])
def test_unreadable_mark_lists_nothing(rekeyed: RekeyedNode, marker: bytes | None) -> None:
    entry_store = rekeyed.replica.entry_store
    assert SealedRowFilter.load(entry_store, marker) == SealedRowFilter(
        entry_store, frozenset(), 0, 0
    )


def test_a_restart_knows_which_entries_were_rows() -> None:
    node = Scenario().node
    node.store.commit([PutMeta(META_STRANDED_ROWS, encode((7, 3, (b"row",))))])
    node.reload()
    row_filter = node.replica.reissue.row_filter
    assert (row_filter.ids, row_filter.old_until, row_filter.oldest) == ({b"row"}, 7, 3)
