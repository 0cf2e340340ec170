"""How a home behind its peers recovers its own log and restores set-aside entries."""

from __future__ import annotations

import pytest

from capability import ops, permissions
from capability.data_body import decode_data
from capability.entry import (
    KIND_DATA,
    KIND_ENCRYPTED,
    KIND_GRANT,
    LANE_AUTHORITY,
    LANE_DATA,
    verify_entry,
)
from capability.errors import CapabilityError
from capability.ops import Op
from crdt.codec import encode
from crdt.errors import CodecError
from mesh.core.errors import StorageError
from mesh.core.records import PutEntry, PutMeta, PutPeer
from mesh.replica.repair.recovery import (
    DIVERGED_STORED,
    FORMER_KEYS_MAX,
    META_BLOCKED,
    META_FORMER_KEYS,
    META_RECOVER,
    META_RESTORED,
    META_SET_ASIDE,
    WAIT_FOR_ONE,
    Recovery,
    add_former_key,
    decode_set_aside,
    encode_set_aside,
    former_keys,
    read_set_aside,
)
from mesh.storage.memory import MemoryStore
from tests.mesh.replica.raw_writer import (
    add,
    create,
    inc,
    move,
    multi,
    put,
    raw_writer,
    rem,
)
from tests.mesh.replica.repair.recovering import RecoveringHome, body

# Which peers it waits for.


def test_every_other_member_must_report() -> None:
    home = RecoveringHome()
    root, carol = home.harness.root, raw_writer(home.harness.mesh, "carol")
    home.harness.node.receive([root.grant(carol)])
    assert home.recovery.absent() == sorted((root.author, carol.author))
    assert not home.recovery.is_over()
    assert home.recovery.note(root.author, (None, home.own.signed_header))
    assert home.recovery.absent() == [carol.author]
    assert not home.recovery.is_over()
    assert home.recovery.note(carol.author, (None, None))
    assert home.recovery.absent() == []
    assert home.recovery.is_over()


def test_own_former_key_is_not_awaited() -> None:
    home = RecoveringHome()
    home.recovery.former_keys = frozenset({home.harness.root.author})
    assert home.recovery.absent() == []
    # At least one peer must still report.
    assert not home.recovery.is_over()


def test_one_peer_may_be_enough() -> None:
    home = RecoveringHome(WAIT_FOR_ONE)
    assert not home.recovery.is_over()
    assert home.recovery.note(b"p" * 32, (None, None))
    assert home.recovery.absent()
    assert home.recovery.is_over()


def test_home_without_known_peers_does_not_wait() -> None:
    home = RecoveringHome(WAIT_FOR_ONE)
    home.recovery.has_no_peers = True
    assert not home.recovery.is_over(), "there is another member"
    home.recovery.former_keys = frozenset({home.harness.root.author})
    assert home.recovery.is_over()


def test_reported_entries_must_have_arrived() -> None:
    home = RecoveringHome(WAIT_FOR_ONE)
    ahead = home.own_writer.data(put(home.harness.task, "f", 1))
    assert home.recovery.note(b"p" * 32, (None, ahead.signed_header))
    assert home.recovery.note(b"q" * 32, (None, home.own.signed_header))
    assert not home.recovery.has_all_reported()
    assert not home.recovery.is_over()
    home.harness.node.receive([ahead])
    assert home.recovery.has_all_reported()
    assert home.recovery.is_over()


def test_latest_report_of_a_peer_wins() -> None:
    home = RecoveringHome(WAIT_FOR_ONE)
    ahead = home.own_writer.data(put(home.harness.task, "f", 1))
    home.recovery.note(b"p" * 32, (None, ahead.signed_header))
    home.recovery.note(b"p" * 32, (None, None))
    assert home.recovery.is_over()


def test_two_entries_at_one_position_are_a_fork() -> None:
    home = RecoveringHome()
    other = raw_writer(home.harness.mesh, "bob")
    other.leaf = home.harness.bob.leaf
    elsewhere = other.data(put(home.harness.task, "f", 1))
    assert not home.recovery.note(b"p" * 32, (None, elsewhere.signed_header))
    assert not home.recovery.note(b"p" * 32, (elsewhere.signed_header, None))
    assert home.recovery.note(b"p" * 32, (None, home.own.signed_header))


