"""Which of a home's own entries are set aside when it is rebuilt."""

from __future__ import annotations

import copy

import pytest
from attrs import evolve

from capability.entry import Entry, verify_entry
from capability.errors import CapabilityError
from crdt.codec import encode
from mesh.core.errors import StorageError
from mesh.core.records import PutEntry, PutMeta, PutPeer, PutPending, PutProof
from mesh.core.writes import Create
from mesh.replica.repair import rebuild as rebuilding
from mesh.replica.repair.rebuild import RebuildResult, SalvagedHome, rebuild, sent_heights
from mesh.replica.repair.recovery import (
    META_BLOCKED,
    META_RECOVER,
    META_SET_ASIDE,
    WAIT_FOR_ALL,
    WAIT_FOR_ONE,
    encode_set_aside,
)
from mesh.storage.memory import MemoryStore
from tests.mesh.replica.raw_writer import put, raw_writer
from tests.mesh.replica.scenario import Scenario
from tests.mesh.swarm import check
from tests.mesh.swarm.host import Host
from tests.mesh.swarm.world import World


def rebuilt(host: Host, *, is_damaged: bool = False, **meta: bytes) -> RebuildResult:
    mesh_id = host.store.meta("mesh_id")
    assert mesh_id is not None

    def is_signed(entry: object) -> bool:
        try:
            verify_entry(entry, mesh_id)  # type: ignore[arg-type]
        except CapabilityError:
            return False
        return True

    sent = host.store.meta("sent")
    remains = SalvagedHome(
        mesh_id=mesh_id,
        entries=[stored.entry for stored in host.store.entries()],
        meta={**({"sent": sent} if sent is not None else {}), **meta},
        pending=host.store.pending(),
        peers=host.store.peers(),
        proofs=(),
        unreadable=0,
        is_damaged=is_damaged,
    )
    author = host.signer.public
    return rebuild(remains, author=author, mode=WAIT_FOR_ALL, is_signed=is_signed)


def restored_host() -> tuple[World, Host]:
    """Return Bob, restored to before his first entry, after he wrote one that no peer has."""
    world = World(seed=3)
    world.join("bob", by="ann")
    check.converges(world)
    bob = world.hosts["bob"]
    backup = copy.deepcopy(bob.store)
    root = bob.engine.replica.store.root
    assert bob.write(Create(root, "task", b"one")).error is None
    check.converges(world)
    world.partition(["ann"], ["bob"])
    bob.die()
    bob.store = backup
    bob.events.clear()
    bob.start()
    assert bob.write(Create(root, "task", b"two")).error is None
    return world, bob


def test_intact_home_without_a_sent_mark_has_sent_nothing() -> None:
    _, bob = restored_host()
    assert bob.store.meta("sent") is None
    result = rebuilt(bob)
    assert result.kept == 1
    assert result.entries == bob.store.last_n() - 1
    assert META_RECOVER in {getattr(record, "key", "") for record in result.records}


def test_unreadable_sent_mark_assumes_entries_were_sent() -> None:
    _, bob = restored_host()
    result = rebuilt(bob, sent=b"\xc1")
    assert result.kept == 0
    assert result.entries == bob.store.last_n()


def test_damaged_home_keeps_entries_that_extend_its_log() -> None:
    _, bob = restored_host()
    assert rebuilt(bob, is_damaged=True).kept == 0


def test_the_genesis_stays_in_its_place() -> None:
    world = World(seed=3)
    ann = world.hosts["ann"]
    assert ann.store.meta("sent") is None
    result = rebuilt(ann)
    store = MemoryStore()
    store.commit(result.records)
    assert store.entry(1) == ann.store.entry(1)


# Built directly: the salvaged contents of Bob's home, with his first entry and two more.


def salvaged_home(scenario: Scenario, *entries: Entry, **overrides: object) -> SalvagedHome:
    fields = {
        "mesh_id": scenario.mesh.id,
        "entries": [*scenario.node.log(), *entries],
        "meta": {"sent": encode((0, 9)), "name": b"bob"},
        "pending": [(4, b"row")],
        "peers": [(b"p" * 32, b"peer")],
        "proofs": [(b"a" * 32, 1, b"proof")],
        "unreadable": 0,
        "is_damaged": False,
    }
    return SalvagedHome(**(fields | overrides))  # type: ignore[arg-type]


