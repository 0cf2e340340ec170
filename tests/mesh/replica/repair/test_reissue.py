"""An old key's writes are reissued under the new key once, in order, with their timestamps."""

from __future__ import annotations

import pytest

from capability import ops, permissions
from capability.bodies import CAVEAT_SESSION, SESSION
from capability.data_body import decode_data
from capability.entry import KIND_DATA
from capability.ids import session_id
from capability.ops import Op
from crdt.cells import DotCell
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.core.effects import Log, Persist
from mesh.core.inputs import Now
from mesh.core.records import PutEntry, PutMeta
from mesh.replica.repair import reissue as module
from mesh.replica.repair.recovery import (
    META_FORMER_KEYS,
    WAIT_FOR_ONE,
    encode_set_aside,
)
from mesh.replica.repair.reissue import (
    META_REISSUE,
    META_REISSUED,
    META_STRANDED,
    Reissue,
    decode_progress,
    reissue_order,
)
from mesh.replica.repair.rekeyed_rows import META_STRANDED_ROWS, SealedRowFilter
from tests.mesh.replica.raw_writer import add, append, create, inc, put, raw_writer, rem
from tests.mesh.replica.repair.rekeyed import RekeyedNode, operations_of

DONE = tuple(PutMeta(key, b"") for key in (META_STRANDED, META_REISSUE, META_REISSUED))


@pytest.fixture
def rekeyed() -> RekeyedNode:
    return RekeyedNode()


# Which peers it waits for.


def test_all_members_except_former_keys_are_awaited(rekeyed: RekeyedNode) -> None:
    entry = rekeyed.old.data(put(rekeyed.task, "f", 1))
    reissue = rekeyed.reissue_of(entry)
    assert reissue.is_active
    assert reissue.absent() == [rekeyed.harness.root.author]
    reissue.former_keys = frozenset()
    assert reissue.absent() == [rekeyed.harness.root.author], "its entries tell"
    assert not rekeyed.reissue_of().is_active


def test_reissue_is_due_once_every_peer_has_been_in_sync(rekeyed: RekeyedNode) -> None:
    now, root = rekeyed.harness.node.now, rekeyed.harness.root.author
    dan = raw_writer(rekeyed.harness.mesh, "dan")
    rekeyed.harness.node.receive([rekeyed.harness.root.grant(dan)])
    reissue = rekeyed.reissue_of(rekeyed.old.data(put(rekeyed.task, "f", 1)))
    assert not reissue.is_due([], now)
    assert not reissue.is_due([root], now)
    assert reissue.is_due([dan.author], now)
    assert reissue.synced == {root, dan.author}
    wait_for_one = rekeyed.reissue_of(mode=WAIT_FOR_ONE)
    assert not wait_for_one.is_due([], now)
    assert wait_for_one.is_due([b"p" * 32], now)


def test_at_least_one_peer_must_be_met(rekeyed: RekeyedNode) -> None:
    reissue = rekeyed.reissue_of(rekeyed.old.data(put(rekeyed.task, "f", 1)))
    reissue.former_keys = frozenset({rekeyed.harness.root.author})
    assert reissue.absent() == []
    assert not reissue.is_due([], rekeyed.harness.node.now)


def test_started_reissue_continues_without_peers(rekeyed: RekeyedNode) -> None:
    reissue = rekeyed.reissue_of(rekeyed.old.data(put(rekeyed.task, "f", 1)))
    reissue.done = 1
    assert reissue.is_due([], rekeyed.harness.node.now)
    assert reissue.synced == set()


def test_stopped_or_ungranted_writer_reissues_nothing(rekeyed: RekeyedNode) -> None:
    now, root = rekeyed.harness.node.now, rekeyed.harness.root.author
    reissue = rekeyed.reissue_of(rekeyed.old.data(put(rekeyed.task, "f", 1)))
    rekeyed.replica.writer.blocked = "because"
    assert not reissue.is_due([root], now)
    rekeyed.replica.writer.blocked = ""
    assert reissue.is_due([root], now)
    rekeyed.replica.writer.session_grants.author = b"?" * 32
    assert not reissue.is_due([root], now)


# What is reissued.


