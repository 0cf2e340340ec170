"""
The invariants of pruning, checked beside a replica that never prunes (`History.unpruned`).

`agreement` makes all honest hosts equal at rest, so those checks read only the keeper. The
comparisons have these exemptions:

- A branch that lost a fork below the floors is on neither replica, and neither are the late entries
  of a dropped ephemeral member.
- An item that has been below a stub may have another parent, and other gates.
- A result that causally follows an entry with a pruned head may wait for a review that it would not
  have needed. Skipping a review that it would have needed is a violation.
- A late write may wait without effect if its author has left the mesh before its stub arrived.
- After a revocation, more may be spent than on the unpruned replica. Claims without a usage report
  are not compared, since a pruned rival claim may decide whether they count.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from capability import ops
from capability.boxes import is_encrypted
from capability.data_body import encode_payload
from capability.entry import LANE_DATA, Entry
from capability.ids import TRASH, WorknodeId
from crdt.cells import (
    COUNTER,
    LOG,
    REGISTER,
    SET,
    CounterCell,
    DotCell,
    RegisterCell,
    dot,
    dot_entry,
)
from crdt.codec import Value
from mesh.core.records import PutEntry, PutSnapshot, Record
from mesh.replica.enforcement import Enforcement
from mesh.replica.pruning.choice import is_task
from mesh.replica.pruning.safeguards import PruningRefused
from mesh.replica.replica import Replica
from mesh.replica.state.causality import has_seen
from mesh.worknode.decisions.approval import unmet_gates
from mesh.worknode.state.record import STUB
from mesh.worknode.state.store import Store
from simulations.checkers.checker import Checker
from simulations.checkers.task_state import view_task
from simulations.pruned_history import History, generation_of

if TYPE_CHECKING:
    from mesh.core.errors import MeshError
    from mesh.replica.pruning.rewrite import Rewrite
    from simulations.host import Host


@define(eq=False)
class _PruningChecker(Checker):
    history: History = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.history = self.world.one(History)


@define(eq=False)
class KeptItems(_PruningChecker):
    """Checks that an item which no pruning chose is as on a replica that never prunes."""

    NAME: ClassVar[str] = "kept items"

    def quiesced(self) -> None:
        keeper = self.world.hosts[0]
        whole = self.history.unpruned()
        store = keeper.running.replica.store
        other = whole.running.replica.store
        for node in sorted({store.root, *store.origins, *other.origins} - {*self.history.items}):
            if _lacks_origin(store, other, node, self.history):
                continue  # `LateWrites` decides whether it may wait for a stub.
            shown = self._facts(keeper, node)
            expected = self._facts(whole, node)
            if any(it in self.history.items for it in _ever_above(other, node)):
                # A stub has neither the earlier moves nor the gates of its item.
                for name in ("parent", "lacks approval"):
                    shown[name] = expected[name]
            if shown["lacks approval"] and self._is_in_doubt(whole.running.replica, node):
                expected["lacks approval"] = True
            for name in {**shown, **expected}:
                found = shown.get(name)
                wanted = expected.get(name)
                what = f"item {node.hex()[:8]} has the {name} {found}, but {wanted} without pruning"
                self.require(keeper, what, that=found == wanted)

    def _is_in_doubt(self, whole: Replica, task: WorknodeId) -> bool:
        """Whether a pruned head hides which gates the task's author had seen."""
        unmet = unmet_gates(whole.store, task)
        entries = whole.entry_store
        late = (whole.table.number[it] for it in self.history.lacking_heads)
        return unmet is not None and any(has_seen(entries, dot_entry(unmet.dot), n) for n in late)

    def _facts(self, host: Host, node: WorknodeId) -> dict[str, object]:
        """Return an item's fields and all that its stage follows from."""
        replica = host.running.replica
        store = host.running.replica.store
        creation = store.creation(node)
        task = view_task(host, node)
        facts: dict[str, object] = {
            "creation": creation and creation[1],
            "parent": store.parent(node),
            "course": task and (task.status, task.holder, task.result, task.outcomes),
            "lacks approval": Enforcement(replica).is_unapproved(node),
        }
        secrets = sorted({secret for choice in self.history.choices for secret in choice.secrets})
        facts.update((str(key), _masked(value, secrets)) for key, value in _cells(store, node))
        return facts


def _masked(value: Value, secrets: Sequence[str]) -> str:
    text = repr(value)
    for secret in secrets:
        text = text.replace(secret, "*" * len(secret))
    return text


def _cells(store: Store, node: WorknodeId) -> Iterator[tuple[object, Value]]:
    record = store.worknodes.get(node)
    for key, cell in record.cells.items() if record else ():
        match cell:
            case RegisterCell(hlc, at, value):
                yield key, (store.dot_id(at), hlc, value)
            case DotCell(dots) if dots:
                yield key, tuple(sorted((store.dot_id(at), *added) for at, added in dots.items()))
            case CounterCell(total, writes):
                yield key, (total, writes)


