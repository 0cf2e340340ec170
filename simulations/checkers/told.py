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
    from mesh.worknode.store import Store
    from simulations.host import Host

#: One in this many Worknodes is followed, since each read costs as much as hashing it.
_ONE_IN: Final = 4


@define
class _Follower:
    """The hashes of what one subscriber has read since its host last started."""

    sights: dict[WorknodeId, int]
    created: set[int] = field(factory=set)


@define(eq=False)
class Told(Checker):
    """At rest, the state that each subscriber last read is the current state."""

    NAME: ClassVar[str] = "events"

    _followers: dict[int, _Follower] = field(factory=dict)

    def started(self, host: Host) -> None:
        # Replay at start-up emits no events: a returning subscriber has a cursor, but no state.
        self._followers[host.number] = _Follower(_look(host.running.replica.store))

    def emitted(self, host: Host, events: Sequence[Event]) -> None:
        follower, store = self._followers[host.number], host.running.replica.store
        for event in events:
            if _is_followed(event.node):
                follower.sights[event.node] = _sight(store, event.node)
            if event.type == "node.created":
                creation = hash((event.node, event.actor, event.hlc))
                self.checks += 1
                if creation in follower.created:
                    self.object(host, f"the creation of {event.node.hex()[:8]} is reported twice")
                follower.created.add(creation)

    def quiesced(self) -> None:
        for host in self.world.honest:
            # Events for applied entries follow the commit, and those for displaced nodes soon
            # after.
            if host.is_committing or host.running.replica.held.places_due_ms is not None:
                continue
            sights = self._followers[host.number].sights
            for node, sight in _look(host.running.replica.store).items():
                self.checks += 1
                if sights.get(node, _NOTHING) != sight:
                    self.object(host, f"no event for a change of {node.hex()[:8]}")


def _look(store: Store) -> dict[WorknodeId, int]:
    return {node: _sight(store, node) for node in store.worknodes if _is_followed(node)}


def _is_followed(node: WorknodeId) -> bool:
    return node[-1] % _ONE_IN == 0


def _sight(store: Store, node: WorknodeId) -> int:
    """Hash a Worknode's content and position, using the host's cheap local dots."""
    record = store.worknodes.get(node)
    if record is None:
        return _NOTHING
    cells = [(key, _mark(cell)) for key, cell in record.cells.items() if not cell.empty()]
    if not cells and not record.creates:
        return _NOTHING
    return hash((frozenset(record.creates), frozenset(cells), store.parent(node)))


def _mark(cell: Cell) -> int:
    match cell:
        case RegisterCell(hlc, at):
            return hash((hlc, at))
        case DotCell(dots):
            return hash(frozenset(dots))
        case CounterCell(total, writes):
            return hash((total, writes))


_NOTHING: Final = 0
