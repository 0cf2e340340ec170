"""P3: an entry without a valid grant chain changes nothing and is reported with its reason."""

from __future__ import annotations

from random import Random

import pytest

from capability import permissions
from capability.bodies import Scope
from capability.entry import KIND_DATA, KIND_ENCRYPTED, KIND_REVOKE
from capability.ids import TRASH
from capability.limits import VALUE_DEPTH_MAX
from crdt.codec import Value, encode
from crdt.hlc import pack
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.writes import SetRegister
from tests.mesh.replica.raw_writer import add, create, inc, move, multi, put, raw_writer, rem
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import TODAY_MS, new_mesh


def test_entry_without_a_chain_waits_until_its_grant_arrives() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    grant = scenario.root.grant(carol)
    entry = carol.data(put(scenario.task, "f", "carol's", age=0), hlc=pack(TODAY_MS + 500, 0))
    scenario.assert_no_effect(entry)
    assert scenario.node.receive([entry]).unknown == {carol.author}  # type: ignore[attr-defined]
    assert scenario.node.replica.counts()["waiting"] == 1
    scenario.node.receive([grant])
    assert scenario.node.replica.counts()["waiting"] == 0
    cell = scenario.node.replica.store.cell(scenario.task, (0, "f", 3))
    assert cell.value == "carol's"  # type: ignore[union-attr]


def test_a_broken_chain_is_void() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    grant = scenario.root.grant(carol)
    # Bob cites the grant to Carol, and one that does not exist.
    entries = [
        scenario.bob.data(put(scenario.task, "f", "bad"), leaf=leaf)
        for leaf in (grant.id, b"\7" * 32, b"")
    ]
    before = scenario.node.replica.state_hash()
    scenario.node.receive([grant, *entries])
    assert scenario.refused == {"not the audience": 1, "no such grant": 1, "not a root key": 1}
    assert scenario.node.replica.state_hash() == before


def test_child_grant_wider_than_its_parent_delegates_nothing() -> None:
    scenario = Scenario()
    mallory = raw_writer(scenario.mesh, "mallory")
    grant = scenario.bob.grant(mallory, perms=permissions.MEMBER | permissions.ADMIN)
    scenario.assert_no_effect(grant, reason="wider than its parent: permissions")
    scenario.assert_no_effect(mallory.data(put(scenario.task, "f", "bad")))
    assert scenario.node.replica.counts()["waiting"] == 0  # the restart has emptied it
    assert not scenario.node.replica.entry_store.ledger.introduced(mallory.author)


def test_expiry_is_judged_by_the_entry_stamp() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    grant = scenario.root.grant(carol, exp_ms=TODAY_MS + 10)
    late = carol.data(put(scenario.task, "f", "bad"), hlc=pack(TODAY_MS + 10, 0))
    scenario.node.receive([grant])
    scenario.node.receive([late])
    assert scenario.refused == {"expired": 1}
    scenario.assert_no_effect(carol.data(put(scenario.task, "f", "bad")))


def test_an_entry_of_another_mesh_closes_the_link() -> None:
    scenario = Scenario()
    other = new_mesh("other")
    scenario.assert_violation(
        scenario.bob.data(put(scenario.task, "f", "bad"), mesh_id=other.id).encode()
    )
    scenario.assert_violation(other.genesis.encode())


def test_bytes_that_are_not_canonical_close_the_link() -> None:
    scenario = Scenario()
    good = scenario.bob.data(put(scenario.task, "f", "bad"))
    header, signature, body = good.header_bytes, good.signature, good.body
    assert len(body) < 256
    scenario.assert_violation(
        b"\x93" + encode(header) + encode(signature) + b"\xc5\0%c" % len(body) + body
    )
    scenario.assert_violation(good.encode() + b"\0")
    scenario.assert_violation(b"")
    scenario.assert_violation(encode((header, signature)))


