"""A node restored from a backup never signs a buffered write that it had already signed."""

from __future__ import annotations

import pytest

from crdt.cells import LOG
from mesh.core.inputs import LOCAL
from mesh.core.records import PutMeta
from mesh.core.writes import Append, Create, Increment
from mesh.replica.repair.startup_rows import META_STARTUP_ROWS
from mesh.replica.write.pending import META_EARLY
from mesh.replica.write.writer import Submitted
from mesh.worknode.lookup import reading
from simulations.disk import Disk
from simulations.doctor import repair
from simulations.host import Host
from simulations.run import is_settled, recover
from simulations.watch import Watcher
from simulations.world import World

pytestmark = pytest.mark.full


class CreatedIds(Watcher):
    """Collects the ids of the tree items that simulated hosts create."""

    def __init__(self) -> None:
        self.created: list[bytes] = []

    def answered(self, host: object, reply: object) -> None:
        value = getattr(reply, "value", None)
        if isinstance(value, Submitted):
            self.created += value.created


def three_hosts() -> tuple[World, bytes]:
    world, recorder = World(seed=4), CreatedIds()
    world.watch.add(recorder)
    world.spawn(3)
    world.run(until_s=8)
    root = world.hosts[0].running.replica.store.root
    world.submit(world.hosts[0], Create(root, "task", nonce=bytes(16)))
    world.run(until_s=10)
    return world, recorder.created[0]


def isolated_with_pending_row() -> tuple[World, bytes]:
    """Restart the third of the simulated hosts in isolation, with a buffered write on its disk."""
    world, node = three_hosts()
    host = world.hosts[2]
    world.submit(host, Increment(node, 0, "spent", 3), level=LOCAL)
    world.run(until_s=11)
    host.die()
    world.partition({0, 1}, {2})
    host.start()
    world.run(until_s=12)
    return world, node


@pytest.mark.parametrize("alone_s", [0.0, 25.0])
@pytest.mark.parametrize("more", [0, 2])
def test_signed_row_is_not_signed_again(alone_s: float, more: int) -> None:
    world, node = three_hosts()
    host = world.hosts[2]
    world.submit(host, Increment(node, 0, "spent", 3), level=LOCAL)
    world.submit(host, Append(node, 0, "notes", "once"), level=LOCAL)
    world.run(until_s=11)
    backup = host.disk.copy()
    assert backup.store.pending()
    for _ in range(more):
        # These merge into the row, so the signed one is later and larger than the backup's.
        world.submit(host, Increment(node, 0, "spent", 5), level=LOCAL)
    world.run(until_s=30)
    assert is_settled(world)
    assert not host.disk.store.pending()
    host.die()
    host.disk.replace(backup.store)
    world.doctor.start()
    if alone_s:
        world.partition({0, 1}, {2}, during=(world.now_s, world.now_s + alone_s))
    host.start()
    world.run(until_s=world.now_s + alone_s + 30)
    recover(world)
    for other in world.hosts:
        fields = reading.read_fields(other.running.replica, node)
        assert fields.total(0, "spent") == 3 + 5 * more
    store = world.hosts[0].running.replica.store
    notes = [value for _, value in store.cell(node, (0, "notes", LOG)).dots.values()]
    assert notes == ["once"]


def test_unsigned_rows_are_signed_after_a_peer_reports() -> None:
    world, node = three_hosts()
    host = world.hosts[2]
    world.submit(host, Increment(node, 0, "spent", 3), level=LOCAL)
    world.run(until_s=11)
    host.die()
    world.partition({0, 1}, {2}, during=(11.0, 40.0))
    host.start()
    world.run(until_s=12)
    world.submit(host, Increment(node, 0, "spent", 4), level=LOCAL)
    world.submit(host, Increment(node, 0, "lines", 1), level=LOCAL)
    world.run(until_s=39)
    # The row found at start-up waits for a peer, as do later writes to its field. Writes to other
    # fields are signed at once.
    assert [row.write.name for row in host.running.replica.pending.of_node(node)] == ["spent"] * 2
    assert len(host.disk.store.pending()) == 2
    recover(world)
    assert not host.disk.store.pending()
    for other in world.hosts:
        assert reading.read_fields(other.running.replica, node).total(0, "spent") == 7


def test_peer_new_to_this_log_reports_when_it_has_caught_up() -> None:
    world = World(seed=9)
    recorder = CreatedIds()
    world.watch.add(recorder)
    world.spawn(2)
    world.run(until_s=8)
    first, host = world.hosts
    world.partition({0}, {1}, during=(8.0, 40.0))
    root = host.running.replica.store.root
    world.run(until_s=14)
    world.submit(host, Create(root, "task", nonce=bytes(16)))
    world.run(until_s=15)
    world.submit(host, Increment(recorder.created[0], 0, "spent", 3), level=LOCAL)
    world.run(until_s=16)
    host.die()
    host.start()
    world.run(until_s=60)
    assert not host.disk.store.pending()
    recover(world)
    assert reading.read_fields(first.running.replica, recorder.created[0]).total(0, "spent") == 3


def restore_isolated(world: World, host: Host, backup: Disk) -> None:
    """Restore a host from *backup*, and start it while it can reach no peer."""
    host.die()
    host.disk.replace(backup.store)
    world.doctor.start()
    world.partition({0, 1}, {2})
    host.start()
    world.run(until_s=world.now_s + 1)