def test_operations_keep_their_times_except_strict_ones(rekeyed: RekeyedNode) -> None:
    creation = create(rekeyed.harness.top, own=(rekeyed.old.author, 1))
    entry = rekeyed.old.data(put(rekeyed.task, "f", 1, age=3), inc(rekeyed.task, "n", 2), creation)
    (written,), effects = rekeyed.run(rekeyed.reissue_of(entry))
    assert written.header.author == rekeyed.harness.bob.author
    register, increment, created = operations_of(written)
    assert written.header.hlc - register.age == entry.header.hlc - 3
    assert written.header.hlc - increment.age == entry.header.hlc
    assert created == creation
    assert rekeyed.harness.value("f") == 1
    assert rekeyed.replica.store.exists(creation.node), (
        "a key that is not one's own needs WRITE only"
    )
    *_, persist, log = effects
    assert persist == Persist(DONE)
    fields = (("entries", 1), ("reissued", 1), ("lost", 0))
    assert log == Log("info", "node.reissued", fields)


def test_future_stamp_is_reissued_at_the_current_time(rekeyed: RekeyedNode) -> None:
    future = rekeyed.old.data(
        put(rekeyed.task, "f", 1), hlc=(rekeyed.harness.node.now.wall_ms + 9_999) << 16
    )
    (written,) = rekeyed.reissued(future)
    assert [op.age for op in operations_of(written)] == [0]
    assert written.header.hlc < future.header.hlc


def test_reissue_state_is_cleared_on_completion(rekeyed: RekeyedNode) -> None:
    reissue = rekeyed.reissue_of(rekeyed.old.data(put(rekeyed.task, "f", 1)))
    rekeyed.run(reissue)
    assert not reissue.is_active
    assert (reissue.mode, reissue.runs, reissue.done, reissue.due_ms) == (b"", [], 0, None)


def test_row_marks_are_cleared_on_completion(rekeyed: RekeyedNode) -> None:
    entry = rekeyed.old.data(put(rekeyed.task, "f", 1))
    reissue = rekeyed.reissue_of(entry)
    reissue.row_filter = SealedRowFilter(rekeyed.replica.entry_store, frozenset({entry.id}))
    _, effects = rekeyed.run(reissue)
    assert effects[-2] == Persist((*DONE, PutMeta(META_STRANDED_ROWS, b"")))


def test_already_valid_entry_is_not_reissued(rekeyed: RekeyedNode) -> None:
    stored, lost = (
        rekeyed.old.data(inc(rekeyed.task, "n", 1)),
        rekeyed.old.data(inc(rekeyed.task, "n", 2)),
    )
    rekeyed.harness.node.receive([stored])
    (written,), effects = rekeyed.run(rekeyed.reissue_of(stored, lost))
    assert [op.payload for op in operations_of(written)] == [ops.Increment(0, "n", 2)]
    assert isinstance(effects[-1], Log)
    assert dict(effects[-1].fields) == {"entries": 2, "reissued": 1, "lost": 0}


def test_stored_but_invalid_entry_is_reissued(rekeyed: RekeyedNode) -> None:
    void = rekeyed.old.data(inc(rekeyed.task, "n", 1), leaf=b"?" * 32)
    rekeyed.harness.node.receive([void])
    assert len(rekeyed.reissued(void)) == 1


def test_failures_to_reissue_are_counted(rekeyed: RekeyedNode) -> None:
    good = encode((3, 0, 0, (), 0, 0, 5))
    assert good
    value = (b"", (), 0, b"", (rekeyed.task,), ("f",), ((99, 1), (3, 0, 0, (), 0, 0, 5), (99, 2)))
    half = rekeyed.old.write(KIND_DATA, encode(value))
    none = rekeyed.old.write(KIND_DATA, encode((*value[:6], ((99, 1),))))
    broken = rekeyed.old.write(KIND_DATA, b"\xc1")
    last = rekeyed.old.data(put(rekeyed.task, "g", 1))
    written, effects = rekeyed.run(rekeyed.reissue_of(half, none, broken, last))
    assert [len(operations_of(entry)) for entry in written] == [1, 1]
    assert isinstance(effects[-1], Log)
    assert dict(effects[-1].fields) == {"entries": 4, "reissued": 2, "lost": 4}


