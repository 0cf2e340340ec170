"""Reissue progress is reconstructed from the node's own log alone."""

from __future__ import annotations

import pytest

from capability import ops
from capability.entry import KIND_DATA, Entry
from capability.ops import Op
from crdt.codec import encode
from mesh.core.records import PutMeta
from mesh.core.writes import Increment
from mesh.replica.repair.recovery import WAIT_FOR_ONE, encode_set_aside
from mesh.replica.repair.reissue import (
    IN_DOUBT,
    META_REISSUE,
    META_REISSUED,
    META_STRANDED,
    Reissue,
    already_reissued,
)
from mesh.replica.repair.rekeyed_rows import SealedRowFilter
from tests.mesh.replica.raw_writer import add, create, inc, put, rem
from tests.mesh.replica.repair.rekeyed import RekeyedNode, operations_of

STARTED = encode((1, 0, ()))


@pytest.fixture
def rekeyed() -> RekeyedNode:
    return RekeyedNode()


def matches_of(rekeyed: RekeyedNode, *entries: Entry) -> list[tuple[int, int]]:
    return already_reissued(
        SealedRowFilter(rekeyed.replica.entry_store), rekeyed.harness.bob.author, entries
    )


def test_each_entry_matches_once_and_no_other_write_matches_it(rekeyed: RekeyedNode) -> None:
    task, bob = rekeyed.task, rekeyed.harness.bob.author
    entries = [
        rekeyed.old.data(inc(task, "n", 1)),
        rekeyed.old.data(inc(task, "n", 1)),
        rekeyed.old.write(KIND_DATA, b"\xc1"),
        rekeyed.old.data(
            create(rekeyed.harness.top, own=(rekeyed.old.author, 1)), put(task, "f", 1, age=3)
        ),
        rekeyed.old.data(add(task, "s", "x")),
        rekeyed.old.data(rem(task, "s", [(-1, 0)])),
        rekeyed.old.data(inc(task, "n", 2), hlc=(rekeyed.harness.node.now.wall_ms + 9_999) << 16),
    ]
    entry_store = rekeyed.replica.entry_store
    assert already_reissued(SealedRowFilter(entry_store), bob, entries) == []
    first = rekeyed.replica.port.own_heads(bob)[1] + 1
    rekeyed.reissued(*entries)
    expected = [(0, first), (1, first + 1), *((at, first + at - 1) for at in range(3, 7))]
    assert already_reissued(SealedRowFilter(entry_store), bob, entries) == expected
    rekeyed.harness.node.write(Increment(task, 0, "m", 1))
    rekeyed.harness.node.write(Increment(task, 0, "n", 1))
    assert (
        already_reissued(
            SealedRowFilter(entry_store), bob, [*entries, rekeyed.old.data(inc(task, "n", 1))]
        )
        == expected
    )


def test_interleaved_writes_hide_no_match(rekeyed: RekeyedNode) -> None:
    entries = [rekeyed.old.data(inc(rekeyed.task, "n", at)) for at in (1, 2)]
    first = rekeyed.replica.port.own_heads(rekeyed.harness.bob.author)[1] + 1
    rekeyed.reissued(entries[0])
    rekeyed.harness.node.write(Increment(rekeyed.task, 0, "m", 1))
    rekeyed.reissued(entries[1])
    assert matches_of(rekeyed, *entries) == [(0, first), (1, first + 2)]


def test_already_valid_entry_needs_no_reissued_copy(rekeyed: RekeyedNode) -> None:
    replicated = rekeyed.old.data(inc(rekeyed.task, "n", 1))
    void = rekeyed.old.data(inc(rekeyed.task, "n", 2), leaf=b"?" * 32)
    rekeyed.reissued(replicated, void)
    assert [at for at, _ in matches_of(rekeyed, replicated, void)] == [0, 1]
    rekeyed.harness.node.receive([replicated, void])
    assert [at for at, _ in matches_of(rekeyed, replicated, void)] == [1]


def test_dots_differ_between_logs(rekeyed: RekeyedNode) -> None:
    cited = Op(ops.OP_REGISTER, 0, rekeyed.task, ((-1, 0),), ops.Register(0, "f", 1))
    entries = [rekeyed.old.data(add(rekeyed.task, "s", "a")), rekeyed.old.data(cited)]
    rekeyed.reissued(*entries)
    assert [at for at, _ in matches_of(rekeyed, *entries)] == [0, 1]


def test_write_of_another_session_does_not_match(rekeyed: RekeyedNode) -> None:
    written = create(rekeyed.harness.top, shared=b"one")
    rekeyed.reissued(rekeyed.old.data(written))
    assert len(matches_of(rekeyed, rekeyed.old.data(written))) == 1
    assert matches_of(rekeyed, rekeyed.old.data(written, session=b"s" * 16)) == []


def test_started_reissue_waits_for_a_peer_after_a_restart(rekeyed: RekeyedNode) -> None:
    """The home may have been restored from a copy, so its log may be longer than it knows."""
    store, now = rekeyed.harness.node.store, rekeyed.harness.node.now
    entries = [rekeyed.old.data(inc(rekeyed.task, "n", at)) for at in (1, 2)]
    store.commit(
        [PutMeta(META_STRANDED, encode_set_aside(entries)), PutMeta(META_REISSUED, STARTED)]
    )
    reissue = Reissue.load(store, rekeyed.replica.entry_store, rekeyed.replica.writer)
    assert not reissue.is_due([], now)
    assert reissue.is_due([rekeyed.harness.root.author], now)
    assert reissue.is_due([], now), "once"


def test_only_the_remainder_is_reissued_after_a_repair(rekeyed: RekeyedNode) -> None:
    entries = [rekeyed.old.data(inc(rekeyed.task, "n", at)) for at in (1, 2, 3)]
    rekeyed.reissued(*entries[:2])
    store = rekeyed.harness.node.store
    store.commit(
        [
            PutMeta(META_STRANDED, encode_set_aside(entries)),
            PutMeta(META_REISSUE, WAIT_FOR_ONE),
            PutMeta(META_REISSUED, IN_DOUBT),
        ]
    )
    reissue = Reissue.load(store, rekeyed.replica.entry_store, rekeyed.replica.writer)
    assert not reissue.is_due([], rekeyed.harness.node.now), "the log has to be back first"
    (written,), _ = rekeyed.run(reissue)
    assert [op.payload for op in operations_of(written)] == [ops.Increment(0, "n", 3)]
