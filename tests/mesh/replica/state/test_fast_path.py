"""Applying plain register writes in bulk is byte-identical to applying them one by one."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from capability import permissions
from capability.bodies import CAVEAT_FIELDS, CAVEAT_SEQ
from capability.entry import Entry
from capability.ids import root_worknode
from capability.verifier import data_of
from mesh.replica.state import entry_store
from mesh.replica.state.fast_path import PlainFold, may_write_fields
from mesh.replica.state.fold import entry_info
from tests.mesh.replica.raw_writer import create, put, raw_writer, root_writer
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import Mesh, Node, new_mesh, node_of


@pytest.fixture(autouse=True)
def _columns_for_every_body(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("capability.data_body.COLUMN_OPS_MIN", 0)


PERMS = (permissions.ALL, permissions.MEMBER, permissions.READ | permissions.OWN, permissions.PLAN)
CAVEATS: tuple[tuple[tuple[int, object], ...], ...] = (
    (),
    ((CAVEAT_SEQ, 3),),
    ((CAVEAT_FIELDS, ("status", "title")),),
)


def random_entries(random: Random) -> tuple[Mesh, list[Entry]]:
    mesh = new_mesh()
    root, author = root_writer(mesh), raw_writer(mesh, "author")
    grant = root.grant(author, perms=random.choice(PERMS), caveats=random.choice(CAVEATS))
    outside = create(b"\x00" * 16, shared=b"x").node
    creates = [create(root_worknode(mesh.id), shared=b"%d" % i) for i in range(4)]
    creates.append(create(root_worknode(mesh.id), own=(author.author, 1)))
    nodes = [op.node for op in creates]
    entries = [grant, root.data(*creates[:4]), author.data(creates[4])]
    for _ in range(6):
        clean = random.random() < 0.5
        known = nodes if clean else [*nodes, outside]
        operations = [
            put(
                random.choice(known),
                random.choice(("status", "title", "note")),
                random.choice(("a", "b", 1, True, None, b"x", (0, "list"))),
                ns=0 if clean else random.randrange(7),
                age=0 if random.random() < 0.7 else random.randrange(1 << 40),
            )
            for _ in range(random.randrange(1, 8))
        ]
        if random.random() < 0.3:
            operations.insert(random.randrange(len(operations)), creates[random.randrange(5)])
        entries.append(author.data(*operations))
    return mesh, entries


class NoFastPath:
    """A fast path that declines every entry, so that operations are applied one by one."""

    def fold(self, *_: object) -> None:
        return None


def observed(node: Node) -> tuple[object, ...]:
    fold, store = node.replica.entry_store.fold, node.replica.store
    records = {at: (r.updated, r.cells) for at, r in store.worknodes.items()}
    state = (node.replica.state_hash(), records, fold.refused, fold.waiting)
    return (*state, node.store.events(0, 9999))


@pytest.mark.full
@given(st.integers(0, 1 << 32))
def test_bulk_apply_equals_individual_apply(number: int) -> None:
    mesh, entries = random_entries(Random(number))
    in_bulk, single = node_of(mesh, mesh.root), node_of(mesh, mesh.root)
    single.replica.entry_store.fold._plain = NoFastPath()  # type: ignore[assignment]
    Random(number).shuffle(entries)
    for node in (in_bulk, single):
        node.receive(entries)
    assert observed(in_bulk) == observed(single)
    events = in_bulk.store.events(0, 9999)
    assert [repr(e) for e in events] == [repr(e) for e in single.store.events(0, 9999)]


@pytest.mark.parametrize("number", range(20))
def test_caches_may_be_cleared_at_any_time(number: int, monkeypatch: pytest.MonkeyPatch) -> None:
    mesh, entries = random_entries(Random(number))
    roomy = node_of(mesh, mesh.root)
    roomy.receive(entries)
    monkeypatch.setattr("mesh.worknode.state.origins._WITHIN_MAX", 1)
    monkeypatch.setattr(entry_store, "_RECENT_MAX", 1)
    narrow = node_of(mesh, mesh.root)
    for entry in entries:
        narrow.receive([entry])
    assert observed(narrow) == observed(roomy)
    narrow.reload()
    assert narrow.replica.state_hash() == roomy.replica.state_hash()
    assert len(narrow.replica.entry_store.recent) <= 1
    assert narrow.replica.entry_store.fold.origins._within_count <= 1


# The fast path must be taken where possible: the result is the same, at a tenth of the cost.


def test_fields_are_valid_if_each_is_permitted() -> None:
    scenario = Scenario()
    authority = scenario.node.replica.entry_store.ledger.authority(
        scenario.bob.leaf, scenario.bob.author
    )
    assert authority is not None
    for fields, is_valid in (
        ({(0, "f"), (1, "g"), (2, "h")}, True),
        ({(0, "f"), (5, "own")}, False),
        ({(0, "f"), (6, "setting")}, False),
    ):
        assert may_write_fields(authority, fields, session=b"", seq=1) is is_valid


def test_bulk_apply_works_down_to_the_earliest_timestamp() -> None:
    scenario = Scenario()
    hlc = scenario.bob.tips[1][2] + 1
    store, ledger = scenario.node.replica.store, scenario.node.replica.entry_store.ledger
    authority = ledger.authority(scenario.bob.leaf, scenario.bob.author)
    assert authority is not None
    for age, fields in ((0, ["f", "g"]), (hlc, ["f", "g"]), (hlc + 1, None)):
        writes = put(scenario.task, "f", 1, age=age), put(scenario.task, "g", 2)
        entry = scenario.bob.twin().data(*writes, hlc=hlc)
        data, n = data_of(entry), scenario.node.replica.table.append(entry.id, entry.header)
        assert data is not None
        written = PlainFold(store).fold(
            entry_info(n, entry), data, authority, store.authorization_origins()
        )
        assert (written and list(written)) == (fields and [(scenario.task, f) for f in fields])


def test_fast_path_is_used_only_if_the_whole_entry_applies() -> None:
    scenario = Scenario()
    seen: list[int] = []

    class Seeing(NoFastPath):
        def fold(self, *_: object) -> None:
            seen.append(1)

    fold = scenario.node.replica.entry_store.fold
    fold._plain = Seeing()  # type: ignore[assignment]
    other = create(scenario.top, shared=b"other")
    scenario.node.receive([scenario.root.data(other, put(other.node, "g", 1))])
    seen.clear()
    scenario.node.receive([scenario.bob.data(put(scenario.task, "f", 1), put(other.node, "f", 1))])
    assert len(seen) == 1
    # Rebuilding one Worknode applies only its own creation as a whole entry.
    fold.fold_again([other.node])
    assert len(seen) == 2
    fold.fold_again([scenario.task, other.node])
    entries = {*fold.touching(scenario.task), *fold.touching(other.node)}
    assert len(seen) == 2 + sum(fold.data_at(n).registers is not None for n in entries)
