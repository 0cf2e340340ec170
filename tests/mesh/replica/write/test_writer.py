"""The writer: batching, atomicity, and homes that may not write."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from attrs import evolve

from capability import permissions
from capability.bodies import CAVEAT_SEQ
from capability.entry import KIND_DATA, KIND_GRANT
from capability.ids import TRASH, worknode_id
from capability.limits import NEVER_MS
from mesh.core.effects import Log, Persist, Reply
from mesh.core.errors import Denied, NotFound, Precondition, StorageError, UsageError
from mesh.core.inputs import EVENTUAL, LOCAL, IssueGrant, Submit
from mesh.core.records import PutEntry, PutMeta
from mesh.core.writes import (
    AddToSet,
    Create,
    Increment,
    Move,
    RemoveFromSet,
    SetMulti,
    SetRegister,
    Write,
)
from mesh.replica.write.writer import Submitted
from tests.mesh.replica.member import MemberHarness, entries_of, field_of
from tests.mesh.replica.oracle import state_of
from tests.mesh.replica.raw_writer import create, put, raw_writer
from tests.mesh.replica.world import TODAY_MS, new_mesh, node_of

# -- groups ---------------------------------------------------------------------------------------


def test_writes_of_one_session_share_an_entry_and_are_answered_after_it() -> None:
    harness = MemberHarness()
    assert harness.submit(field_of(harness, "a")) == []
    assert harness.submit(field_of(harness, "b")) == []
    effects = harness.node.replica.seal()
    assert [type(e) for e in effects][:3] == [Persist, Reply, Reply]
    (entry,) = entries_of(effects)
    last = harness.node.replica.table.last
    assert effects[0] == Persist((PutEntry(last, entry, (harness.task,), own=True),))
    assert [e.request for e in effects if isinstance(e, Reply)] == [101, 102]
    harness.node.run(effects)
    assert harness.node.replica.table.number[entry.id] == harness.node.replica.table.last
    harness.agrees()


def test_another_session_or_leaf_begins_another_entry() -> None:
    harness = MemberHarness()
    harness.node.receive([harness.root.grant(harness.bob.author, perms=permissions.ADMIN)])
    effects = harness.submit(field_of(harness, "a"))
    effects += harness.submit(SetRegister(harness.task, 6, "setting", 1))
    effects += harness.submit(field_of(harness, "b"), session="agent")
    effects += harness.submit(field_of(harness, "c"), session="agent")
    effects += harness.node.replica.seal()
    kinds = [entry.header.kind for entry in entries_of(effects)]
    assert kinds == [KIND_DATA, KIND_DATA, KIND_GRANT, KIND_DATA]
    leaves = [entry.header.leaf for entry in entries_of(effects)]
    assert len(set(leaves)) == 3 and leaves[3] == entries_of(effects)[2].id
    harness.node.run(effects)
    harness.agrees()


def test_a_write_sees_those_before_it_in_the_same_submit() -> None:
    harness = MemberHarness()
    child = Create(harness.top, "task", shared_key=b"child")
    node = worknode_id(harness.top, 1, b"child")
    harness.node.write(
        child,
        Create(node, "task", shared_key=b"grandchild"),
        AddToSet(node, 0, "s", "x"),
        AddToSet(node, 0, "s", "y"),
        RemoveFromSet(node, 0, "s", "x"),
        SetMulti(node, 0, "m", 1),
        SetMulti(node, 0, "m", 2),
        Increment(node, 0, "n", 2),
        Move(node, harness.task, b"\x40"),
        Move(harness.task, TRASH),
        child,
    )
    store = harness.node.replica.store
    live = {
        name: [value for _, value in store.cell(node, (0, name, kind)).dots.values()]
        for name, kind in (("s", 5), ("m", 4))
    }
    assert live == {"s": ["y"], "m": [2]}
    assert store.parent(node) == harness.task and store.parent(harness.task) == TRASH
    harness.agrees()


def test_nothing_is_written_when_nothing_changes() -> None:
    harness = MemberHarness()
    before = harness.node.replica.table.last
    reply = harness.node.write(Create(harness.top, "task", shared_key=b"task"))
    assert isinstance(reply, Submitted) and reply.created == (harness.task,) and reply.entry == b""
    harness.node.write(RemoveFromSet(harness.task, 0, "s", "never there"))
    assert harness.node.replica.table.last == before


@pytest.mark.full
def test_large_groups_stay_below_the_size_of_an_entry() -> None:
    harness = MemberHarness()
    for at in range(6):
        effects = harness.submit(field_of(harness, f"f{at}", "x" * 60_000), level=LOCAL)
        harness.node.run(effects)
    for at in range(600):
        effects = harness.submit(SetMulti(harness.task, 0, f"m{at % 3}", at))
        harness.node.run(effects)
    harness.node.run(harness.node.replica.seal())
    creates = [Create(harness.top, "k" * 100, shared_key=b"%064d" % at) for at in range(1000)]
    with pytest.raises(UsageError, match="in one request"):
        harness.submit(*creates)
    harness.node.write(*creates[:500])
    harness.agrees()


def test_submits_accumulate_up_to_the_batch_size() -> None:
    harness = MemberHarness()
    effects = []
    for at in range(12):
        effects += harness.submit(field_of(harness, f"f{at}", "x" * 20_000))
    effects += harness.node.replica.seal()
    assert len(entries_of(effects)) == 4
    harness.node.run(effects)
    harness.agrees()


def test_a_submit_may_be_as_large_as_the_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    harness = MemberHarness()
    write = field_of(harness, "f", "x" * 1_000)
    harness.submit(write)
    group = harness.node.replica.writer.group
    assert group is not None
    largest = group.size
    monkeypatch.setattr("mesh.replica.write.writer.SUBMIT_BYTES_MAX", largest)
    harness.submit(write)
    with pytest.raises(UsageError, match=f"{largest + 1} bytes in one request"):
        harness.submit(field_of(harness, "f", "x" * 1_001))


def test_empty_submit_has_no_stamp() -> None:
    harness = MemberHarness()
    assert harness.node.write(level=LOCAL) == Submitted((), 0)


# -- all or nothing -------------------------------------------------------------------------------

BAD: list[tuple[type[Exception], Callable[[MemberHarness], Write]]] = [
    (NotFound, lambda d: SetRegister(b"\7" * 16, 0, "f", 1)),
    (UsageError, lambda d: SetRegister(d.task, 0, "", 1)),
    (UsageError, lambda d: SetRegister(d.task, 0, "\ud800", 1)),
    (UsageError, lambda d: SetRegister(d.task, 0, "f", "\ud800")),
    (UsageError, lambda d: SetRegister(d.task, 0, "f", "x" * 70_000)),
    (UsageError, lambda d: SetRegister(d.task, 0, "f", 1 << 63)),
    (UsageError, lambda d: SetRegister(d.task, 99, "f", 1)),
    (UsageError, lambda d: SetRegister(d.task, 0, "f", 1.5)),  # type: ignore[arg-type]
    (UsageError, lambda d: Increment(d.task, 0, "f", 1 << 63)),
    (UsageError, lambda d: Create(d.top, "\ud800", shared_key=b"k")),
    (UsageError, lambda d: Create(d.top, "task", shared_key=b"k", schema=1 << 63)),
    (UsageError, lambda d: Create(d.top, "task", shared_key=b"k" * 65)),
    (Precondition, lambda d: Move(d.task, d.task)),
    (Precondition, lambda d: Move(d.top, d.task)),
    (Denied, lambda d: SetRegister(d.task, 6, "f", 1)),
    (Denied, lambda d: SetRegister(d.task, 5, "f", 1)),
]


@pytest.mark.parametrize("at", range(len(BAD)))
def test_a_submit_that_fails_changes_nothing(at: int) -> None:
    harness = MemberHarness()
    harness.node.run(harness.submit(field_of(harness, "waits"), level=LOCAL))
    replica = harness.node.replica
    before = (
        state_of(replica),
        replica.state_hash(),
        replica.counts(),
        dict(replica.store.origins),
        dict(replica.store.worknodes),
        dict(replica.pending.rows),
        replica.entry_store.clock.last,
    )
    error, make = BAD[at]
    new = Create(harness.top, "task", shared_key=b"new")
    with pytest.raises(error):
        harness.submit(new, field_of(harness, "a"), make(harness), session="fresh session")
    assert before == (
        state_of(replica),
        replica.state_hash(),
        replica.counts(),
        dict(replica.store.origins),
        dict(replica.store.worknodes),
        dict(replica.pending.rows),
        replica.entry_store.clock.last,
    )
    assert replica.writer.group is None
    # Earlier writes of the same batch are unaffected too.
    harness.submit(field_of(harness, "kept"))
    with pytest.raises(error):
        harness.submit(field_of(harness, "lost"), make(harness))
    harness.node.run(harness.node.replica.seal())
    assert harness.value("kept") == 1
    assert replica.store.cell(harness.task, (0, "lost", 3)) is None
    harness.agrees()


def test_unstorable_session_name_is_refused() -> None:
    harness = MemberHarness()
    for name in ("x" * 129, "\ud800"):
        with pytest.raises(UsageError):
            harness.submit(field_of(harness, "a"), level=LOCAL, session=name)


def test_origin_that_was_only_planned_is_unknown() -> None:
    # Otherwise only this node would know the origin path of others' operations below it.
    harness = MemberHarness()
    planned = create(harness.top, shared=b"new")
    with pytest.raises(Denied):
        harness.submit(
            Create(harness.top, "task", shared_key=b"new"),
            SetRegister(harness.task, 6, "setting", 1),
        )
    harness.node.receive([harness.root.data(put(planned.node, "f", 1))])
    assert harness.node.replica.counts()["undecided"] == 1
    harness.agrees()


def test_a_failed_commit_leaves_nothing() -> None:
    harness = MemberHarness()
    before = harness.node.replica.state_hash()
    effects = harness.submit(field_of(harness, "row"), level=LOCAL)
    effects += harness.submit(field_of(harness, "a"), session="agent") + harness.node.replica.seal()
    harness.node.store.fail_next_commit()
    with pytest.raises(StorageError):
        harness.node.run(effects)
    harness.node.reload()
    assert harness.node.replica.state_hash() == before
    assert harness.node.replica.counts()["pending"] == 0
    harness.node.write(field_of(harness, "a", 2))
    harness.agrees()


# -- invalid writes -------------------------------------------------------------------------------


def test_invalid_own_entry_is_not_in_the_state() -> None:
    harness = MemberHarness(new_mesh("short"))
    carol = raw_writer(harness.mesh, "carol")
    grant = harness.root.grant(carol, exp_ms=TODAY_MS + 30_000)
    node = node_of(harness.mesh, carol.signer, [*harness.node.log()[1:], grant])
    write = SetRegister(harness.task, 0, "f", "late")
    node.write(write, level=LOCAL)
    before = node.replica.state_hash()
    # The machine slept.
    node.tick(40_000)
    effects = node.replica.seal_pending(node.now)
    logged = [(e.level, e.event, dict(e.fields)) for e in effects if isinstance(e, Log)]
    node.run(effects)
    own = node.log()[-1]
    denied = "permission denied: this node has no valid grant"
    assert logged == [
        ("warning", "write.will_not_count", {"field": "f", "reason": denied}),
        ("warning", "entry.will_not_count", {"entry": own.id.hex(), "reason": "expired"}),
    ]
    assert node.replica.state_hash() == before
    node.reload()
    assert node.replica.state_hash() == before
    with pytest.raises(Denied):
        node.write(write)


def test_home_with_a_forked_log_stops_writing() -> None:
    harness = MemberHarness()
    first, second = (harness.bob.twin().data(put(harness.task, "f", at)) for at in (1, 2))
    own = harness.node.log()[-1]
    harness.node.write(field_of(harness, "row"), level=LOCAL)
    other = min(first, second, key=lambda e: e.id == own.id)
    _, effects, _ = harness.node.replica.receive_proof(
        own.signed_header, other.signed_header, harness.node.now
    )
    harness.node.run(effects)
    with pytest.raises(Precondition, match="log has forked"):
        harness.node.write(field_of(harness, "a"))
    # An acknowledged write still enters the log, where it shows as invalid.
    before = harness.node.replica.state_hash()
    harness.node.run(harness.node.replica.seal_pending(harness.node.now))
    assert harness.node.replica.counts()["pending"] == 0
    assert harness.node.replica.state_hash() == before
    harness.node.reload()
    assert harness.node.replica.state_hash() == before


def test_a_restored_home_is_blocked_by_its_peers_heads() -> None:
    harness = MemberHarness()
    replica = harness.node.replica
    own = harness.node.log()[-1].signed_header
    assert replica.check_heads([None, own]) == "" and not replica.writer.blocked
    assert replica.check_heads([own, None]) == "not my header"
    foreign = harness.mesh.genesis.signed_header
    assert replica.check_heads([foreign, None]) == "not my header" and not replica.writer.blocked
    forged = evolve(own, signature=bytes(64))
    assert replica.check_heads([None, forged]) == "not my header" and not replica.writer.blocked
    newer = harness.bob.data(put(harness.task, "f", 1)).signed_header
    harness.node.run(harness.submit(field_of(harness, "row"), level=LOCAL))
    assert "restored" in replica.check_heads([None, newer])
    with pytest.raises(Precondition):
        harness.submit(field_of(harness, "a"))
    with pytest.raises(Precondition):
        replica.issue_grant(
            IssueGrant(1, b"\1" * 32, 0, (harness.top,), 1, 8, NEVER_MS), harness.node.now
        )
    # The block is stored on disk, so a restart alone does not lift it.
    assert replica.finish() == [Persist((PutMeta("blocked", replica.writer.blocked.encode()),))]
    # The rows wait; sealing them would fork the log.
    assert replica.seal_pending(harness.node.now) == [] and replica.pending.due_ms is None
    assert replica.counts()["pending"] == 1


@pytest.mark.parametrize("first", ["row", "group"])
def test_sealing_rows_first_does_not_push_a_write_beyond_its_grant(first: str) -> None:
    """Regression: the write was acknowledged, but none of it was applied."""
    harness = MemberHarness()
    cec = raw_writer(harness.mesh, "cec")
    node = node_of(harness.mesh, cec.signer, harness.node.log()[1:])
    node.receive([harness.root.grant(cec, caveats=((CAVEAT_SEQ, 1),))])
    write = SetRegister(harness.task, 0, "f", first)
    request = Submit(1, (write,), LOCAL if first == "row" else EVENTUAL, "agent")
    effects = node.replica.submit(request, node.now)
    with pytest.raises(Denied, match="limit on log entries"):
        node.replica.submit(Submit(2, (write,)), node.now)
    node.run(effects + node.replica.seal())
    assert not node.replica.entry_store.fold.refused
    if first == "row":
        # A row elsewhere is sealed later.
        other = Submit(3, (SetRegister(harness.top, 0, "f", 1),))
        node.run(node.replica.submit(other, node.now) + node.replica.seal())
        assert node.log()[-1].header.seq == 1
        assert node.replica.counts()["pending"] == 1
