"""The entry store, while a commit is in progress in another thread."""

from __future__ import annotations

from attrs import evolve

from capability.bodies import LIMIT_VOID_SUFFIX, Pin, PinRow
from capability.data_body import Data
from capability.entry import KIND_PIN, LANE_AUTHORITY, LANE_DATA, Entry
from capability.ids import root_worknode
from capability.ops import NS_PLAIN
from capability.verifier import Verifier, data_of
from crdt.hlc import pack
from mesh.core.effects import Persist
from mesh.core.inputs import EVENTUAL, Submit
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.writes import SetRegister
from mesh.replica.replica import Replica
from tests.mesh.replica.checks import observable_state, observer
from tests.mesh.replica.raw_writer import create, put, raw_writer
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import new_mesh, node_of


def test_entry_is_indexed_once_at_every_stage_of_its_commit() -> None:
    mesh = new_mesh()
    root_node = node_of(mesh, mesh.root)
    root = root_worknode(mesh.id)
    root_node.write(SetRegister(root, NS_PLAIN, "notes", "before"))
    before = root_node.replica.entry_store.touching(root)
    assert len(before) == 1

    write = SetRegister(root, NS_PLAIN, "notes", "now")
    effects = root_node.replica.submit(Submit(99, (write,), EVENTUAL, ""), root_node.now)
    effects += root_node.replica.seal()
    uncommitted = root_node.replica.entry_store.touching(root)
    assert uncommitted == [*before, before[-1] + 1]
    # The transaction has ended, but the engine does not know yet; readers can run in between.
    root_node.store.commit([r for e in effects if isinstance(e, Persist) for r in e.records])
    assert root_node.replica.entry_store.touching(root) == uncommitted
    root_node.replica.entry_store.committed()
    assert root_node.replica.entry_store.touching(root) == uncommitted


def test_log_with_a_different_head_has_a_different_row() -> None:
    """Even though its author, unlike another, was not dropped and none of its entries arrived."""
    scenario = Scenario(new_mesh("short", limits=((LIMIT_VOID_SUFFIX, 3),)))
    carol = raw_writer(scenario.mesh, "carol")
    twin = scenario.bob.twin()
    erin = raw_writer(scenario.mesh, "erin")
    grants = [
        scenario.root.grant(carol),
        scenario.bob.grant(carol.author),
        scenario.bob.grant(erin),
    ]
    lost = erin.data(put(scenario.task, "g", 1))
    own = carol.data(put(scenario.task, "f", 0))
    others = [carol.data(put(scenario.task, "f", at), leaf=grants[1].id) for at in range(1, 6)]
    scenario.node.receive([*grants, own, *others, lost])
    port = scenario.node.replica.port
    assert port.row(carol.author, LANE_DATA).seq == 6
    # Its issuer has forked, so the second grant and everything derived from it are invalid.
    scenario.node.receive([twin.pin(scenario.first)])
    assert port.row(carol.author, LANE_DATA).seq == 4
    table = scenario.node.replica.table
    required = [bool(table.required[table.number[e.id]]) for e in (own, *others, lost)]
    assert required == [True] * 4 + [False] * 3
    before = observable_state(scenario.node)
    scenario.node.reload()
    assert observable_state(scenario.node) == before
    other = observer(scenario.mesh)
    other.receive([e for e in scenario.node.log()[1:] if e not in others[3:]])
    assert other.replica.port.roots() == scenario.node.replica.port.roots()


def test_pin_of_several_logs_applies_to_each() -> None:
    scenario = Scenario()
    writers = [raw_writer(scenario.mesh, name) for name in ("carol", "dave", "erin")]
    scenario.node.receive([scenario.root.grant(writer) for writer in writers])
    tips, creates = [], []
    for writer in writers:
        twin = writer.twin()
        creates.append(create(scenario.top, shared=writer.author))
        tips.append(writer.data(creates[-1]))
        scenario.node.receive([tips[-1], twin.data(put(scenario.task, "f", 1))])
    table, store = scenario.node.replica.table, scenario.node.replica.store
    assert [table.required[table.number[tip.id]] for tip in tips] == [0, 0, 0]
    rows = sorted((PinRow(tip.header.author, None, (1, tip.id)) for tip in tips), key=_author)
    scenario.node.receive([scenario.root.write(KIND_PIN, Pin(tuple(rows), 0).encode())])
    assert [table.required[table.number[tip.id]] for tip in tips] == [1, 1, 1]
    assert all(op.node in store.origins for op in creates)


def _author(row: PinRow) -> bytes:
    return row.author


def test_future_stamp_is_parked_only_in_data_logs_of_others() -> None:
    scenario = Scenario()
    entry_store, now = scenario.node.replica.entry_store, scenario.node.now.wall_ms
    for lane, ahead_ms, is_applied in (
        (LANE_DATA, SKEW_MS_MAX, True),
        (LANE_DATA, SKEW_MS_MAX + 1, False),
        (LANE_AUTHORITY, SKEW_MS_MAX, True),
        (LANE_AUTHORITY, SKEW_MS_MAX + 1, True),
    ):
        header = evolve(scenario.first.header, lane=lane, hlc=pack(now + ahead_ms, 0))
        n = entry_store.table.append(bytes([ahead_ms % 256, lane]) * 16, header)
        before = entry_store.clock.last
        assert entry_store.observe(n, header, wall_ms=now) is is_applied
        assert (n in entry_store.table.parked) is not is_applied
        # The clock does not advance to a future timestamp.
        seen = ahead_ms == SKEW_MS_MAX
        assert entry_store.clock.last == (max(before, header.hlc) if seen else before)
        entry_store.author, other = header.author, entry_store.author
        assert entry_store.observe(n, header, wall_ms=now)
        entry_store.author, entry_store.clock.last = other, before


def test_reapplied_entries_are_read_through_the_verifier() -> None:
    scenario = Scenario()
    seen: list[Entry] = []

    def data(entry: Entry) -> Data | None:
        seen.append(entry)
        return data_of(entry)

    node = scenario.node
    entry_store = Replica.load(
        node.store, signer=node.signer, now=node.now, verifier=Verifier(data=data)
    ).entry_store
    seen.clear()
    entry_store.fold.fold_again([scenario.task])
    assert seen == [scenario.first]
