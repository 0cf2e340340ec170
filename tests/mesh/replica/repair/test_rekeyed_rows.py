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
from mesh.replica.repair.startup_rows import META_FOUND
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.pending import META_EARLY, Row
from tests.mesh.replica.hand import inc, put
from tests.mesh.replica.repair.test_reissue import Heir, said
from tests.mesh.replica.stage import Stage

SOME = b"a" * 32


@pytest.fixture
def heir() -> Heir:
    return Heir()


def row(heir: Heir, amount: int, hlc: int, name: str = "n", session: str = "") -> Row:
    return Row(session, hlc, Increment(heir.task, 0, name, amount))


def entries(heir: Heir, *rows: Row, after: int = 0) -> list[Entry]:
    stored = [(slot, one.encode()) for slot, one in enumerate(rows, start=1)]
    return list(entries_of(stored, heir.old.signer, heir.desk.mesh.id, after=after))


def left(handed: SealedRowFilter, entry: Entry) -> list[int]:
    """The places of what is still to be said."""
    data = handed.held.data_of(entry)
    assert isinstance(data, Data)
    return [at for at, _ in handed.left(entry, data)]


def of(heir: Heir, entry: Entry, *, old_until: int = 0, oldest: int = 0) -> SealedRowFilter:
    return SealedRowFilter(heir.replica.held, frozenset({entry.id}), old_until, oldest)


# What of the rows is left to be said.


def test_rows_sealed_in_the_old_log_are_omitted(heir: Heir) -> None:
    first, second = heir.old.data(inc(heir.task, "n", 1)), heir.old.data(inc(heir.task, "n", 2))
    heir.desk.node.receive([first, second])
    one, two = first.header.hlc, second.header.hlc
    rows = [row(heir, 1, one), row(heir, 2, two), row(heir, 3, two), row(heir, 2, two, "m")]
    (entry,) = entries(heir, *rows)
    assert left(of(heir, entry), entry) == [2, 3]
    assert left(of(heir, entry, oldest=one), entry) == [2, 3]
    assert left(of(heir, entry, oldest=one + 1), entry) == [0, 2, 3], "none of theirs is older"


def test_writes_that_were_not_rows_are_all_kept(heir: Heir) -> None:
    sealed = heir.old.data(inc(heir.task, "n", 1))
    heir.desk.node.receive([sealed])
    (entry,) = entries(heir, row(heir, 1, sealed.header.hlc))
    assert left(of(heir, entry), entry) == []
    assert left(SealedRowFilter(heir.replica.held), entry) == [0]


def test_copied_row_may_have_grown_before_it_was_sealed(heir: Heir) -> None:
    grown = heir.old.data(inc(heir.task, "n", 3))
    heir.desk.node.receive([grown])
    stamp = grown.header.hlc - 5
    (entry,) = entries(heir, row(heir, 1, stamp))
    assert left(of(heir, entry, old_until=stamp), entry) == []
    assert left(of(heir, entry, old_until=stamp - 1), entry) == [0]


def test_invalid_entry_seals_nothing(heir: Heir) -> None:
    void = heir.old.data(inc(heir.task, "n", 1), leaf=b"?" * 32)
    heir.desk.node.receive([void])
    (entry,) = entries(heir, row(heir, 1, void.header.hlc))
    assert left(of(heir, entry), entry) == [0]


def test_key_without_a_stored_log_has_sealed_nothing(heir: Heir) -> None:
    (entry,) = entries(heir, row(heir, 1, 5))
    assert heir.replica.held.ledger.lane(heir.old.author, 1) is None
    assert left(of(heir, entry), entry) == [0]


def test_the_old_log_is_read_once(heir: Heir, monkeypatch: pytest.MonkeyPatch) -> None:
    """It may be long, and each entry that was set aside is compared with it."""
    heir.desk.node.receive([heir.old.data(inc(heir.task, "n", at)) for at in (1, 2)])
    numbers: list[int] = []
    real = EntryStore.read

    def read(self: EntryStore, n: int) -> Entry:
        numbers.append(n)
        return real(self, n)

    monkeypatch.setattr(EntryStore, "read", read)
    (entry,) = entries(heir, row(heir, 1, 5))
    handed = of(heir, entry)
    assert left(handed, entry) == left(handed, entry) == [0]
    assert len(numbers) == 2


# Rows as entries.


def stamps(entry: Entry) -> list[int]:
    return [entry.header.hlc - op.age for op in said(entry)]


