"""
Subscribers are notified of every change that a host applies, and of each creation once.

A subscriber reads only what it was notified of, so a missing or duplicate event is a bug that
comparing states cannot reveal. This checker simulates such a subscriber.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from capability.ids import WorknodeId
from crdt.cells import Cell, CounterCell, DotCell, RegisterCell
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from mesh.core.events import Event
    from mesh.worknode.state.store import Store
    from simulations.host import Host

#: One in this many items is followed, since each read costs as much as hashing it.
_ONE_IN: Final = 4


@define
class _Subscriber:
    """A simulated subscriber to change events: the hash of each item as it last read it."""

    hashes: dict[WorknodeId, int]
    created: set[int] = field(factory=set)


@define(eq=False)
class Events(Checker):
    """Checks that a subscriber who rereads items only on change events misses no change."""

    NAME: ClassVar[str] = "events"

    _subscribers: dict[int, _Subscriber] = field(factory=dict)

    def started(self, host: Host) -> None:
        # Replay at start-up emits no events: a returning subscriber has a cursor, but no state.
        self._subscribers[host.number] = _Subscriber(_hash_all(host.running.replica.store))

    def reloaded(self, host: Host) -> None:
        self.started(host)

    def emitted(self, host: Host, events: Sequence[Event]) -> None:
        subscriber = self._subscribers[host.number]
        store = host.running.replica.store
        for event in events:
            if _is_followed(event.node):
                subscriber.hashes[event.node] = _hash_node(store, event.node)
            if event.type == "node.created":
                creation = hash((event.node, event.actor, event.hlc))
                self.checks += 1
                if creation in subscriber.created:
                    self.fail(
                        host, f"the creation of item {event.node.hex()[:8]} is reported twice"
                    )
                subscriber.created.add(creation)

    def quiesced(self) -> None:
        for host in self.world.honest:
            # Events for applied entries follow the commit, and those for displaced nodes soon
            # after.
            if (
                host.is_committing
                or host.running.replica.entry_store.displacement_due_ms is not None
            ):
                continue
            hashes = self._subscribers[host.number].hashes
            for node, digest in _hash_all(host.running.replica.store).items():
                self.checks += 1
                if hashes.get(node, _NOTHING) != digest:
                    self.fail(host, f"emitted no event for a change of item {node.hex()[:8]}")


def _hash_all(store: Store) -> dict[WorknodeId, int]:
    return {node: _hash_node(store, node) for node in store.worknodes if _is_followed(node)}


def _is_followed(node: WorknodeId) -> bool:
    return node[-1] % _ONE_IN == 0


def _hash_node(store: Store, node: WorknodeId) -> int:
    """Hash an item's fields and parent; the hash is comparable only on the same host."""
    record = store.worknodes.get(node)
    if record is None:
        return _NOTHING
    cells = [(key, _hash_cell(cell)) for key, cell in record.cells.items() if not cell.empty()]
    if not cells and not record.creates:
        return _NOTHING
    return hash((frozenset(record.creates), frozenset(cells), store.parent(node)))


def _hash_cell(cell: Cell) -> int:
    match cell:
        case RegisterCell(hlc, at):
            return hash((hlc, at))
        case DotCell(dots):
            return hash(frozenset(dots))
        case CounterCell(total, writes):
            return hash((total, writes))


_NOTHING: Final = 0