def rebuild_as_bob(
    scenario: Scenario, salvaged: SalvagedHome, *, signed: bool = True
) -> RebuildResult:
    author = scenario.bob.author
    return rebuild(salvaged, author=author, mode=WAIT_FOR_ONE, is_signed=lambda entry: signed)


def metas(result: RebuildResult) -> dict[str, bytes]:
    return {r.key: r.value for r in result.records if isinstance(r, PutMeta)}


def logged(result: RebuildResult) -> list[bytes]:
    return [r.entry.id for r in result.records if isinstance(r, PutEntry)]


def test_intact_home_is_copied_completely() -> None:
    scenario = Scenario()
    result = rebuild_as_bob(scenario, salvaged_home(scenario))
    entries = [r for r in result.records if isinstance(r, PutEntry)]
    assert [(r.n, r.entry, r.own) for r in entries] == [
        (n, entry, entry.header.author == scenario.bob.author)
        for n, entry in enumerate(scenario.node.log(), start=1)
    ]
    assert [set(r.touched) for r in entries] == [set(), set(), {scenario.task}]
    assert (result.entries, result.kept, result.unreadable, result.waits) == (3, 0, 0, True)
    assert metas(result) == {
        "sent": encode((0, 9)),
        "name": b"bob",
        "mesh_id": scenario.mesh.id,
        META_RECOVER: WAIT_FOR_ONE,
    }
    assert result.records[-3:] == (
        PutPending(4, b"row"),
        PutPeer(b"p" * 32, b"peer"),
        PutProof(b"a" * 32, 1, b"proof"),
    )


def test_unsent_own_entries_are_set_aside() -> None:
    scenario = Scenario()
    extra = [scenario.bob.data(put(scenario.task, "f", at)) for at in range(2)]
    grant = scenario.bob.grant(b"k" * 32)
    meta = {"sent": encode((0, 2))}
    result = rebuild_as_bob(scenario, salvaged_home(scenario, *extra, grant, meta=meta))
    assert (result.entries, result.kept) == (4, 2)
    assert metas(result)[META_SET_ASIDE] == encode_set_aside([extra[1], grant])
    assert extra[0].id in logged(result)
    # A damaged home may have lost entries in between, so none that fits the log is set aside.
    damaged = rebuild_as_bob(
        scenario, salvaged_home(scenario, *extra, grant, meta=meta, is_damaged=True)
    )
    assert (damaged.entries, damaged.kept) == (6, 0)


def test_out_of_order_entries_are_placed_correctly() -> None:
    scenario = Scenario()
    extra = [scenario.bob.data(put(scenario.task, "f", at)) for at in range(3)]
    salvaged = salvaged_home(scenario)
    shuffled = evolve(salvaged, entries=[extra[2], extra[0], *reversed(salvaged.entries), extra[1]])
    result = rebuild_as_bob(scenario, shuffled)
    assert (result.entries, result.kept) == (6, 0)
    numbers = [r.n for r in result.records if isinstance(r, PutEntry)]
    assert numbers == list(range(1, 7))


def test_only_own_disconnected_entries_are_kept() -> None:
    scenario = Scenario()
    scenario.bob.data(put(scenario.task, "f", 1))
    own_entry = scenario.bob.data(put(scenario.task, "f", 2))
    carol = raw_writer(scenario.mesh, "carol").data(put(scenario.task, "f", 3))
    result = rebuild_as_bob(scenario, salvaged_home(scenario, own_entry, carol, is_damaged=True))
    assert metas(result)[META_SET_ASIDE] == encode_set_aside([own_entry])
    assert (result.entries, result.kept) == (3, 1)


