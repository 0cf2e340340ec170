"""Disk faults: full, slow, damaged, restored from a backup, and crashes during a commit."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import frozen

from mesh.core.effects import Effect, Persist
from mesh.core.records import PutSnapshot
from simulations.faults.sampling import (
    draw_hosts,
    duration_us,
    has_recovered_log,
    is_expendable,
    log_uniform,
    running,
)
from simulations.host import RESTART_US, CrashPoint
from simulations.strike import Strike

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

#: The delay per commit, in µs: from a busy hard disk to a resetting controller.
SLOW_US: Final = (20_000, 2_000_000)
#: Entries lost in one corruption: a page or two of the log.
UNREADABLE_MAX: Final = 8
#: The age of a backup when it is restored, in seconds.
BACKUP_S: Final = (1.0, 60.0)
#: The duration of a restore, in µs.
RESTORE_US: Final = 20_000_000
_SEEDS: Final = 1 << 32


@frozen
class Full:
    """A fault that fills a host's disk, so that its commits and write requests all fail."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, 1))

    def begin(self, world: World, strike: Strike) -> None:
        host = world.hosts[strike.hosts[0]]
        # The host counts each failed commit as one occurrence.
        host.disk.full_faults += 1
        world.fault_state[strike] = host

    def end(self, world: World, strike: Strike) -> None:
        host = world.fault_state.pop(strike, None)
        if host is not None:
            host.disk.full_faults = max(0, host.disk.full_faults - 1)


@frozen
class Slow:
    """Each commit takes `amount` µs longer."""

    def draw(self, random: Random, hosts: int) -> Strike:
        amount = round(log_uniform(random, *SLOW_US))
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, 1), amount)

    def begin(self, world: World, strike: Strike) -> None:
        disk = world.hosts[strike.hosts[0]].disk
        disk.slow_us += strike.amount
        world.fault_state[strike] = disk

    def end(self, world: World, strike: Strike) -> None:
        disk = world.fault_state.pop(strike, None)
        if disk is not None:
            disk.slow_us = max(0, disk.slow_us - strike.amount)


@frozen
class CrashInCommit:
    """
    A fault that crashes a host during its next disk commit of at least *records* records.

    No reply or message follows. *keeps* decides whether the commit survives. A torn commit survives
    entirely or not at all, as the underlying database guarantees.
    """

    records: int
    keeps: bool | None

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, 0, "", draw_hosts(random, hosts, 1))

    def begin(self, world: World, strike: Strike) -> None:
        for host in running(world, strike.hosts):
            host.crash_point = CrashPoint(strike.kind, self.records, self.keeps)

    def end(self, world: World, strike: Strike) -> None:
        """Do nothing: the host's supervisor restarts it."""


@frozen
class Damage:
    """
    A power loss destroys some entries; `amount` seeds which.

    The host does not start until it is repaired. The genesis is spared, because a home without it
    cannot be repaired and must rejoin with a new key. So is a restored home that has not met a peer
    yet: its writes keep their log positions, so it too would need a new key.
    """

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, 0, "", draw_hosts(random, hosts, 1), random.randrange(_SEEDS))

    def begin(self, world: World, strike: Strike) -> None:
        for host in running(world, strike.hosts):
            last = host.disk.store.last_n()
            if last < 2 or not (has_recovered_log(host) and _may_lose_data(world, host)):
                continue
            world.watch.fault_injected(strike.kind)
            host.may_lack_own_entries = True
            host.die(is_power_loss=True)
            random = Random(strike.amount)
            first = random.randint(2, last)
            lost = range(first, min(last, first + random.randrange(UNREADABLE_MAX)) + 1)
            host.disk.unreadable |= frozenset(lost)
            world.doctor.start()

    def end(self, world: World, strike: Strike) -> None:
        """Do nothing: the repair restarts the host."""


@frozen
class Snapshot:
    """
    A fault that crashes a host just after it writes a state snapshot, from which it restarts.

    The store detects a damaged snapshot by its checksum, so that case equals having none.
    """

    is_damaged: bool

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, 0, "", draw_hosts(random, hosts, 1))

    def begin(self, world: World, strike: Strike) -> None:
        for host in running(world, strike.hosts):
            if host.is_committing:
                # A snapshot is never written before the entries that it covers.
                continue
            effects = host.running.replica.snapshot(least=1)
            host.die()
            for snapshot in _snapshots(effects):
                world.watch.fault_injected(strike.kind)
                stored = PutSnapshot(0, b"") if self.is_damaged else snapshot
                host.disk.store.commit((stored,))
            world.after(RESTART_US, host.restart, host.incarnation)

    def end(self, world: World, strike: Strike) -> None:
        """Do nothing: the host's supervisor restarts it."""


def _snapshots(effects: Sequence[Effect]) -> list[PutSnapshot]:
    written = [record for e in effects if isinstance(e, Persist) for record in e.records]
    return [record for record in written if isinstance(record, PutSnapshot)]


@frozen
class RestoreBackup:
    """
    A fault that backs up a host's disk, and later restores that outdated backup.

    A restored node learns the length of its own log from the first peer that it meets. If that peer
    lacks part of the log, a fork is unavoidable. A host that is restored while any other lacks part
    of its log is therefore no longer treated as honest.
    """

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random, *BACKUP_S), "", draw_hosts(random, hosts, 1))

    def begin(self, world: World, strike: Strike) -> None:
        for host in running(world, strike.hosts):
            world.fault_state[strike] = (host, host.disk.copy())

    def end(self, world: World, strike: Strike) -> None:
        host, backup = world.fault_state.pop(strike, (None, None))
        if host is None or host.disk.unreadable:
            return
        if host.disk.store.last_n() == backup.store.last_n() or not _may_lose_data(world, host):
            return
        if host.is_honest and not _is_replicated(world, host):
            if not is_expendable(world, host):
                return
            host.is_honest = False
        world.watch.fault_injected(strike.kind)
        host.was_restored = True
        host.may_lack_own_entries = True
        host.die(is_power_loss=True)
        host.disk.replace(backup.store)
        world.watch.disk_replaced(host)
        world.doctor.start()
        world.after(RESTORE_US, host.restart, host.incarnation)


def _may_lose_data(world: World, host: Host) -> bool:
    """
    Whether a fault may destroy data on *host*: no other host is refetching its own lost log.

    Such a host might need entries of which this one has the only copy.
    """
    return all(has_recovered_log(other) for other in world.honest if other is not host)


def _is_replicated(world: World, host: Host) -> bool:
    """Whether all other hosts are honest, undamaged, and store every entry by *host*."""
    author = host.signer.public
    own = {s.entry.id for s in host.disk.store.entries() if s.entry.header.author == author}
    return all(
        other.is_honest
        and not other.disk.unreadable
        and len(other.disk.store.entries_by_id(tuple(own))) == len(own)
        for other in world.hosts
        if other is not host and not other.is_gone
    )


COMMIT_LOST: Final = CrashInCommit(1, keeps=False)
COMMIT_KEPT: Final = CrashInCommit(1, keeps=True)
TORN_COMMIT: Final = CrashInCommit(3, keeps=None)