def test_message_names_three_peers_and_counts_the_rest() -> None:
    recovery = RecoveringHome().recovery
    prefix = "this home is being repaired: before it writes again it waits for "
    assert recovery.explain(()) == f"{prefix}its own entries to come back from its peers"
    suffix = " to report how much of its log they have"
    assert recovery.explain(["ann"]) == f"{prefix}ann{suffix}"
    assert recovery.explain(["ann", "ben", "cec"]) == f"{prefix}ann, ben, cec{suffix}"
    assert recovery.explain(["ann", "ben", "cec", "dan", "eve"]) == (
        f"{prefix}ann, ben, cec and 2 more{suffix}"
    )


# Entries that were set aside.
def test_log_is_unchanged_when_nothing_is_set_aside() -> None:
    home = RecoveringHome()
    assert home.recovery.is_active
    persist, fresh, fields = home.finish()
    assert persist.records == tuple(
        PutMeta(key, b"") for key in (META_RECOVER, META_SET_ASIDE, META_BLOCKED, META_RESTORED)
    )
    assert (fresh, fields) == ([], {"entries": 0, "signed_anew": 0})
    assert not home.recovery.is_active
    assert home.recovery.set_aside == ()


def test_entry_that_extends_the_log_is_appended_unchanged() -> None:
    home = RecoveringHome()
    set_aside = [home.own_writer.data(put(home.harness.task, "f", at)) for at in range(2)]
    persist, fresh, fields = home.finish(*reversed(set_aside))
    assert fresh == set_aside
    assert fields == {"entries": 2, "signed_anew": 0}
    last = home.held.table.last
    touched = (home.harness.task,)
    assert persist.records[:2] == (
        PutEntry(last - 1, set_aside[0], touched, own=True),
        PutEntry(last, set_aside[1], touched, own=True),
    )
    assert home.harness.value("f") == 1


def test_stored_entry_is_not_appended_again() -> None:
    home = RecoveringHome()
    _, fresh, fields = home.finish(home.own)
    assert (fresh, fields) == ([], {"entries": 0, "signed_anew": 0})


def test_displaced_entry_is_signed_again_with_its_old_stamps() -> None:
    home = RecoveringHome()
    other = home.own_writer.twin()
    set_aside = home.own_writer.data(
        put(home.harness.task, "f", 1, age=3), move(home.harness.task, home.harness.top)
    )
    from_peers = [other.data(put(home.harness.task, "g", at)) for at in range(2)]
    home.harness.node.receive(from_peers)
    _, (appended,), fields = home.finish(set_aside)
    assert fields == {"entries": 1, "signed_anew": 1}
    verify_entry(appended, home.harness.mesh.id)
    header = appended.header
    assert (header.seq, header.prev) == (from_peers[1].header.seq + 1, from_peers[1].id)
    assert (header.kind, header.leaf, header.lane) == (KIND_DATA, set_aside.header.leaf, LANE_DATA)
    assert header.hlc > from_peers[1].header.hlc
    loose, strict = home.ops(appended)
    assert loose is not None and strict is not None
    assert header.hlc - loose.age == set_aside.header.hlc - 3
    assert strict.age == 0
    assert home.harness.value("f") == 1


def test_next_stamp_is_later_than_set_aside_entries() -> None:
    home = RecoveringHome()
    other = home.own_writer.twin()
    set_aside = home.own_writer.data(
        put(home.harness.task, "f", 1), hlc=home.own.header.hlc + (9_000 << 16)
    )
    home.harness.node.receive([other.data(put(home.harness.task, "g", 1))])
    _, (appended,), _ = home.finish(set_aside)
    assert appended.header.hlc > set_aside.header.hlc
    assert appended.header.hlc < set_aside.header.hlc + (1 << 16)


def test_references_between_set_aside_entries_are_remapped() -> None:
    """References by id and by distance are both remapped; those to earlier entries stay."""
    home = RecoveringHome()
    task = home.harness.task
    before = home.own_writer.data(add(task, "s", "old"))
    home.harness.node.receive([before])
    other = home.own_writer.twin()
    first = home.own_writer.data(add(task, "s", "one"))
    second = home.own_writer.data(
        add(task, "s", "two", [(0, 0)]),
        rem(task, "s", [(-2, 0), (-1, 0), (0, 0), (1, 0), (2, 0)]),
        multi(task, "m", "x", [(-2, 0), (-1, 0)]),
        inc(task, "n", 1),
        refs=(first.id, before.id),
    )
    home.harness.node.receive([other.data(put(task, "g", at)) for at in range(3)])
    _, appended, _ = home.finish(first, second)
    seq = second.header.seq
    assert [entry.header.seq for entry in appended] == [seq + 2, seq + 3]
    assert decode_data(appended[1].body).refs == (appended[0].id, before.id)
    _, removed, several, _ = home.ops(appended[1])
    assert removed is not None and isinstance(removed.payload, ops.SetRemove)
    # The target two entries back precedes all moved entries, so it is now three further back.
    assert removed.payload.kills == ((-5, 0), (-1, 0), (0, 0), (1, 0), (2, 0))
    assert several is not None and isinstance(several.payload, ops.MultiValue)
    assert several.payload.kills == ((-5, 0), (-1, 0))