def test_signed_entries_set_aside_by_an_earlier_repair_are_kept() -> None:
    scenario = Scenario()
    set_aside = scenario.bob.data(put(scenario.task, "f", 1))
    meta = {"sent": encode((0, 9)), META_SET_ASIDE: encode_set_aside([set_aside, scenario.first])}
    salvaged = salvaged_home(scenario, meta=meta)
    assert metas(rebuild_as_bob(scenario, salvaged))[META_SET_ASIDE] == encode_set_aside(
        [set_aside]
    )
    assert META_SET_ASIDE not in metas(rebuild_as_bob(scenario, salvaged, signed=False))
    broken = evolve(salvaged, meta={**meta, META_SET_ASIDE: b"\xc1"}, unreadable=2)
    result = rebuild_as_bob(scenario, broken)
    assert (result.unreadable, result.kept) == (3, 0)
    assert META_SET_ASIDE not in metas(result)


def lone_founder(scenario: Scenario, **overrides: object) -> SalvagedHome:
    """Return a founder's home with the genesis and the entries of its only member."""
    root = scenario.root.data(put(scenario.task, "f", 1))
    fields = {"entries": [scenario.mesh.genesis, root], "peers": (), "meta": {}}
    return salvaged_home(scenario, **(fields | overrides))


def rebuild_as_founder(scenario: Scenario, salvaged: SalvagedHome) -> RebuildResult:
    author = scenario.root.author
    return rebuild(salvaged, author=author, mode=WAIT_FOR_ALL, is_signed=lambda entry: True)


def test_home_without_known_peers_does_not_wait() -> None:
    scenario = Scenario()
    blocked = {META_BLOCKED: b"because", META_RECOVER: b"", "sent": encode((0, 0))}
    salvaged = lone_founder(scenario, meta=blocked, entries=[scenario.mesh.genesis])
    result = rebuild_as_founder(scenario, salvaged)
    assert not result.waits
    assert metas(result) == {"sent": encode((0, 0)), "mesh_id": scenario.mesh.id}
    for extra in (
        {"peers": [(b"p" * 32, b"peer")]},
        {"unreadable": 1},
        {"meta": {"sent": encode((1, 0))}},
        {"meta": {"sent": b"\xc1"}},
        {"is_damaged": True, "meta": {}},
        {"is_damaged": True, "entries": scenario.node.log()[:2]},
        # There is another member, although nothing was sent and nothing is set aside.
        {"is_damaged": True, "entries": scenario.node.log()[:2], "meta": {"sent": encode((0, 0))}},
        {"entries": scenario.node.log()[:2]},
    ):
        result = rebuild_as_founder(scenario, evolve(salvaged, **extra))
        assert result.waits, extra
        assert metas(result)[META_RECOVER] == WAIT_FOR_ALL


def test_lone_founder_waits_if_own_entries_are_set_aside() -> None:
    scenario = Scenario()
    result = rebuild_as_founder(scenario, lone_founder(scenario))
    assert (result.entries, result.kept, result.waits) == (1, 1, True)


def test_sent_marks_are_two_numbers_or_unknown() -> None:
    scenario = Scenario()

    def marks(data: bytes | None, *, is_damaged: bool = False) -> tuple[int, int] | None:
        meta = {} if data is None else {"sent": data}
        return sent_heights(salvaged_home(scenario, meta=meta, is_damaged=is_damaged))

    assert marks(encode((3, 4))) == (3, 4)
    assert marks(None) == (0, 0)
    assert marks(None, is_damaged=True) is None
    for bad in (b"\xc1", encode(3), encode((3,)), encode((3, 4, 5)), encode(("3", 4))):
        assert marks(bad) is None
    assert marks(encode((3, b"4"))) is None
    assert marks(encode((3, "4" * 80))) is None


def test_set_aside_entries_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = Scenario()
    extra = scenario.bob.data(put(scenario.task, "f", 1))
    salvaged = salvaged_home(scenario, extra, meta={"sent": encode((0, 1))})
    size = len(encode_set_aside([extra]))
    monkeypatch.setattr(rebuilding, "SET_ASIDE_BYTES_MAX", size)
    assert rebuild_as_bob(scenario, salvaged).kept == 1
    monkeypatch.setattr(rebuilding, "SET_ASIDE_BYTES_MAX", size - 1)
    with pytest.raises(StorageError, match="1 unreplicated local log entries") as caught:
        rebuild_as_bob(scenario, salvaged)
    assert caught.value.hint