def notes_of(host: Host, node: bytes) -> list[object]:
    return [value for _, _, value in reading.log(host.running.replica, node, 0, "notes")]


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("more", [0, 2])
def test_a_row_that_an_operation_signed_offline_appears_once(more: int, is_restarted: bool) -> None:
    world, node = three_hosts()
    host = world.hosts[2]
    world.submit(host, Increment(node, 0, "spent", 3), level=LOCAL)
    world.submit(host, Append(node, 0, "notes", "once"), level=LOCAL)
    world.run(until_s=11)
    backup = host.disk.copy()
    for _ in range(more):
        world.submit(host, Increment(node, 0, "spent", 5), level=LOCAL)
    world.run(until_s=30)
    restore_isolated(world, host, backup)
    # A write to the rows' Worknode signs them too, before any peer has reported.
    world.submit(host, Append(node, 0, "notes", "own"))
    world.submit(host, Increment(node, 0, "spent", 100))
    world.run(until_s=world.now_s + 1)
    assert not host.disk.store.pending()
    world.submit(host, Append(node, 0, "notes", "later"), level=LOCAL)
    world.run(until_s=world.now_s + 20)
    if is_restarted:
        host.die()
        host.start()
    recover(world)
    for other in world.hosts:
        assert reading.read_fields(other.running.replica, node).total(0, "spent") == 103 + 5 * more
        assert notes_of(other, node) == ["once", "own", "later"]


def test_a_row_that_was_only_signed_offline_is_not_lost() -> None:
    world, node = three_hosts()
    host = world.hosts[2]
    world.submit(host, Increment(node, 0, "spent", 3), level=LOCAL)
    world.submit(host, Append(node, 0, "notes", "once"), level=LOCAL)
    world.run(until_s=11)
    backup = host.disk.copy()
    # The log continues and is replicated, but the rows are lost with the disk.
    world.submit(host, Create(host.running.replica.store.root, "task", nonce=bytes(16)))
    world.run(until_s=12)
    assert is_settled(world) and host.disk.store.pending()
    restore_isolated(world, host, backup)
    world.submit(host, Append(node, 0, "notes", "own"))
    world.run(until_s=world.now_s + 1)
    assert not host.disk.store.pending()
    recover(world)
    for other in world.hosts:
        assert reading.read_fields(other.running.replica, node).total(0, "spent") == 3
        assert notes_of(other, node) == ["once", "own"]


@pytest.mark.parametrize("more", [0, 2])
@pytest.mark.parametrize("is_overlaid", [False, True])
def test_copy_of_a_waiting_home_signs_nothing_twice(is_overlaid: bool, more: int) -> None:
    world, node = isolated_with_pending_row()
    host = world.hosts[2]
    world.submit(host, Increment(node, 0, "lines", 1), level=LOCAL)
    world.submit(host, Append(node, 0, "notes", "once"), level=LOCAL)
    world.run(until_s=13)
    backup = host.disk.copy()
    assert len(backup.store.pending()) == 3
    for _ in range(more):
        world.submit(host, Increment(node, 0, "lines", 5), level=LOCAL)
    recover(world)
    restore_isolated(world, host, backup)
    if is_overlaid:
        world.submit(host, Append(node, 0, "notes", "own"))
    world.run(until_s=world.now_s + 25)
    recover(world)
    for other in world.hosts:
        assert reading.read_fields(other.running.replica, node).total(0, "spent") == 3
        assert reading.read_fields(other.running.replica, node).total(0, "lines") == 1 + 5 * more
        assert notes_of(other, node) == ["once", "own"][: 1 + is_overlaid]


def test_a_startup_row_is_never_signed_after_a_later_write_to_its_cell() -> None:
    # Otherwise the later write would be mistaken for the merged row, and the row dropped.
    world, node = isolated_with_pending_row()
    host = world.hosts[2]
    world.submit(host, Increment(node, 0, "spent", 4), level=LOCAL)
    world.submit(host, Append(node, 0, "notes", "elsewhere"), level=LOCAL)
    world.run(until_s=39)
    assert len(host.disk.store.pending()) == 2
    host.die()
    repair(host)
    host.start()
    recover(world)
    for other in world.hosts:
        assert reading.read_fields(other.running.replica, node).total(0, "spent") == 7
        assert notes_of(other, node) == ["elsewhere"]


@pytest.mark.parametrize("marker", [b"\xc1", b"\xa1x", bytes(99)])
def test_unreadable_early_entries_marker_names_no_entries(marker: bytes) -> None:
    world, node = three_hosts()
    host = world.hosts[2]
    host.die()
    host.disk.store.commit([PutMeta(META_EARLY, marker)])
    host.start()
    recover(world)
    assert host.running.replica.store.exists(node)
    assert host.disk.store.meta(META_EARLY) is None


@pytest.mark.parametrize("marker", [b"\xc1", b"\xa1x", bytes(99)])
def test_unreadable_marker_holds_back_all_rows(marker: bytes) -> None:
    world, node = three_hosts()
    host = world.hosts[2]
    world.submit(host, Increment(node, 0, "spent", 3), level=LOCAL)
    world.run(until_s=11)
    host.die()
    host.disk.store.commit([PutMeta(META_STARTUP_ROWS, marker)])
    host.start()
    assert host.running.replica.pending.startup_until == max(host.running.replica.pending.rows)
    recover(world)
    assert reading.read_fields(host.running.replica, node).total(0, "spent") == 3
