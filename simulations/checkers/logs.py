"""
Invariants of stored logs: causal order, no honest forks, and plausible timestamps.

An entry is stored only after its predecessor in its lane. This is checked at each commit, and for
the whole disk whenever a host starts.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from attrs import define, field

from capability.entry import LANE_DATA, Entry, Header
from capability.ids import ZERO_ID, NodeKey
from crdt.hlc import milliseconds
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.records import PutEntry, PutMeta, PutPending, Record
from mesh.replica.repair.recovery import META_RECOVER
from mesh.replica.state.entry_index import EntryTable
from mesh.replica.write.pending import decode_row
from mesh.replica.write.writer import Submitted
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from mesh.core.effects import Effect, Reply
    from mesh.core.events import Event
    from mesh.core.inputs import Input
    from simulations.host import Host

LaneKey = tuple[NodeKey, int]


@define
class _Disk:
    """An index of the entries on one host's disk. Hosts share keys to save memory."""

    headers: dict[bytes, Header] = field(factory=dict)
    #: The id of the last entry in each log.
    tips: dict[LaneKey, bytes] = field(factory=dict)
    #: (author, timestamp) of each entry.
    stamps: set[tuple[NodeKey, int]] = field(factory=set)


@define(eq=False)
class CausalOrder(Checker):
    """
    Checks that hosts store each entry only after its predecessor, with a later timestamp.

    No event may be emitted for an entry that is not stored. Timestamps ascend only within one lane:
    its first entry follows the genesis, and the founder's clock may be ahead.
    """

    NAME: ClassVar[str] = "causal order"

    _disks: dict[int, _Disk] = field(factory=dict)
    #: The keys of honest hosts, whose logs have no branches.
    _honest: set[NodeKey] = field(factory=set)
    #: Interned log keys and timestamps.
    _shared: dict[tuple[NodeKey, int], tuple[NodeKey, int]] = field(factory=dict)

    def started(self, host: Host) -> None:
        if host.is_honest:
            self._honest.add(host.signer.public)
        else:
            # This includes a host whose key now runs twice.
            self._honest.discard(host.signer.public)
        self._disks[host.number] = _Disk()
        for stored in host.disk.store.entries():
            self._add_entry(host, stored.entry)

    def reloaded(self, host: Host) -> None:
        self.started(host)

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        if host.is_honest:
            for record in records:
                if type(record) is PutEntry:
                    self._add_entry(host, record.entry)

    def _add_entry(self, host: Host, entry: Entry) -> None:
        disk = self._disks[host.number]
        header = entry.header
        key = (header.author, header.lane)
        intern = self._shared.setdefault
        before = disk.headers.get(header.prev)
        if header.seq == 1:
            mesh_id = host.running.replica.mesh_id
            follows = header.prev == (ZERO_ID if entry.id == mesh_id else mesh_id)
        else:
            follows = before is not None and before.seq == header.seq - 1
        if follows and header.author in self._honest and header.seq > 1:
            follows = disk.tips.get(key) == header.prev
        self.checks += 1
        if not follows and header.seq > host.running.replica.port.floor(*key):
            self.fail(host, f"{_name(entry)} is on disk without its predecessor")
        if before is not None and header.seq > 1 and header.hlc <= before.hlc:
            self.fail(host, f"{_name(entry)} has no later timestamp than its predecessor")
        disk.headers[entry.id] = header
        disk.tips[intern(key, key)] = entry.id
        stamp = (header.author, header.hlc)
        disk.stamps.add(intern(stamp, stamp))

    def emitted(self, host: Host, events: Sequence[Event]) -> None:
        if not host.is_honest:
            return
        stamps = self._disks[host.number].stamps
        for event in events:
            self.checks += 1
            # A correction, which reports a change of validity, has no author.
            if event.actor and (event.actor, event.hlc) not in stamps:
                self.fail(host, f"emitted a {event.type} event for a log entry that is not on disk")


@define(eq=False)
class NoFork(Checker):
    """Checks that no two hosts' copies of a position in an honest node's log ever differ."""

    NAME: ClassVar[str] = "no fork"

    _at: dict[tuple[NodeKey, int, int], bytes] = field(factory=dict)
    _honest: dict[NodeKey, int] = field(factory=dict)
    #: Hosts restored from an older copy. They may rewrite positions that they never sent.
    _restored: set[int] = field(factory=set)

    def started(self, host: Host) -> None:
        if host.is_honest:
            self._honest[host.signer.public] = host.number
        else:
            self._honest.pop(host.signer.public, None)

    def disk_replaced(self, host: Host, *, lost_data: bool = True) -> None:
        self._restored.add(host.number)
        author = host.signer.public
        stored_ids = set()
        for other in self.world.hosts:
            stored_ids |= {stored.entry.id for stored in other.disk.store.entries()}
        lost = [at for at, found in self._at.items() if at[0] == author and found not in stored_ids]
        for at in lost:
            del self._at[at]

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        for record in records:
            if type(record) is not PutEntry:
                continue
            header = record.entry.header
            author = self._honest.get(header.author)
            if author is None:
                continue
            position = (header.author, header.lane, header.seq)
            if author == host.number and author in self._restored:
                # It has not sent this entry; if it does, the other disks will reveal the fork.
                continue
            self.checks += 1
            if self._at.setdefault(position, record.entry.id) != record.entry.id:
                self.fail(
                    host, f"{_name(record.entry)} conflicts with another entry at its position"
                )