def test_cites_are_remapped_like_kills() -> None:
    home = RecoveringHome()
    task = home.harness.task
    other = home.own_writer.twin()
    cited = Op(ops.OP_REGISTER, 0, task, ((-1, 0),), ops.Register(0, "f", 1))
    set_aside = home.own_writer.data(cited)
    home.harness.node.receive([other.data(put(task, "g", at)) for at in range(2)])
    _, (appended,), _ = home.finish(set_aside)
    (op,) = home.ops(appended)
    assert op is not None and op.cites == ((-3, 0),)


def test_unreadable_body_is_signed_again_unchanged() -> None:
    home = RecoveringHome()
    other = home.own_writer.twin()
    odd = [
        home.own_writer.write(KIND_DATA, b"\xc1"),
        home.own_writer.write(KIND_ENCRYPTED, b"secret"),
    ]
    home.harness.node.receive([other.data(put(home.harness.task, "g", 1))])
    _, appended, _ = home.finish(*odd)
    assert [entry.body for entry in appended] == [entry.body for entry in odd]
    assert [entry.header.kind for entry in appended] == [KIND_DATA, KIND_ENCRYPTED]


def test_operations_of_later_versions_are_reissued_unchanged() -> None:
    home = RecoveringHome()
    other = home.own_writer.twin()
    rows = ((99, "later"), (99, 1, 0), "none", (6, 0, 0, "no dots"), (6, "old", 0, (), 0, 0, 5))
    headed = (99, 7, 0, ((-1, 0),))
    value = (b"", (), 0, b"", (home.harness.task,), ("s",), (*rows, headed))
    set_aside = home.own_writer.write(KIND_DATA, encode(value))
    home.harness.node.receive([other.data(put(home.harness.task, "g", 1))])
    _, (appended,), _ = home.finish(set_aside)
    # Anything with a valid operation header keeps its time and its references.
    age = 7 + appended.header.hlc - set_aside.header.hlc
    assert decode_data(appended.body).ops == (*rows, (99, age, 0, ((-2, 0),)))


def test_list_value_is_not_treated_as_dots() -> None:
    home = RecoveringHome()
    other = home.own_writer.twin()
    set_aside = home.own_writer.data(put(home.harness.task, "f", (0, 1, 2)))
    home.harness.node.receive([other.data(put(home.harness.task, "g", 1))])
    home.finish(set_aside)
    assert home.harness.value("f") == (0, 1, 2)


def test_later_entries_use_the_reissued_grant() -> None:
    home = RecoveringHome()
    harness = home.harness
    other = home.own_writer.twin()
    grant = home.own_writer.grant(harness.bob.author, perms=permissions.WRITE)
    under_grant = home.own_writer.data(put(harness.task, "f", 1), leaf=grant.id)
    harness.node.receive([other.pin(home.own)])
    persist, (again, data), fields = home.finish(under_grant, grant)
    assert fields == {"entries": 2, "signed_anew": 2}
    assert (again.header.kind, again.header.lane) == (KIND_GRANT, LANE_AUTHORITY)
    assert again.body == grant.body
    assert again.header.leaf == grant.header.leaf
    # It would continue the log unchanged, except for the grant that it cites.
    assert data.header.leaf == again.id
    assert (data.header.seq, data.header.prev) == (under_grant.header.seq, under_grant.header.prev)
    assert len(persist.records) == 6
    assert harness.value("f") == 1


def test_only_outstanding_writes_are_reissued() -> None:
    home = RecoveringHome()
    first, second = (home.own_writer.data(put(home.harness.task, "f", at)) for at in range(2))
    remainder = home.own_writer.twin().data(put(home.harness.task, "f", 9)).body
    home.recovery.set_aside = (first, second)
    _, fresh = home.recovery.finish(
        home.harness.bob.signer, home.harness.mesh.id, lambda e: remainder if e is first else e.body
    )
    (op,) = home.ops(fresh[0])
    assert op is not None and op.payload == ops.Register(0, "f", 9)
    assert fresh[0].header.seq == first.header.seq
    # The following entry now has a different predecessor.
    assert (fresh[1].header.seq, fresh[1].header.prev) == (second.header.seq, fresh[0].id)


