"""What the keeper has pruned, and the replica that it would have if it had never pruned."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from random import Random
from typing import TYPE_CHECKING

from attrs import define, field

from capability.entry import Entry
from capability.ids import WorknodeId
from mesh.core.records import PutEntry, PutMeta, PutProof, Record
from mesh.engine.engine import EngineConfig
from mesh.replica.pruning.choice import Choice, is_task
from mesh.replica.state.fold import touched_by
from mesh.replica.state.load import read_proof, stored_pruning
from mesh.replica.write.genesis import META_MESH
from simulations.disk import Disk
from simulations.host import Host
from simulations.watch import Watcher

if TYPE_CHECKING:
    from mesh.replica.pruning.rewrite import Rewrite
    from simulations.world import World


def generation_of(host: Host) -> int:
    """Return the generation of the order that a running host has followed, or 0."""
    order = host.running.machines.prunings.own
    return 0 if order is None else order.generation


@define(eq=False)
class History(Watcher):
    """Records each pruning as the keeper swaps it in."""

    world: World
    #: The choice of each generation, from the first.
    choices: list[Choice] = field(factory=list)
    #: The generation that first pruned each item, and each task.
    items: dict[WorknodeId, int] = field(factory=dict)
    tasks: dict[WorknodeId, int] = field(factory=dict)
    #: Every entry up to the floors, as it was signed.
    settled: dict[bytes, Entry] = field(factory=dict)
    #: The entries that list a head which was gone or unsettled when the keeper needed it.
    lacking_heads: list[bytes] = field(factory=list)
    #: How often the run reached each case of interest.
    reached: Counter[str] = field(factory=Counter)
    _unpruned: Host | None = None

    def swapping(self, host: Host, rewrite: Rewrite) -> None:
        self._count(host, rewrite)
        if rewrite.composed is None:
            return
        choice = rewrite.composed.choice
        self.choices.append(choice)
        for node in choice.items:
            self.items.setdefault(node, len(self.choices))
            if is_task(rewrite.old.store, node):
                self.tasks.setdefault(node, len(self.choices))
        below = {}
        for stored in host.disk.store.entries():
            header = stored.entry.header
            floor = choice.floors.seq((header.author, header.lane))
            if stored.n <= choice.floors.last and header.seq <= floor:
                below[stored.entry.id] = stored.entry
        self._note_missing_heads(below)
        for entry in below.values():
            self.settled.setdefault(entry.id, entry)

    def _note_missing_heads(self, log: Mapping[bytes, Entry]) -> None:
        for entry in log.values():
            data = None if entry.id in self.settled else self.world.decoder.data(entry)
            if data is not None and not log.keys() >= set(data.refs[: data.nheads]):
                self.lacking_heads.append(entry.id)

    def _count(self, host: Host, rewrite: Rewrite) -> None:
        manifest = rewrite.pruning.manifest
        reached = self.reached
        if rewrite.composed is None:
            reached["orders followed"] += 1
            reached["orders skipped"] += rewrite.pruning.order.generation - generation_of(host) - 1
        else:
            departed = {author for author, _ in manifest.departed}
            reached["prunings"] += 1
            reached["items pruned"] += len(rewrite.composed.choice.items)
            reached["items erased"] += len(rewrite.composed.erased)
            reached["runners dropped"] += sum(h.signer.public in departed for h in self.world.hosts)
        for key, (seq, tip) in manifest.floors.items():
            if (lane := rewrite.old.ledger.lane(*key)) is None:
                continue
            last = min(seq, len(lane))
            if lane.fork_seq is not None:
                reached["forks settled" if lane.fork_seq <= seq else "forks carried"] += 1
            elif rewrite.composed is None and lane.at(last) not in (tip, *self.settled):
                reached["forks settled"] += 1

    def is_pruned(self, entry: Entry, node: WorknodeId) -> bool:
        """Whether some pruning was meant to remove the operations of *entry* on an item."""
        key = (entry.header.author, entry.header.lane)
        seq = entry.header.seq
        return any(node in it.items and seq <= it.floors.seq(key) for it in self.choices)

    def log_of(self, host: Host) -> dict[bytes, Entry]:
        """Return the entries on a host's disk as they were signed, and those that it has pruned."""
        log = {}
        if pruning := stored_pruning(host.disk.store):
            followed = self.choices[: pruning.order.generation]
            for entry in self.settled.values():
                key = entry.header.author, entry.header.lane
                if any(entry.header.seq <= it.floors.seq(key) for it in reversed(followed)):
                    log[entry.id] = entry
        for stored in host.disk.store.entries():
            log.setdefault(stored.entry.id, stored.entry)
        return log

    def unpruned(self) -> Host:
        """At rest, return a host outside the network that has the keeper's whole log."""
        if self._unpruned is not None:
            return self._unpruned
        world = self.world
        keeper = self.world.hosts[0]
        disk = Disk()
        self._note_missing_heads({it.entry.id: it.entry for it in keeper.disk.store.entries()})
        records: list[Record] = [PutMeta(META_MESH, keeper.running.replica.mesh_id)]
        for n, entry in enumerate(self.log_of(keeper).values(), 1):
            records.append(PutEntry(n, entry, touched_by(world.decoder.data(entry)), own=False))
        for data in keeper.disk.store.proofs():
            header = read_proof(data)[0].header
            records.append(PutProof(header.author, header.lane, data))
        disk.store.commit(records)
        host = self._unpruned = Host(world, -1, "unpruned", "", keeper.signer, disk, Random(0))
        host.load(EngineConfig(host.name), keeper.now)
        return host
