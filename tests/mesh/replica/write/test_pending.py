"""LOCAL writes stay unshared until sealed, and keep their original timestamps."""

from __future__ import annotations

import pytest

from capability.verdict import Verdict
from crdt.codec import INT_MAX, encode
from mesh.core.effects import Log, Persist, Reply
from mesh.core.errors import StorageError
from mesh.core.inputs import LOCAL
from mesh.core.limits import FLUSH_INTERVAL_MS, GROUP_BYTES_MAX
from mesh.core.records import DeletePending, PutMeta, PutPending, PutProof
from mesh.core.writes import AddToSet, Append, Create, Increment, SetRegister
from mesh.replica.write.pending import META_EARLY, PendingRows, Row, decode_row
from mesh.replica.write.writer import Submitted
from tests.mesh.replica.checks import observer
from tests.mesh.replica.member import MemberHarness, entries_of, field_of
from tests.mesh.replica.raw_writer import put, raw_writer
from tests.mesh.replica.world import node_of

NODE = b"n" * 16


def stamp_of(harness: MemberHarness, name: str) -> int:
    cell = harness.node.replica.store.cell(harness.task, (0, name, 3))
    return cell.hlc  # type: ignore[union-attr]


def test_a_row_is_durable_before_its_reply_and_not_in_the_state_hash() -> None:
    harness = MemberHarness()
    before = harness.node.replica.state_hash()
    effects = harness.submit(field_of(harness, "a"), level=LOCAL)
    assert [type(e) for e in effects] == [Persist, Reply]
    harness.node.run(effects)
    assert harness.node.replica.state_hash() == before
    assert [row.write for row in harness.node.replica.pending.of_node(harness.task)] == [
        field_of(harness, "a")
    ]
    assert harness.node.replica.pending.due_ms == harness.node.now.mono_ms + FLUSH_INTERVAL_MS
    harness.node.reload()
    assert harness.node.replica.counts()["pending"] == 1
    assert harness.node.replica.state_hash() == before


def test_rows_of_a_session_coalesce() -> None:
    harness = MemberHarness()
    for at in range(3):
        harness.node.write(
            field_of(harness, "a", at),
            Increment(harness.task, 0, "n", 5),
            Append(harness.task, 0, "log", at),
            level=LOCAL,
            session="agent" if at == 2 else "",
        )
    rows = [(row.session, row.write) for row in harness.node.replica.pending.of_node(harness.task)]
    assert rows == [
        ("", field_of(harness, "a", 1)),
        ("", Increment(harness.task, 0, "n", 10)),
        ("", Append(harness.task, 0, "log", 0)),
        ("", Append(harness.task, 0, "log", 1)),
        ("agent", field_of(harness, "a", 2)),
        ("agent", Increment(harness.task, 0, "n", 5)),
        ("agent", Append(harness.task, 0, "log", 2)),
    ]
    before = list(harness.node.replica.pending.rows.values())
    harness.node.reload()
    assert list(harness.node.replica.pending.rows.values()) == before
    # Only a peer can tell whether they entered the log before the restart.
    harness.node.run(harness.node.replica.seal_pending(harness.node.now))
    assert list(harness.node.replica.pending.rows.values()) == before
    replica = harness.node.replica
    assert replica.check_heads((None, None)) == ""
    assert replica.pending.startup_until, "who knows nothing of this log can tell nothing"
    assert replica.check_heads(replica.port.heads_of(replica.author)) == ""
    harness.node.run(harness.node.replica.seal_pending(harness.node.now))
    cell = harness.node.replica.store.cell(harness.task, (0, "n", 7))
    assert cell.total == 15  # type: ignore[union-attr]
    harness.agrees()


def test_increments_that_would_leave_the_range_do_not_coalesce() -> None:
    harness = MemberHarness()
    big = (1 << 63) - 1
    for _ in range(2):
        harness.node.write(Increment(harness.task, 0, "n", big), level=LOCAL)
    harness.node.reload()
    harness.node.run(harness.node.replica.seal_pending(harness.node.now))
    harness.agrees()


def test_rows_coalesce_up_to_the_end_of_the_range_and_with_the_first_that_has_room() -> None:
    rows = PendingRows()
    for amount in (INT_MAX - 1, 1, 1, 1):
        rows.add(Row("", 1, Increment(NODE, 0, "n", amount)))
    amounts = [row.write.amount for row in rows.of_node(NODE) if isinstance(row.write, Increment)]
    assert amounts == [INT_MAX, 2]