def test_dots_keep_their_targets(rekeyed: RekeyedNode) -> None:
    """References within the entry, by distance and by id; to own, other and missing entries."""
    others = rekeyed.harness.bob
    other = rekeyed.harness.root.data(add(rekeyed.task, "s", "other"))
    stored = rekeyed.old.data(add(rekeyed.task, "s", "held"))
    rekeyed.harness.node.receive([other, stored])
    first = rekeyed.old.data(add(rekeyed.task, "t", 0), add(rekeyed.task, "s", "one"))
    second = rekeyed.old.data(add(rekeyed.task, "s", "two"))
    kills = [(-2, 1), (-1, 0), (0, 0), (1, 0), (-3, 0)]
    # References to one and to two positions before the first entry.
    kills += [(-4, 0), (-9, 0)]
    third = rekeyed.old.data(
        add(rekeyed.task, "s", "three"),
        rem(rekeyed.task, "s", kills),
        rem(rekeyed.task, "s", [(3, 0)]),
        refs=(other.id, second.id, b"?" * 32),
    )
    written = rekeyed.reissued(first, second, third)
    assert len(written) == 3
    assert others.author == written[0].header.author
    _, removed, dropped = operations_of(written[2])
    assert isinstance(dropped.payload, ops.SetRemove) and dropped.payload.kills == ()
    assert isinstance(removed.payload, ops.SetRemove)
    refs = decode_data(written[2].body).refs
    referenced = {
        (written[2].id if r == 0 else refs[r - 1], index) for r, index in removed.payload.kills
    }
    assert referenced == {
        (written[0].id, 1),
        (written[1].id, 0),
        (written[2].id, 0),
        (other.id, 0),
        (stored.id, 0),
    }
    cell = rekeyed.replica.store.cell(rekeyed.task, (0, "s", 5))
    assert cell is None or (isinstance(cell, DotCell) and not cell.dots)


def test_cites_and_kills_of_adds_are_remapped(rekeyed: RekeyedNode) -> None:
    one = rekeyed.old.data(add(rekeyed.task, "s", "a"))
    cited = Op(ops.OP_REGISTER, 0, rekeyed.task, ((-1, 0),), ops.Register(0, "f", 1))
    two = rekeyed.old.data(cited, add(rekeyed.task, "s", "a", [(-1, 0)]))
    first, second = rekeyed.reissued(one, two)
    register, added = operations_of(second)
    assert decode_data(second.body).refs == (first.id,)
    assert register.cites == ((1, 0),)
    assert isinstance(added.payload, ops.SetAdd) and added.payload.kills == ((1, 0),)


# Sessions and grants.


def test_a_session_keeps_its_name(rekeyed: RekeyedNode) -> None:
    session = session_id("agent")
    referenced = rekeyed.old.grant(
        rekeyed.old.author, akind=SESSION, caveats=((CAVEAT_SESSION, session),), label="agent"
    )
    rekeyed.harness.node.receive([referenced])
    entry = rekeyed.old.data(put(rekeyed.task, "f", 1), session=session, leaf=referenced.id)
    grant, written = rekeyed.reissued(entry)
    assert decode_data(written.body).session == session
    assert written.header.leaf == grant.id
    under = rekeyed.replica.entry_store.ledger.grant(grant.id)
    assert under is not None and (under.akind, under.label) == (SESSION, "agent")


def test_unnamed_session_is_reissued_under_the_nodes_grant(rekeyed: RekeyedNode) -> None:
    entry = rekeyed.old.data(put(rekeyed.task, "f", 1), session=b"s" * 16)
    (written,) = rekeyed.reissued(entry)
    assert decode_data(written.body).session == b"s" * 16
    assert written.header.leaf == rekeyed.harness.bob.leaf


def test_write_only_the_old_key_could_make_is_reissued_and_refused_alone(
    rekeyed: RekeyedNode,
) -> None:
    config = put(rekeyed.task, "x", 1, ns=6)
    entry = rekeyed.old.data(config, put(rekeyed.task, "f", 1))
    assert not permissions.MEMBER & permissions.ADMIN
    (written,) = rekeyed.reissued(entry)
    assert len(operations_of(written)) == 2
    assert rekeyed.harness.value("f") == 1
    assert rekeyed.replica.store.cell(rekeyed.task, (6, "x", 3)) is None


def test_one_grant_covers_an_entry_and_the_items_it_creates(rekeyed: RekeyedNode) -> None:
    """Even though the Worknode does not exist yet, and another grant would come first."""
    harness, label = rekeyed.harness, 0
    while (
        grant := harness.root.grant(harness.bob, perms=permissions.ALL, label=f"{label}")
    ) is not None:
        harness.node.receive([grant])
        if grant.id > harness.bob.leaf:
            break
        label += 1
    creation = create(harness.top, own=(rekeyed.old.author, 1))
    entry = rekeyed.old.data(creation, put(creation.node, "x", 1, ns=6))
    first = rekeyed.replica.writer.session_grants.candidates(b"", harness.node.now)[0]
    (written,) = rekeyed.reissued(entry)
    assert (written.header.leaf == first.leaf) is bool(first.perms & permissions.ADMIN)
    assert rekeyed.replica.store.cell(creation.node, (6, "x", 3)) is not None


