"""
Subscribers hear of each change that a host folds, and of no creation twice.

Who follows a home looks only at what it was told of, so an event that is missing, or comes twice,
is a mistake that no comparison of states can show. Here such a follower looks along.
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

#: One in so many Worknodes is followed: each look costs as much as hashing it.
_ONE_IN: Final = 4


@define
class _Follower:
    """What one subscriber of a host knows since the host's last start, as hashes."""

    sights: dict[WorknodeId, int]
    created: set[int] = field(factory=set)


@define(eq=False)
class Told(Checker):
    """At rest, what followers saw when they were last told to look is what is there."""

    NAME: ClassVar[str] = "events"

    _followers: dict[int, _Follower] = field(factory=dict)

    def started(self, host: Host) -> None:
        # What a start folds is told to nobody: who comes back after it has a cursor, and no state.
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
                    self.object(host, f"the creation of {event.node.hex()[:8]} is told twice")
                follower.created.add(creation)

    def quiesced(self) -> None:
        for host in self.world.honest:
            # What has just been folded is told when it is on disk; what moves have displaced, soon.
            if host.is_committing or host.running.replica.held.places_due_ms is not None:
                continue
            sights = self._followers[host.number].sights
            for node, sight in _look(host.running.replica.store).items():
                self.checks += 1
                if sights.get(node, _NOTHING) != sight:
                    self.object(host, f"nobody was told of a change of {node.hex()[:8]}")


def _look(store: Store) -> dict[WorknodeId, int]:
    return {node: _sight(store, node) for node in store.worknodes if _is_followed(node)}


def _is_followed(node: WorknodeId) -> bool:
    return node[-1] % _ONE_IN == 0


def _sight(store: Store, node: WorknodeId) -> int:
    """What stands there, and where: by this host's own dots, which are cheap to look at."""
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