def _ever_above(store: Store, node: WorknodeId) -> list[WorknodeId]:
    """Return an item, every parent that it has had, and theirs."""
    found = [node]
    for item in found:
        origin = store.origins.get(item)
        record = store.worknodes.get(item)
        parents = [origin.parent] if origin else []
        parents += [move.parent for move in record.moves.values()] if record else []
        found += [it for it in dict.fromkeys(parents) if it not in found]
    return found


def _lacks_origin(store: Store, whole: Store, node: WorknodeId, history: History) -> bool:
    """Whether the item, or one below which it was created, is pruned and has no stub."""
    while (origin := whole.origins.get(node)) is not None:
        if node in history.items and node not in store.origins:
            return True
        node = origin.parent
    return False


@define(eq=False)
class LateWrites(_PruningChecker):
    """Checks that each operation of an honest host shows, unless a pruning chose to remove it."""

    NAME: ClassVar[str] = "late writes"

    def quiesced(self) -> None:
        keeper = self.world.hosts[0]
        whole = self.history.unpruned()
        honest = {host.signer.public for host in self.world.honest}
        replica = keeper.running.replica
        other = whole.running.replica
        for entry in (it.entry for it in whole.disk.store.entries()):
            if entry.header.author not in honest:
                continue
            for index, op in enumerate(self.world.decoder.operations(entry)):
                if op is None or self.history.is_pruned(entry, op.node):
                    continue
                if _shows(other, entry, index, op):
                    self.history.reached["late writes"] += op.node in self.history.items
                    what = f"the write {op.payload} to item {op.node.hex()[:8]} does not show"
                    self.require(keeper, what, that=_shows(replica, entry, index, op))
                    if isinstance(op.payload, ops.Create) and op.payload.kind == STUB:
                        self.history.reached["stubs"] += 1
                    if _is_last_restore(other, entry, op):
                        what = f"item {op.node.hex()[:8]} was restored, but is archived again"
                        self.require(keeper, what, that=replica.store.parent(op.node) != TRASH)


def _is_last_restore(whole: Replica, entry: Entry, op: ops.Op) -> bool:
    """Whether an operation moves its item to the root, and only stubs have moved it since."""
    if not isinstance(op.payload, ops.Move) or op.payload.parent != whole.store.root:
        return False
    record = whole.store.worknodes[op.node]
    creating = {whole.table.ids[dot_entry(at)] for at in record.creates}
    asked = [move.key for move in record.moves.values() if move.key[3] not in creating]
    return bool(asked) and max(asked)[3] == entry.id and record.moves[max(asked)].parent != TRASH


def _shows(replica: Replica, entry: Entry, index: int, op: ops.Op) -> bool:
    """Whether an operation has left its trace on an item that exists."""
    store = replica.store
    n = replica.table.number.get(entry.id)
    if n is None or not store.exists(op.node) or op.node not in store.worknodes:
        return False
    record = store.worknodes[op.node]
    at = dot(n, index)
    write = op.payload
    match write:
        case ops.Create():
            return at in record.creates
        case ops.Move():
            return any(key[3:] == (entry.id, index) for key in record.moves)
        case ops.Register(ns, name):
            cell = record.cells.get((ns, name, REGISTER))
            return isinstance(cell, RegisterCell) and cell.dot == at
        case ops.SetAdd(ns, name) | ops.Append(ns, name):
            cell = record.cells.get((ns, name, LOG if isinstance(write, ops.Append) else SET))
            return isinstance(cell, DotCell) and at in cell.dots
        case ops.Increment(ns, name):
            return (ns, name, COUNTER) in record.cells
    return any(step.at == at for step in record.steps)


@define(eq=False)
class NoRerun(_PruningChecker):
    """Checks that a host which has pruned a task never has it as a task again."""

    NAME: ClassVar[str] = "no rerun"

    def started(self, host: Host) -> None:
        self._check(host, list(self.history.tasks))

    def reloaded(self, host: Host) -> None:
        self.started(host)

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        self._check(host, [node for it in records if type(it) is PutEntry for node in it.touched])

    def swapping(self, host: Host, rewrite: Rewrite) -> None:
        prunings = host.running.machines.prunings
        floors = rewrite.pruning.manifest.floors
        heads = host.running.replica.port.own_heads
        is_behind = any(heads(author)[lane] < seq for (author, lane), (seq, _) in floors.items())
        if is_behind and rewrite.pruning.order in prunings.offers.values():
            what = "hands out tasks, although it has missed pruned entries"
            self.require(host, what, that=prunings.holds_claims())

    def _check(self, host: Host, nodes: Sequence[WorknodeId]) -> None:
        for node in nodes:
            if 0 < self.history.tasks.get(node, 0) <= generation_of(host):
                is_back = is_task(host.running.replica.store, node)
                self.require(host, f"has the pruned task {node.hex()[:8]} again", that=not is_back)