# Steps.


def test_steps_record_progress_and_resume_after_a_restart(
    rekeyed: RekeyedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "STEP_ENTRIES_MAX", 2)
    task, node = rekeyed.task, rekeyed.harness.node
    counted = rekeyed.old.data(put(task, "f", 1))
    node.receive([counted])
    adds = [rekeyed.old.data(add(task, "s", at)) for at in range(3)]
    broken = rekeyed.old.write(KIND_DATA, b"\xc1")
    last = rekeyed.old.data(rem(task, "s", [(-4, 0), (-3, 0), (-2, 0)]))
    stranded = encode_set_aside([last, counted, broken, *adds])
    node.store.commit(
        [
            PutMeta(META_STRANDED, stranded),
            PutMeta(META_REISSUE, WAIT_FOR_ONE),
            PutMeta(META_FORMER_KEYS, rekeyed.old.author),
        ]
    )
    own_seq = rekeyed.replica.port.own_heads(rekeyed.harness.bob.author)[1]
    states = []
    for step in range(3):
        reissue = Reissue.load(node.store, rekeyed.replica.entry_store, rekeyed.replica.writer)
        assert reissue.entries == (counted, *adds, broken, last)
        assert (reissue.mode, reissue.former_keys) == (WAIT_FOR_ONE, {rekeyed.old.author})
        _, effects = rekeyed.run(reissue, Now(step, node.now.wall_ms))
        states.append(node.store.meta(META_REISSUED))
        if step < 2:
            assert reissue.due_ms == step
            assert effects[-1] == Persist((PutMeta(META_REISSUED, states[-1] or b""),))
    runs = (1, own_seq + 1)
    assert [decode(state, size_max=99) for state in states[:2] if state] == [
        (2, 0, ((*runs, 1),)),
        (4, 0, ((*runs, 3),)),
    ]
    assert not states[2]
    removed = operations_of(node.log()[-1])[0]
    refs = decode_data(node.log()[-1].body).refs
    assert isinstance(removed.payload, ops.SetRemove)
    referenced = {rekeyed.replica.table.seqs[rekeyed.replica.table.number[ref]] for ref in refs}
    assert referenced == {own_seq + at for at in (1, 2, 3)}
    assert len(removed.payload.kills) == 3


def test_same_instance_resumes_from_its_position(
    rekeyed: RekeyedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "STEP_ENTRIES_MAX", 1)
    broken = [rekeyed.old.write(KIND_DATA, b"\xc1") for _ in range(2)]
    reissue = rekeyed.reissue_of(*broken, rekeyed.old.data(append(rekeyed.task, "l", 1)))
    assert [type(effect) for effect in rekeyed.run(reissue)[1]] == [Persist]
    assert (reissue.done, reissue.lost) == (1, 1)
    rekeyed.run(reissue)
    assert (reissue.done, reissue.lost) == (2, 2)
    written, effects = rekeyed.run(reissue)
    assert len(written) == 1 and isinstance(effects[-1], Log)
    assert dict(effects[-1].fields) == {"entries": 3, "reissued": 1, "lost": 2}
    assert not any(
        isinstance(r, PutEntry) for e in effects[1:] if isinstance(e, Persist) for r in e.records
    )


def test_entries_are_reissued_by_author_and_position(rekeyed: RekeyedNode) -> None:
    mal = raw_writer(rekeyed.harness.mesh, "mal")
    entries = [rekeyed.old.data(put(rekeyed.task, "f", at)) for at in range(2)]
    entries += [mal.data(put(rekeyed.task, "f", at)) for at in range(2)]
    twin = mal.twin()
    entries += [mal.data(put(rekeyed.task, "f", 5)), twin.data(put(rekeyed.task, "f", 6))]
    in_order = reissue_order(reversed(entries))
    assert list(in_order) == sorted(entries, key=lambda e: (e.header.author, e.header.seq, e.id))


def test_progress_reads_what_a_step_wrote() -> None:
    assert decode_progress(None) == decode_progress(b"") == (0, 0, [])
    assert decode_progress(encode((3, 1, ((0, 7, 2),)))) == (3, 1, [(0, 7, 2)])
    with pytest.raises(CodecError):
        decode_progress(b"\xc1")