def test_startup_rows_do_not_coalesce() -> None:
    rows = PendingRows(startup_until=1)
    rows.load([(1, Row("", 1, Increment(NODE, 0, "n", 5)).encode())])
    slots = [rows.add(Row("", at, Increment(NODE, 0, "n", 1)))[0] for at in (2, 3)]
    assert slots == [2, 2]
    assert [row.hlc for row in rows.of_node(NODE)] == [1, 3]


def test_startup_rows_drain_first_and_each_part_by_session() -> None:
    def loaded(startup_until: int) -> PendingRows:
        rows = PendingRows(startup_until=startup_until)
        for slot, session in enumerate("baba", start=1):
            rows.load([(slot, Row(session, slot, Append(NODE, 0, "log", slot)).encode())])
        return rows

    assert [slot for slot, _ in loaded(2).drain(with_startup_rows=True)] == [2, 1, 4, 3]
    assert [slot for slot, _ in loaded(0).drain(with_startup_rows=True)] == [2, 4, 1, 3]
    # Writes to one field enter the log in timestamp order.
    assert loaded(2).drain(with_startup_rows=False) == []


def test_entries_of_startup_rows_are_recorded_with_them() -> None:
    rows = PendingRows(startup_until=2)
    first, second = b"a" * 32, b"b" * 32
    assert rows.sealed(first, [1, 2]) == [
        DeletePending((1, 2)),
        PutMeta(META_EARLY, encode((first,))),
    ]
    assert rows.sealed(second, [2])[1:] == [PutMeta(META_EARLY, encode((first, second)))]
    assert rows.sealed(b"c" * 32, [3]) == [DeletePending((3,))]
    assert rows.early == [first, second]


def test_an_eventual_write_to_the_worknode_seals_its_rows_first_in_one_commit() -> None:
    harness = MemberHarness()
    harness.node.write(field_of(harness, "a"), level=LOCAL)
    (row,) = harness.node.replica.pending.of_node(harness.task)
    harness.node.tick(5_000)
    effects = harness.submit(field_of(harness, "b")) + harness.node.replica.seal()
    (entry,) = entries_of(effects)
    persist = effects[0]
    assert isinstance(persist, Persist)
    assert [r for r in persist.records if isinstance(r, DeletePending)] == [DeletePending((1,))]
    harness.node.run(effects)
    assert harness.node.replica.counts()["pending"] == 0 and not harness.node.store.pending()
    # The row keeps the time at which it was made.
    assert stamp_of(harness, "a") == row.hlc < stamp_of(harness, "b") == entry.header.hlc
    harness.agrees()


def test_a_write_elsewhere_leaves_the_rows() -> None:
    harness = MemberHarness()
    harness.node.write(field_of(harness, "a"), level=LOCAL)
    harness.node.write(SetRegister(harness.top, 0, "b", 1))
    assert harness.node.replica.counts()["pending"] == 1
    harness.node.write(Create(harness.task, "task", shared_key=b"below"))
    assert harness.node.replica.counts()["pending"] == 0


def test_local_submit_with_other_writes_also_seals_rows() -> None:
    harness = MemberHarness()
    harness.node.write(field_of(harness, "a"), level=LOCAL)
    reply = harness.node.write(AddToSet(harness.task, 0, "s", 1), level=LOCAL)
    assert isinstance(reply, Submitted) and reply.entry
    assert harness.node.replica.counts()["pending"] == 0


def test_a_row_written_after_the_group_was_opened_goes_into_a_later_entry() -> None:
    # An operation is never younger than its entry: its age is unsigned.
    harness = MemberHarness()
    effects = harness.submit(field_of(harness, "a", "first"))
    effects += harness.submit(field_of(harness, "a", "second"), level=LOCAL)
    effects += harness.submit(field_of(harness, "b"))
    effects += harness.node.replica.seal()
    harness.node.run(effects)
    assert harness.value("a") == "second"
    assert len(entries_of(effects)) == 2
    harness.agrees()


def test_older_row_loses_to_a_newer_write() -> None:
    harness = MemberHarness()
    harness.node.write(field_of(harness, "a", "row"), level=LOCAL)
    harness.node.tick(2_000)
    later = harness.root.data(put(harness.task, "a", "later"), hlc=harness.node.now.wall_ms << 16)
    harness.node.receive([later])
    harness.node.tick(2_000)
    harness.node.run(harness.node.replica.seal_pending(harness.node.now))
    assert harness.value("a") == "later"
    harness.agrees()


def test_rows_are_sealed_at_their_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesh.replica.write.writer.PENDING_ROWS_MAX", 3)
    harness = MemberHarness()
    for at in range(3):
        harness.node.write(Append(harness.task, 0, "log", at), level=LOCAL)
    assert (
        harness.node.replica.counts()["pending"] == 0
        and harness.node.replica.pending.due_ms is None
    )
    harness.agrees()


