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
from tests.mesh.replica.hand import add, create, inc, put, rem
from tests.mesh.replica.repair.test_reissue import Heir, said

BEGUN = encode((1, 0, ()))


@pytest.fixture
def heir() -> Heir:
    return Heir()


def found_of(heir: Heir, *entries: Entry) -> list[tuple[int, int]]:
    return already_reissued(SealedRowFilter(heir.replica.held), heir.desk.bob.author, entries)


def test_each_entry_matches_once_and_no_other_write_matches_it(heir: Heir) -> None:
    task, bob = heir.task, heir.desk.bob.author
    entries = [
        heir.old.data(inc(task, "n", 1)),
        heir.old.data(inc(task, "n", 1)),
        heir.old.write(KIND_DATA, b"\xc1"),
        heir.old.data(create(heir.desk.top, own=(heir.old.author, 1)), put(task, "f", 1, age=3)),
        heir.old.data(add(task, "s", "x")),
        heir.old.data(rem(task, "s", [(-1, 0)])),
        heir.old.data(inc(task, "n", 2), hlc=(heir.desk.node.now.wall_ms + 9_999) << 16),
    ]
    held = heir.replica.held
    assert already_reissued(SealedRowFilter(held), bob, entries) == []
    first = heir.replica.port.own_heads(bob)[1] + 1
    heir.again(*entries)
    found = [(0, first), (1, first + 1), *((at, first + at - 1) for at in range(3, 7))]
    assert already_reissued(SealedRowFilter(held), bob, entries) == found
    heir.desk.node.write(Increment(task, 0, "m", 1))
    heir.desk.node.write(Increment(task, 0, "n", 1))
    assert (
        already_reissued(SealedRowFilter(held), bob, [*entries, heir.old.data(inc(task, "n", 1))])
        == found
    )


def test_interleaved_writes_hide_no_match(heir: Heir) -> None:
    entries = [heir.old.data(inc(heir.task, "n", at)) for at in (1, 2)]
    first = heir.replica.port.own_heads(heir.desk.bob.author)[1] + 1
    heir.again(entries[0])
    heir.desk.node.write(Increment(heir.task, 0, "m", 1))
    heir.again(entries[1])
    assert found_of(heir, *entries) == [(0, first), (1, first + 2)]


def test_already_valid_entry_needs_no_reissued_copy(heir: Heir) -> None:
    come = heir.old.data(inc(heir.task, "n", 1))
    void = heir.old.data(inc(heir.task, "n", 2), leaf=b"?" * 32)
    heir.again(come, void)
    assert [at for at, _ in found_of(heir, come, void)] == [0, 1]
    heir.desk.node.receive([come, void])
    assert [at for at, _ in found_of(heir, come, void)] == [1]


def test_dots_differ_between_logs(heir: Heir) -> None:
    cited = Op(ops.OP_REGISTER, 0, heir.task, ((-1, 0),), ops.Register(0, "f", 1))
    entries = [heir.old.data(add(heir.task, "s", "a")), heir.old.data(cited)]
    heir.again(*entries)
    assert [at for at, _ in found_of(heir, *entries)] == [0, 1]


def test_write_of_another_session_does_not_match(heir: Heir) -> None:
    made = create(heir.desk.top, shared=b"one")
    heir.again(heir.old.data(made))
    assert len(found_of(heir, heir.old.data(made))) == 1
    assert found_of(heir, heir.old.data(made, session=b"s" * 16)) == []


def test_started_reissue_waits_for_a_peer_after_a_restart(heir: Heir) -> None:
    """The home may have been put back from a copy, and the log be further than it knows."""
    store, now = heir.desk.node.store, heir.desk.node.now
    entries = [heir.old.data(inc(heir.task, "n", at)) for at in (1, 2)]
    store.commit([PutMeta(META_STRANDED, encode_set_aside(entries)), PutMeta(META_REISSUED, BEGUN)])
    reissue = Reissue.load(store, heir.replica.held, heir.replica.writer)
    assert not reissue.is_due([], now)
    assert reissue.is_due([heir.desk.root.author], now)
    assert reissue.is_due([], now), "once"


def test_only_the_remainder_is_reissued_after_a_repair(heir: Heir) -> None:
    entries = [heir.old.data(inc(heir.task, "n", at)) for at in (1, 2, 3)]
    heir.again(*entries[:2])
    store = heir.desk.node.store
    store.commit(
        [
            PutMeta(META_STRANDED, encode_set_aside(entries)),
            PutMeta(META_REISSUE, WAIT_FOR_ONE),
            PutMeta(META_REISSUED, IN_DOUBT),
        ]
    )
    reissue = Reissue.load(store, heir.replica.held, heir.replica.writer)
    assert not reissue.is_due([], heir.desk.node.now), "the log has to be back first"
    (made,), _ = heir.run(reissue)
    assert [op.payload for op in said(made)] == [ops.Increment(0, "n", 3)]