def test_a_bit_flipped_anywhere_closes_the_link() -> None:
    scenario = Scenario()
    data = scenario.bob.data(
        put(scenario.task, "f", "bad"), add(scenario.task, "s", "bad")
    ).encode()
    for at in Random(1).sample(range(len(data) * 8), 150):
        flipped = bytearray(data)
        flipped[at // 8] ^= 1 << at % 8
        scenario.assert_violation(bytes(flipped))


def test_a_squatted_shared_key_needs_write_on_the_parent() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    grant = scenario.root.grant(carol, perms=permissions.READ | permissions.CREATE)
    reason = "a key that is not the author's own needs WRITE on the parent"
    scenario.node.receive([grant])
    scenario.node.receive([carol.data(create(scenario.top, shared=b"import-7"))])
    # Another author's own key is rejected too; the author's own is accepted.
    scenario.node.receive([carol.data(create(scenario.top, own=(scenario.bob.author, 9)))])
    assert scenario.refused == {reason: 2}
    own_item = create(scenario.top, own=(carol.author, 1))
    scenario.node.receive([carol.data(own_item)])
    assert scenario.node.replica.store.exists(own_item.node)
    assert not scenario.node.replica.store.exists(create(scenario.top, shared=b"import-7").node)


def test_kill_of_a_nonexistent_dot_has_no_effect() -> None:
    scenario = Scenario()
    scenario.assert_no_effect(
        scenario.bob.data(
            rem(scenario.task, "s", [(1, 0), (1, 40), (2, 0)]), refs=[b"\7" * 32, scenario.first.id]
        )
    )


def test_a_kill_of_another_cells_dot_kills_nothing() -> None:
    scenario = Scenario()
    twin = scenario.bob.data(add(scenario.task, "t", "b"), multi(scenario.task, "s", "c"))
    scenario.node.receive([twin])
    # The removals refer to "s" as a set, to "t", and to "s" as a multi-value register.
    scenario.assert_no_effect(
        scenario.bob.data(rem(scenario.task, "t", [(1, 2)]), refs=[scenario.first.id]),
        scenario.bob.data(rem(scenario.task, "s", [(1, 0), (1, 1)]), refs=[twin.id]),
        scenario.bob.data(rem(scenario.top, "s", [(1, 2)]), refs=[scenario.first.id]),
    )


def test_a_dot_before_the_first_entry_makes_the_op_malformed() -> None:
    scenario = Scenario()
    scenario.node.receive([scenario.bob.data(add(scenario.task, "s", "bad", kills=[(-2, 0)]))])
    assert scenario.refused == {"cites an entry before the first": 1}
    # −1 is the entry in which "a" was added; it is on the author's own chain.
    before = scenario.bob.data(rem(scenario.task, "s", [(-2, 2)]))
    scenario.node.receive([before])
    cell = scenario.node.replica.store.cell(scenario.task, (0, "s", 5))
    assert cell.empty()  # type: ignore[union-attr]


def test_a_strict_op_with_an_age_is_inert() -> None:
    scenario = Scenario()
    scenario.node.receive(
        [scenario.bob.data(create(scenario.top, own=(scenario.bob.author, 2), age=1))]
    )
    scenario.node.receive([scenario.bob.data(move(scenario.task, TRASH, age=5))])
    assert scenario.refused == {"a strict operation is stamped at sealing": 2}
    assert scenario.node.replica.store.parent(scenario.task) == scenario.top


def test_op_before_the_epoch_is_inert() -> None:
    scenario = Scenario()
    scenario.node.receive([scenario.bob.data(inc(scenario.task, "n", 1, age=1 << 62))])
    assert scenario.refused == {"operation older than time": 1}


def test_unknown_and_malformed_ops_block_no_others() -> None:
    scenario = Scenario()
    rows: tuple[Value, ...] = (
        (99, 0, 0, ()),
        (3, 0, 0, (), 0, 0),
        "nonsense",
        (3, 0, 7, (), 0, 0, 1),
        (3, 0, 0, (), 0, 0, (77, 1)),
        (3, 0, 0, (), 9, 0, 1),
        (13, 0, 0, (), 1, None),
        (3, 0, 0, (), 0, 0, "new"),
    )
    body = encode((b"", (), 0, b"", (scenario.task,), ("f",), rows))
    scenario.node.receive([scenario.bob.write(KIND_DATA, body)])
    assert scenario.refused == {"malformed or unknown operation": 6, "inert in this version": 1}
    cell = scenario.node.replica.store.cell(scenario.task, (0, "f", 3))
    assert cell.value == "new"  # type: ignore[union-attr]


def test_unknown_kinds_and_malformed_bodies_are_stored_and_inert() -> None:
    scenario = Scenario()
    later = [
        scenario.bob.write(KIND_ENCRYPTED, b"\x90"),
        scenario.bob.write(200, b"anything"),
        scenario.bob.write(KIND_DATA, b"\x93\1\2\3"),
        scenario.bob.write(KIND_REVOKE, b"\xc0"),
    ]
    before = scenario.node.replica.state_hash()
    scenario.node.receive(later)
    assert scenario.refused == {"unknown kind": 2, "malformed body": 1, "malformed": 1}
    assert scenario.node.replica.state_hash() == before
    assert [e.id for e in scenario.node.log()[-4:]] == [e.id for e in later]
    assert scenario.node.replica.port.row(scenario.bob.author, 1).seq == 4


def test_a_move_of_the_root_is_inert() -> None:
    scenario = Scenario()
    scenario.node.receive([scenario.bob.data(move(scenario.top, TRASH))])
    assert scenario.refused == {"the root Worknode does not move": 1}
    assert scenario.node.replica.store.parent(scenario.top) is None


def test_scope_is_judged_by_origin_not_position() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    folder = create(scenario.top, shared=b"yard")
    grant = scenario.root.grant(carol, scopes=(Scope(0, ((1, b"yard"),), folder.node),))
    scenario.node.receive([grant, scenario.bob.data(folder, move(scenario.task, folder.node))])
    assert scenario.node.replica.store.parent(scenario.task) == folder.node
    scenario.node.receive(
        [carol.data(put(scenario.task, "f", "bad"), put(folder.node, "f", "good"))]
    )
    assert scenario.refused == {"outside the grant's scope": 1}


def test_values_at_the_depth_limit_and_sums_beyond_63_bits_are_ordinary() -> None:
    scenario = Scenario()
    deep: Value = 1
    for _ in range(VALUE_DEPTH_MAX):
        deep = (0, deep)
    big = (1 << 63) - 1
    scenario.node.receive(
        [
            scenario.bob.data(
                add(scenario.task, "s", deep),
                inc(scenario.task, "n", big),
                inc(scenario.task, "n", 9),
            )
        ]
    )
    state_hash = scenario.node.replica.state_hash()
    scenario.node.run(scenario.node.replica.snapshot(least=1))
    scenario.node.reload()
    assert scenario.node.replica.state_hash() == state_hash
    cell = scenario.node.replica.store.cell(scenario.task, (0, "n", 7))
    assert cell.total == big + 9  # type: ignore[union-attr]


def test_non_increasing_stamp_is_permanently_rejected() -> None:
    scenario = Scenario()
    stamp = scenario.first.header.hlc
    for hlc in (stamp, stamp - 1):
        outcome = scenario.node.receive(
            [scenario.bob.twin().data(put(scenario.task, "f", "bad"), hlc=hlc)]
        )
        assert [r.reason for r in outcome.refused] == [
            "timestamp is not after the previous entry's"
        ]
    assert [r.reason for r in scenario.node.replica.admission.refusals] == [
        "timestamp is not after the previous entry's"
    ] * 2
    scenario.assert_no_effect(scenario.bob.twin().data(put(scenario.task, "f", "bad"), hlc=stamp))


@pytest.mark.parametrize("buffer", ["deferred", "waiting"])
def test_pending_buffers_evict_the_oldest_at_their_limit(buffer: str) -> None:
    scenario = Scenario()
    admission = scenario.node.replica.admission
    getattr(admission, buffer).entries_max = 3
    writer = scenario.bob if buffer == "deferred" else raw_writer(scenario.mesh, "stranger")
    writer.data(put(scenario.task, "f", 0))
    later = [writer.data(put(scenario.task, "f", at)) for at in range(4)]
    outcome = scenario.node.receive(later[:3])
    assert scenario.node.replica.counts()[buffer] == 3 and getattr(admission, buffer).evicted == 0
    scenario.node.receive(later[3:])
    assert scenario.node.replica.counts()[buffer] == 3 and getattr(admission, buffer).evicted == 1
    assert list(getattr(admission, buffer).entries) == [e.id for e in later[1:]]
    lane = (writer.author, 1)
    assert (lane in outcome.gaps) == (buffer == "deferred")  # type: ignore[attr-defined]


def test_pending_buffers_are_bounded_in_bytes() -> None:
    scenario = Scenario()
    scenario.bob.data(put(scenario.task, "f", 0))
    later = [scenario.bob.data(put(scenario.task, "f", "x" * 1000)) for _ in range(4)]
    buffer = scenario.node.replica.admission.deferred
    buffer.bytes_max = 2 * len(later[0].body)
    scenario.node.receive(later)
    assert len(buffer) == 2 and buffer.size == buffer.bytes_max and buffer.evicted == 2


def test_entry_after_a_gap_applies_when_the_gap_is_filled() -> None:
    scenario = Scenario()
    entries = [scenario.bob.data(put(scenario.task, "f", at)) for at in range(5)]
    outcome = scenario.node.receive(entries[1:])
    assert outcome.gaps == {(scenario.bob.author, 1)}  # type: ignore[attr-defined]
    assert scenario.node.replica.counts()["deferred"] == 4
    scenario.node.receive(entries[:1])
    assert scenario.node.replica.counts()["deferred"] == 0
    assert scenario.node.replica.port.row(scenario.bob.author, 1).seq == 6


@pytest.mark.parametrize("beyond", [0, 1])
def test_maximum_skew_is_applied_and_a_millisecond_more_is_parked(beyond: int) -> None:
    scenario = Scenario()
    ahead = pack(scenario.node.now.wall_ms + SKEW_MS_MAX + beyond, 0)
    before = scenario.node.replica.state_hash()
    scenario.node.receive([scenario.bob.data(put(scenario.task, "f", "soon"), hlc=ahead)])
    assert scenario.node.replica.counts()["parked"] == beyond
    assert (scenario.node.replica.state_hash() == before) is bool(beyond)


def test_future_entry_parks_only_its_tail_and_does_not_move_the_clock() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    scenario.node.receive([scenario.root.grant(carol)])
    ahead_ms = scenario.node.now.wall_ms + SKEW_MS_MAX + 1
    clock = scenario.node.replica.entry_store.clock.last
    child = create(scenario.task, own=(scenario.bob.author, 2))
    tail = [
        scenario.bob.data(put(scenario.task, "f", "later"), child, hlc=pack(ahead_ms, 0)),
        scenario.bob.data(put(scenario.task, "f", "last")),
    ]
    before = scenario.node.replica.state_hash()
    scenario.node.receive(tail)
    assert scenario.node.replica.counts()["parked"] == 2
    assert scenario.node.replica.state_hash() == before
    assert scenario.node.replica.entry_store.clock.last == clock
    # Its origins are still learned, and other logs continue.
    scenario.node.receive([carol.data(put(child.node, "g", 1), put(scenario.task, "g", 2))])
    assert scenario.node.replica.counts()["undecided"] == 0
    assert scenario.node.replica.state_hash() != before
    wake = scenario.node.replica.wake_mono_ms
    assert wake is not None and wake - scenario.node.now.mono_ms == 1
    scenario.node.reload()
    assert scenario.node.replica.counts()["parked"] == 2
    scenario.node.tick(1)
    scenario.node.run(scenario.node.replica.wake(scenario.node.now))
    assert scenario.node.replica.counts()["parked"] == 0
    assert scenario.node.replica.wake_mono_ms is None
    cell = scenario.node.replica.store.cell(scenario.task, (0, "f", 3))
    assert cell.value == "last"  # type: ignore[union-attr]
    assert scenario.node.replica.store.exists(child.node)


def test_a_node_does_not_learn_a_parked_stamp_from_its_own_next_write() -> None:
    scenario = Scenario()
    own_writer = raw_writer(scenario.mesh, "observer")
    scenario.node.receive([scenario.root.grant(own_writer)])
    future = pack(scenario.node.now.wall_ms + SKEW_MS_MAX * 2, 0)
    scenario.node.receive([scenario.bob.data(put(scenario.task, "f", "later"), hlc=future)])
    scenario.node.write(SetRegister(scenario.task, 0, "f", "mine"))
    assert scenario.node.log()[-1].header.hlc < future


def test_own_branches_elsewhere_stop_the_writer() -> None:
    scenario = Scenario()
    own_writer = raw_writer(scenario.mesh, "observer")
    scenario.node.receive([scenario.root.grant(own_writer)])
    scenario.node.write(SetRegister(scenario.task, 0, "f", "mine"))
    outcome = scenario.node.receive([own_writer.data(put(scenario.task, "f", "doubled home"))])
    assert outcome.own_branch  # type: ignore[attr-defined]
    assert scenario.node.replica.writer.blocked