def startup_row(harness: MemberHarness) -> None:
    """Leave a LOCAL write pending across a restart; only a peer can tell if it was logged."""
    harness.node.write(Increment(harness.task, 0, "n", 1), level=LOCAL)
    harness.node.reload()
    assert harness.node.replica.pending.startup_until


@pytest.mark.parametrize("by", ["bound", "write"])
def test_startup_rows_get_their_own_entry_when_they_cannot_wait(
    by: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = MemberHarness()
    startup_row(harness)
    harness.node.write(field_of(harness, "a"), level=LOCAL)
    if by == "bound":
        monkeypatch.setattr("mesh.replica.write.writer.PENDING_ROWS_MAX", 3)
        # A batch is open, and older than the write that reaches the limit.
        effects = harness.submit(SetRegister(harness.top, 0, "b", 1))
        effects += harness.submit(field_of(harness, "c"), level=LOCAL) + harness.node.replica.seal()
    else:
        effects = harness.submit(field_of(harness, "b")) + harness.node.replica.seal()
    entries = entries_of(effects)
    assert len(entries) == (3 if by == "bound" else 2)
    harness.node.run(effects)
    assert harness.node.replica.counts()["pending"] == 0
    (early,) = harness.node.replica.pending.early
    assert early in {entry.id for entry in entries}
    assert harness.node.store.meta(META_EARLY) == encode((early,))
    harness.agrees()


def test_many_small_rows_make_entries_of_bounded_size(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    harness = MemberHarness()
    for at in range(12):
        harness.node.write(Append(harness.task, 0, "log", "x" * 20_000 + str(at)), level=LOCAL)
    before = len(harness.node.log())
    harness.node.run(harness.node.replica.seal_pending(harness.node.now))
    appended = harness.node.log()[before:]
    assert len(appended) == 4
    assert max(len(entry.body) for entry in appended) < GROUP_BYTES_MAX
    # As many operations as an entry takes are one entry.
    monkeypatch.setattr("mesh.replica.write.group.GROUP_OPS_MAX", 3)
    for at in range(3):
        harness.node.write(Append(harness.task, 0, "log", at), level=LOCAL)
    before = len(harness.node.log())
    harness.node.run(harness.node.replica.seal_pending(harness.node.now))
    assert len(harness.node.log()) == before + 1


def test_sealing_a_large_backlog_makes_entries_of_bounded_size() -> None:
    harness = MemberHarness()
    for at in range(12):
        harness.node.write(Append(harness.task, 0, "log", "x" * 60_000 + str(at)), level=LOCAL)
    harness.node.run(harness.node.replica.seal_pending(harness.node.now))
    assert harness.node.replica.counts()["pending"] == 0
    assert max(len(entry.body) for entry in harness.node.log()) < 140_000
    harness.agrees()


def test_unsealable_rows_are_kept() -> None:
    harness = MemberHarness()
    for name in ("a", "b"):
        harness.node.write(field_of(harness, name), level=LOCAL)
    # The root's authority log forks before the grant, so this node loses all permissions.
    first = harness.mesh.genesis
    twin = harness.root.twin()
    twin.tips[0] = (1, first.id, first.header.hlc)
    harness.node.receive([twin.grant(b"\1" * 32)])
    assert not harness.node.replica.entry_store.ledger.grants_to(harness.bob.author)
    effects = harness.node.replica.seal_pending(harness.node.now)
    logged = [(e.level, e.event, dict(e.fields)) for e in effects if isinstance(e, Log)]
    reason = "permission denied: this node has no valid grant"
    assert logged == [
        ("warning", "write.will_not_count", {"field": name, "reason": reason}) for name in "ab"
    ]
    harness.node.run(effects)
    assert harness.node.replica.counts()["pending"] == 2
    harness.node.reload()
    assert harness.node.replica.counts()["pending"] == 2


def test_kept_rows_are_sealed_when_permission_returns() -> None:
    harness = MemberHarness()
    ann, cec = raw_writer(harness.mesh, "ann"), raw_writer(harness.mesh, "cec")
    node = node_of(harness.mesh, cec.signer, harness.node.log()[1:])
    node.receive([harness.root.grant(ann)])
    twin = ann.twin()
    node.receive([granted := ann.grant(cec)])
    node.write(field_of(harness, "a"), level=LOCAL)
    node.receive([twin.grant(b"\1" * 32)])
    node.run(node.replica.seal_pending(node.now))
    assert (node.replica.counts()["pending"], node.replica.pending.due_ms) == (1, None)
    node.receive([harness.root.pin(granted)])
    assert node.replica.pending.due_ms == node.now.mono_ms
    node.run(node.replica.seal_pending(node.now) + node.replica.seal())
    assert node.replica.counts()["pending"] == 0


@pytest.mark.parametrize("left_ms", [2 * FLUSH_INTERVAL_MS, 2 * FLUSH_INTERVAL_MS + 1])
def test_a_local_write_is_sealed_before_its_grant_ends(left_ms: int) -> None:
    harness = MemberHarness()
    cec = raw_writer(harness.mesh, "cec")
    node = node_of(harness.mesh, cec.signer, harness.node.log()[1:])
    node.receive([harness.root.grant(cec, exp_ms=node.now.wall_ms + left_ms)])
    node.write(field_of(harness, "a"), level=LOCAL)
    assert node.replica.counts()["pending"] == (left_ms > 2 * FLUSH_INTERVAL_MS)
    node.tick(left_ms)
    node.run(node.replica.seal_pending(node.now) + node.replica.seal())
    last = node.log()[-1]
    verdict, _ = node.replica.entry_store.ledger.validate(last.header, last.id)
    assert (verdict is Verdict.COUNTS) == (left_ms == 2 * FLUSH_INTERVAL_MS)


def test_a_restart_never_repeats_a_stamp_though_the_wall_clock_stepped_back() -> None:
    harness = MemberHarness()
    harness.node.write(field_of(harness, "a"))
    harness.node.write(field_of(harness, "b"), level=LOCAL)
    row = max(row.hlc for row in harness.node.replica.pending.rows.values())
    harness.node.tick(-3_600_000)
    harness.node.reload()
    assert harness.node.replica.counts()["parked"] == 0
    reply = harness.node.write(SetRegister(harness.top, 0, "c", 1))
    assert isinstance(reply, Submitted) and reply.hlc > row
    stamps = [e.header.hlc for e in harness.node.log() if e.header.author == harness.bob.author]
    assert stamps == sorted(set(stamps))
    other = observer(harness.mesh)
    other.receive(harness.node.log())
    assert other.replica.state_hash() == harness.node.replica.state_hash()


def test_rows_round_trip() -> None:
    harness = MemberHarness()
    for write in (
        field_of(harness, "a", "x"),
        Increment(harness.task, 1, "n", -3),
        Append(harness.task, 2, "log", (0, 1)),
    ):
        (persist, _) = harness.submit(write, level=LOCAL, session="agent")[-2:]
        assert isinstance(persist, Persist)
        (record,) = persist.records
        assert isinstance(record, PutPending)
        assert decode_row(record.data).write == write


@pytest.mark.parametrize(
    "data",
    [
        b"no row",
        encode((1, 1, 3, b"n" * 16, 0, "a", 1)),
        encode(("", -1, 3, b"n" * 16, 0, "a", 1)),
        encode(("", 1, 99, b"n" * 16, 0, "a", 1)),
        encode(("", 1, 3, b"n" * 15, 0, "a", 1)),
        encode(("", 1, 3, b"n" * 16, 7, "a", 1)),
        encode(("", 1, 7, b"n" * 16, 0, "a", "no amount")),
    ],
)
def test_damaged_row_is_reported_at_startup(data: bytes) -> None:
    harness = MemberHarness()
    harness.node.store.commit([PutPending(1, data)])
    with pytest.raises(StorageError, match="a pending local write cannot be read") as caught:
        harness.node.reload()
    assert "mesh doctor" in caught.value.hint


@pytest.mark.parametrize("data", [b"no proof", encode((b"", b"")), encode(((b"", b""),) * 2)])
def test_damaged_fork_proof_is_reported_at_startup(data: bytes) -> None:
    harness = MemberHarness()
    harness.node.store.commit([PutProof(harness.bob.author, 1, data)])
    with pytest.raises(StorageError, match="conflicting log entries cannot be read") as caught:
        harness.node.reload()
    assert "mesh doctor" in caught.value.hint


def test_recorded_early_entries_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each offline start finds pending writes again, so such entries can outnumber the rows."""
    monkeypatch.setattr("mesh.replica.write.pending.EARLY_ENTRIES_MAX", 2)
    rows = PendingRows()
    ids = [bytes([number]) * 32 for number in range(4)]
    for slot, entry_id in enumerate(ids, start=1):
        rows.startup_until = slot
        records = rows.sealed(entry_id, [slot])
        assert records[0] == DeletePending((slot,))
        assert len(records) == (2 if slot <= 2 else 1)
    assert rows.early == ids[:2]
