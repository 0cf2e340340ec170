"""
A simulated operator who runs `mesh doctor --repair` on hosts that need it, after a delay.

A node with unreadable entries is rebuilt from the rest, and one whose own log is shorter than its
peers' copies is recovered. Both use the production code (`mesh.replica.repair.rebuild`), without
files and checksums.

A repaired node writes nothing until every member has reported how much of the node's log it stores.
Members that are not hosts, or never connect to it, never do. When only those remain and the log is
recovered, the operator ends the wait (`--accept-absent`).

The operator starts checking only after a fault that may need a repair.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from attrs import define

from capability.entry import Entry, decode_signed_header
from capability.errors import CapabilityError
from capability.form import record
from capability.ids import NodeKey
from crdt.codec import decode
from mesh.core.records import PutEvents, PutMeta
from mesh.replica.repair.rebuild import RebuildResult, SalvagedHome, rebuild
from mesh.replica.repair.recovery import (
    META_BLOCKED,
    META_RECOVER,
    META_SET_ASIDE,
    WAIT_FOR_ALL,
    WAIT_FOR_ONE,
)
from mesh.replica.repair.startup_rows import META_STARTUP_ROWS
from mesh.replica.write.genesis import META_MESH, META_MESH_NAME, META_NAME
from mesh.replica.write.pending import META_EARLY

if TYPE_CHECKING:
    from simulations.disk import Store
    from simulations.host import Host
    from simulations.world import World

#: How often the operator checks, in µs. It is short because a run lasts only minutes.
ROUND_US: Final = 10_000_000
#: The metadata keys of a node's database. Source: `mesh.storage.salvage`.
_METAS: Final = (
    META_MESH,
    META_NAME,
    META_MESH_NAME,
    "join_seed",
    "join_chain",
    "tickets_peers",
    "sent",
    META_BLOCKED,
    META_RECOVER,
    META_SET_ASIDE,
    META_STARTUP_ROWS,
    META_EARLY,
)
_PROOF_BYTES_MAX: Final = 2048


@define(eq=False)
class Doctor:
    """A simulated operator who periodically repairs hosts with damaged or outdated disks."""

    world: World
    #: The number of disks repaired.
    repairs: int = 0
    _is_started: bool = False

    def start(self) -> None:
        """Start checking the hosts periodically for needed repairs; idempotent."""
        if not self._is_started:
            self._is_started = True
            self.world.after(ROUND_US, self._round)

    def _round(self) -> None:
        for host in self.world.hosts:
            if not host.is_honest or host.is_gone or host.is_paused:
                continue
            if host.disk.unreadable and not host.is_up:
                self._repair(host)
            elif host.is_up and _is_write_blocked(host.disk.store):
                host.die()
                self._repair(host)
            elif host.is_up and _is_stuck_waiting(host):
                host.die()
                # It has all of its log that any host has, so one peer's report is now enough.
                host.disk.store.commit((PutMeta(META_RECOVER, WAIT_FOR_ONE),))
                host.start()
        self.world.after(ROUND_US, self._round)

    def _repair(self, host: Host) -> None:
        self.repairs += 1
        repair(host)
        host.start()


def _is_write_blocked(store: Store) -> bool:
    """
    Whether a node has stopped writing because its copy of its own log is outdated.

    A node that finds this out, as after a restore from a backup, sets a flag in its database, since
    a new entry could reuse a sequence number. Returns False once a repair of that log has started.
    """
    return store.meta(META_BLOCKED) is not None and store.meta(META_RECOVER) is None


def _is_stuck_waiting(host: Host) -> bool:
    """Whether a recovering host waits only for members that will never report to it."""
    recovery = host.running.replica.recovery
    if not recovery.is_active or recovery.mode == WAIT_FOR_ONE or host.is_committing:
        return False
    absent = set(recovery.absent())
    hosts = [h for h in host.world.hosts if h.signer.public in absent and not h.is_gone]
    is_stuck = bool(absent) and not any(_can_connect(host, other) for other in hosts)
    return is_stuck and recovery.has_all_reported() and _has_whole_log(host, hosts)


def _can_connect(host: Host, other: Host) -> bool:
    """Whether two hosts can connect: one knows or can discover the other's address."""
    knows_address = other.address in host.hints or host.address in other.hints
    return knows_address or host.is_open or other.is_open


def _has_whole_log(host: Host, others: Sequence[Host]) -> bool:
    """
    Whether *host* stores every entry of its own logs that any of *others* stores.

    The disks are compared directly, as by an operator who inspects each machine.
    """
    author = host.signer.public
    theirs = {
        stored.entry.id
        for other in others
        for stored in other.disk.store.entries()
        if stored.entry.header.author == author
    }
    return len(host.disk.store.entries_by_id(tuple(theirs))) == len(theirs)


def repair(host: Host) -> RebuildResult:
    """Replace a stopped host's disk with one rebuilt from the readable data."""
    assert not host.is_up, f"cannot repair {host.name} while it is running"
    store = host.disk.store
    lost = host.disk.unreadable
    mesh_id = store.meta(META_MESH)
    assert mesh_id is not None, "the disk has lost its mesh id, which no fault removes"
    verifier = host.world.decoder.verifier

    def is_signed(entry: Entry) -> bool:
        try:
            verifier.check(entry, mesh_id)
        except CapabilityError:
            return False
        return True

    metas = {key: store.meta(key) for key in _METAS}
    remains = SalvagedHome(
        mesh_id=mesh_id,
        entries=[stored.entry for stored in store.entries() if stored.n not in lost],
        meta={key: value for key, value in metas.items() if value is not None},
        pending=store.pending(),
        peers=store.peers(),
        proofs=[_proof(data) for data in store.proofs()],
        unreadable=len(lost),
        is_damaged=bool(lost),
    )
    rebuilt = rebuild(remains, author=host.signer.public, mode=WAIT_FOR_ALL, is_signed=is_signed)
    new = host.world.make_store()
    new.commit(rebuilt.records)
    new.commit((PutEvents(tuple(store.events(0, store.last_cursor()))),))
    host.disk.replace(new)
    host.world.watch.disk_replaced(host, lost_data=bool(lost))
    # From now on it waits for all members.
    host.was_restored = False
    return rebuilt


def _proof(data: bytes) -> tuple[NodeKey, int, bytes]:
    halves = record(decode(data, size_max=_PROOF_BYTES_MAX), 2, "fork proof")
    header = decode_signed_header(halves[0]).header
    return header.author, header.lane, data