@define(eq=False)
class Timestamps(Checker):
    """
    Checks that a host's HLC timestamps ascend, even across restarts, and are not far ahead.

    Entries and buffered writes ascend separately, because a buffered write can get its timestamp
    while an earlier batch is still open. After a start, both exceed all earlier timestamps.

    A timestamp exceeds the host's wall clock only through observed timestamps, which are at most
    `SKEW_MS_MAX` ahead, or through a counter carry. It also exceeds everything that the host has
    applied, so a write replaces the value that was read, whatever the clocks read.
    """

    NAME: ClassVar[str] = "stamps"

    _wall_ms: int = 0
    #: The last timestamps of entries and of buffered writes, by host.
    _entries: dict[int, int] = field(factory=dict)
    _rows: dict[int, int] = field(factory=dict)
    #: The later of the two when the host last started.
    _floors: dict[int, int] = field(factory=dict)
    #: The latest timestamp of the other authors' entries that each host has applied.
    _applied: dict[int, int] = field(factory=dict)

    def started(self, host: Host) -> None:
        lasts = (self._entries, self._rows, self._floors)
        self._floors[host.number] = max(last.get(host.number, -1) for last in lasts)
        # If the clock was set back, more entries are now in the future.
        table = host.running.replica.table
        applied = (table.hlcs[n] for n in range(1, table.last + 1) if _is_applied(table, n))
        self._applied[host.number] = max(applied, default=-1)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        if host.is_honest:
            self._wall_ms = max(self._wall_ms, host.now.wall_ms)

    def disk_replaced(self, host: Host, *, lost_data: bool = True) -> None:
        # It cannot know the timestamps that it issued after the copy was made.
        for last in (self._entries, self._rows, self._floors):
            last.pop(host.number, None)

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        if not host.is_honest:
            return
        if any(type(record) is PutMeta and record.key == META_RECOVER for record in records):
            # Entries that were set aside keep their timestamps, and return one log at a time.
            own = [
                record.entry.header.hlc
                for record in records
                if type(record) is PutEntry and record.own
            ]
            self._entries.pop(host.number, None)
            for hlc in sorted(own):
                self._check_ascending(host, hlc, self._entries)
            return
        for record in records:
            if type(record) is PutEntry:
                hlc = record.entry.header.hlc
                if record.own:
                    self._check_issued(host, hlc, self._entries)
                elif _is_applied(host.running.replica.table, record.n):
                    self._applied[host.number] = max(hlc, self._applied.get(host.number, -1))
            elif type(record) is PutPending:
                self._check_issued(host, decode_row(record.data).hlc, self._rows)

    def answered(self, host: Host, reply: Reply) -> None:
        done = reply.value
        if isinstance(done, Submitted) and not done.entry and not done.created:
            self._check_not_ahead(host, done.hlc)

    def _check_issued(self, host: Host, hlc: int, last: dict[int, int]) -> None:
        """
        Check that a host's new HLC timestamp exceeds those it has applied, and its own in *last*.

        *last* is for either entries or buffered writes. The timestamp also must not be far ahead of
        every honest clock.
        """
        applied = self._applied.get(host.number, -1)
        self.require(
            host,
            f"issued timestamp {hlc}, which is not after the applied timestamp {applied}",
            that=hlc > applied,
        )
        self._check_ascending(host, hlc, last)

    def _check_ascending(self, host: Host, hlc: int, last: dict[int, int]) -> None:
        before = max(last.get(host.number, -1), self._floors.get(host.number, -1))
        self.require(
            host,
            f"issued timestamp {hlc}, which is not after its earlier one, {before}",
            that=hlc > before,
        )
        last[host.number] = hlc
        self._check_not_ahead(host, hlc)

    def _check_not_ahead(self, host: Host, hlc: int) -> None:
        ahead_ms = milliseconds(hlc) - self._wall_ms
        near = ahead_ms <= SKEW_MS_MAX + 1 or not host.is_honest
        self.require(
            host, f"timestamp {hlc} is {ahead_ms} ms ahead of every honest clock", that=near
        )


def _is_applied(table: EntryTable, n: int) -> bool:
    """Whether entry *n* is a valid data entry that is not future-dated."""
    return table.lanes[n] == LANE_DATA and table.should_apply(n)


def _name(entry: Entry) -> str:
    header = entry.header
    return f"log entry {header.author.hex()[:8]}/{header.lane}/{header.seq}"