def test_the_first_entry_of_a_log_follows_the_mesh() -> None:
    home = RecoveringHome()
    carol = raw_writer(home.harness.mesh, "carol")
    home.harness.node.receive([home.harness.root.grant(carol)])
    set_aside = carol.data(create(home.harness.top, shared=b"new"), prev=b"p" * 32)
    recovery = Recovery(home.held, carol.author, WAIT_FOR_ONE, (set_aside,))
    _, (appended,) = recovery.finish(carol.signer, home.harness.mesh.id, body)
    assert (appended.header.seq, appended.header.prev) == (1, home.harness.mesh.id)


# On disk.


def test_set_aside_entries_round_trip() -> None:
    home = RecoveringHome()
    set_aside = tuple(home.own_writer.data(put(home.harness.task, "f", at)) for at in range(2))
    assert decode_set_aside(encode_set_aside(set_aside)) == set_aside
    assert decode_set_aside(encode_set_aside(())) == ()
    assert decode_set_aside(encode(7)) == ()
    assert decode_set_aside(encode((7, set_aside[0].encode()))) == set_aside[:1]
    with pytest.raises(CodecError):
        decode_set_aside(b"\xc1")
    with pytest.raises(CapabilityError):
        decode_set_aside(encode((b"no entry",)))


def test_recovery_state_is_loaded_after_a_restart() -> None:
    home = RecoveringHome()
    store, set_aside = home.harness.node.store, home.own_writer.data(put(home.harness.task, "f", 1))
    fresh = Recovery.load(store, home.held, home.author)
    assert (fresh.is_active, fresh.set_aside, fresh.former_keys) == (False, (), frozenset())
    store.commit(
        [
            PutMeta(META_RECOVER, WAIT_FOR_ONE),
            PutMeta(META_SET_ASIDE, encode_set_aside((set_aside,))),
            PutMeta(META_FORMER_KEYS, b"a" * 32 + b"b" * 32),
        ]
    )
    loaded = Recovery.load(store, home.held, home.author)
    assert (loaded.mode, loaded.set_aside, loaded.author) == (
        WAIT_FOR_ONE,
        (set_aside,),
        home.author,
    )
    assert loaded.former_keys == {b"a" * 32, b"b" * 32}


def test_home_with_a_peer_or_sent_entries_is_not_alone() -> None:
    home = RecoveringHome()
    for record in (None, PutPeer(b"p" * 32, b"peer"), PutMeta("sent", encode((1, 1)))):
        store = MemoryStore()
        store.commit([record] if record else [])
        assert Recovery.load(store, home.held, home.author).has_no_peers is (record is None)


def test_damaged_set_aside_entry_is_reported_with_a_remedy() -> None:
    store = MemoryStore()
    store.commit([PutMeta(META_SET_ASIDE, b"\xc1")])
    with pytest.raises(
        StorageError, match="entries that the repair set aside cannot be read: "
    ) as caught:
        read_set_aside(store, META_SET_ASIDE)
    assert caught.value.hint == "the log is damaged; run `mesh doctor`"


def test_the_last_former_keys_are_known() -> None:
    assert former_keys(None) == former_keys(b"") == frozenset()
    assert add_former_key(None, b"k" * 32) == add_former_key(b"", b"k" * 32) == b"k" * 32
    keys = [bytes([at]) * 32 for at in range(FORMER_KEYS_MAX + 1)]
    data = None
    for key in keys:
        data = add_former_key(data, key)
    assert data is not None and len(data) == FORMER_KEYS_MAX * 32
    assert former_keys(data) == set(keys[1:])


def test_a_longer_copy_that_contradicts_the_own_log_ends_the_wait() -> None:
    home = RecoveringHome()
    node = home.harness.node
    original = home.own_writer.twin()
    # This home has sent its entry to one peer, which could not store it.
    node.receive([home.own_writer.data(put(home.harness.task, "f", "of the copy"))])
    node.replica.recovery = home.recovery
    node.replica.writer.blocked = home.recovery.explain(())
    longer = [original.data(put(home.harness.task, "f", number)) for number in range(2)]
    assert (
        node.replica.check_heads([None, longer[-1].signed_header], home.harness.root.author) == ""
    )
    node.receive(longer)
    assert node.replica.writer.blocked == DIVERGED_STORED
    assert node.store.meta(META_BLOCKED) == DIVERGED_STORED.encode()