@define(eq=False)
class Erased(_PruningChecker):
    """Checks that erased text is in nothing up to a pruning's floors, and in no later stub."""

    NAME: ClassVar[str] = "erased"

    def swapping(self, host: Host, rewrite: Rewrite) -> None:
        generation = rewrite.pruning.order.generation
        for choice in self.history.choices[:generation]:
            for stored in rewrite.target.entries() if choice.secrets else ():
                header = stored.entry.header
                if header.seq <= choice.floors.seq((header.author, header.lane)):
                    self._check(host, stored.entry, choice.secrets)

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        for record in records:
            if type(record) is PutEntry and record.own:
                for choice in self.history.choices[: generation_of(host)]:
                    self._check(host, record.entry, choice.secrets)

    def _check(self, host: Host, entry: Entry, secrets: Sequence[str]) -> None:
        opened = self.world.decoder.operations(entry) if secrets and is_encrypted(entry) else ()
        body = entry.body + b"".join(encode_payload(op.payload) for op in opened if op)
        for secret in secrets:
            self.checks += 1
            if secret.strip("*") and secret.encode() in body:
                self.fail(host, f"stores the erased text {secret!r}")


@define(eq=False)
class WholeDatabase(_PruningChecker):
    """
    Checks that the new database is complete at the rename, after which a host may crash.

    It has the manifest's entries and every later one of an honest host. Its snapshot gives the
    same state as its log.
    """

    NAME: ClassVar[str] = "whole database"

    def swapping(self, host: Host, rewrite: Rewrite) -> None:
        manifest = rewrite.pruning.manifest
        ids = [it.entry.id for it in rewrite.target.entries()]
        has_kept = b"".join(ids).startswith(manifest.kept)
        self.require(host, "the new database lacks a kept entry", that=has_kept)
        authors = {it.signer.public for it in (host, *self.world.honest)}
        later = {
            entry.id
            for entry in (it.entry for it in host.disk.store.entries())
            if entry.header.author in authors
            and entry.header.seq > manifest.floor(entry.header.author, entry.header.lane)
        }
        self.require(host, "the new database lacks a later entry", that=later <= set(ids))

    def quiesced(self) -> None:
        host = self.world.random.choice(self.world.honest)
        store = host.disk.copy().store
        verifier = self.world.decoder.verifier
        for source in ("snapshot", "log"):
            loaded = Replica.load(store, signer=host.signer, now=host.now, verifier=verifier)
            loaded.wake(host.now)
            is_same = loaded.state_hash() == host.running.replica.state_hash()
            self.require(host, f"loads another state from its {source}", that=is_same)
            store.commit([PutSnapshot(0, b"")])

    def reloaded(self, host: Host) -> None:
        is_used = host.running.replica.entry_store.saved_n > 0
        self.require(host, "cannot load the snapshot of its new database", that=is_used)


@define(eq=False)
class NoResidue(_PruningChecker):
    """Checks that pruned work leaves only its keys behind, so that disk and memory level off."""

    NAME: ClassVar[str] = "no residue"

    def swapping(self, host: Host, rewrite: Rewrite) -> None:
        manifest = rewrite.pruning.manifest
        named = {rewrite.new.store.root}
        gone = self.history.choices[rewrite.pruning.order.generation - 1].items
        for entry in (it.entry for it in rewrite.target.entries()):
            key = (entry.header.author, entry.header.lane)
            seq = entry.header.seq
            nodes = {op.node for op in self.world.decoder.operations(entry) if op}
            named |= nodes
            self.require(host, "keeps a departed lane", that=key not in manifest.departed)
            if key[1] == LANE_DATA and seq <= manifest.floor(*key):
                is_needed = bool(nodes) or seq == manifest.floor(*key)
                self.require(host, "keeps an entry without operations", that=is_needed)
                self.require(host, "keeps a write to a pruned item", that=nodes.isdisjoint(gone))
        is_lean = named.issuperset(rewrite.new.store.origins)
        self.require(host, "has an item in memory that no entry names", that=is_lean)


@define(eq=False)
class OrderFollowed(_PruningChecker):
    """Checks that no honest host refuses an order, and that each ends on the last one."""

    NAME: ClassVar[str] = "order followed"

    def pruning_failed(self, host: Host, error: MeshError) -> None:
        if host.is_honest:
            self.require(host, error.message, that=not isinstance(error, PruningRefused))

    def quiesced(self) -> None:
        for host in self.world.honest:
            is_last = generation_of(host) == len(self.history.choices)
            self.require(host, "has not followed the last order", that=is_last)
            holds = host.running.machines.prunings.holds_claims()
            self.require(host, "still hands out no tasks", that=not holds)


CLASSES: Final = (KeptItems, LateWrites, NoRerun, Erased, WholeDatabase, NoResidue, OrderFollowed)