def test_rows_follow_set_aside_entries_grouped_by_session(heir: Heir) -> None:
    rows = [row(heir, 1, 5, session="b"), row(heir, 1, 7), row(heir, 1, 6, session="b")]
    found = entries(heir, *rows, row(heir, 1, 8, session="c"), after=4)
    assert [entry.header.seq for entry in found] == [5, 6, 7]
    assert [stamps(entry) for entry in found] == [[7], [5, 6], [8]]
    sessions = [data.session for e in found if (data := heir.replica.held.data_of(e))]
    assert sessions == [b"", session_id("b"), session_id("c")]


def test_an_entry_has_no_more_rows_than_a_group(
    heir: Heir, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = [row(heir, 1, at) for at in range(1, 6)]
    monkeypatch.setattr(module, "GROUP_OPS_MAX", 2)
    assert [stamps(entry) for entry in entries(heir, *rows)] == [[1, 2], [3, 4], [5]]


def test_an_entry_has_no_more_bytes_of_rows_than_a_group(
    heir: Heir, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = [row(heir, 1, at) for at in range(1, 8)]
    monkeypatch.setattr(module, "GROUP_BYTES_MAX", 3 * len(rows[0].encode()))
    assert [stamps(entry) for entry in entries(heir, *rows)] == [[1, 2, 3], [4, 5, 6], [7]]


# The mark that tells which they are.


def marked(meta: dict[str, bytes], rows: list[Entry], *more: Entry) -> Value:
    mark = encode_row_marker(meta, rows, [*more, *rows])
    return decode(mark, size_max=len(mark))


def test_the_mark_names_the_rows_and_their_times(heir: Heir) -> None:
    other = heir.old.data(inc(heir.task, "n", 1))
    (entry,) = entries(heir, row(heir, 1, 5), row(heir, 1, 9))
    assert marked({}, [entry], other) == (9, 5, (entry.id,))
    assert encode_row_marker({}, [], [other]) == b""


def test_mark_lists_rows_that_were_sealed_early(heir: Heir) -> None:
    early, other = heir.old.data(put(heir.task, "f", 1, age=3)), heir.old.data()
    meta = {META_EARLY: encode((early.id, SOME))}
    assert marked(meta, [], early, other) == (0, early.header.hlc - 3, (early.id,))


def test_row_without_its_own_time_is_compared_with_the_whole_log(heir: Heir) -> None:
    early = heir.old.write(KIND_DATA, b"\xc1")
    assert marked({META_EARLY: encode((early.id,))}, [], early) == (0, 0, (early.id,))


def test_mark_of_an_earlier_rekey_is_carried_over(heir: Heir) -> None:
    before = heir.old.data(inc(heir.task, "n", 1))
    (entry,) = entries(heir, row(heir, 1, 5))
    ids = (before.id, entry.id)
    assert marked({META_STRANDED_ROWS: encode((3, 1, ids[:1]))}, [entry], before) == (5, 5, ids)
    assert marked({META_STRANDED_ROWS: encode((8, 1, ids[:1]))}, [entry], before) == (8, 5, ids)


@pytest.mark.parametrize(
    ("keys", "until"),
    [
        ((META_FOUND,), 9),
        ((META_BLOCKED,), 9),
        ((META_FOUND, META_BLOCKED), 6),
        ((META_FOUND, META_RECOVER), 6),
    ],
)
def test_row_written_before_a_repair_cannot_have_grown_elsewhere(
    heir: Heir, keys: tuple[str, ...], until: int
) -> None:
    (entry,) = entries(heir, row(heir, 1, 5), row(heir, 1, 9))
    assert marked(dict.fromkeys(keys, encode(6)), [entry]) == (until, 5, (entry.id,))


def test_mark_round_trips(heir: Heir) -> None:
    held = heir.replica.held
    assert SealedRowFilter.load(held, encode((7, 5, (SOME, 1)))) == SealedRowFilter(
        held, frozenset({SOME}), 7, 5
    )


@pytest.mark.parametrize("mark", [None, b"", b"\xc1", encode(5), encode((7, "a", (SOME,)))])
def test_unreadable_mark_lists_nothing(heir: Heir, mark: bytes | None) -> None:
    held = heir.replica.held
    assert SealedRowFilter.load(held, mark) == SealedRowFilter(held, frozenset(), 0, 0)


def test_a_restart_knows_which_entries_were_rows() -> None:
    node = Stage().node
    node.store.commit([PutMeta(META_STRANDED_ROWS, encode((7, 3, (b"row",))))])
    node.reload()
    handed = node.replica.reissue.row_filter
    assert (handed.ids, handed.old_until, handed.oldest) == ({b"row"}, 7, 3)
