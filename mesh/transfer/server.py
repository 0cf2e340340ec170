"""The passive side of file transfer: answer other nodes' requests, or relay them."""

from __future__ import annotations

from typing import Final

from attrs import evolve

from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from mesh.core.bounded import drop_oldest
from mesh.core.effects import Effect, ReadRange
from mesh.core.inputs import Now, RangeRead
from mesh.transfer.messages import Chunk, Locate, Read, Route
from mesh.transfer.neighbours import Neighbours

#: Disk reads for other nodes that are in progress, in total and for one neighbour. Further
#: requests are dropped, and their senders try again.
READS_MAX: Final = 64
READS_PER_PEER_MAX: Final = 16
#: Floods that are remembered, so that each is forwarded once. The oldest is forgotten first.
SEEN_MAX: Final = 1_024


@frozen
class _Pending:
    """A request that waits for the disk."""

    route: Route
    query: int
    is_locate: bool


@define
class Server:
    """Answers or forwards other nodes' file requests. The caller has validated their routes."""

    neighbours: Neighbours
    pending: dict[int, _Pending] = field(factory=dict)
    seen: dict[tuple[NodeKey, int], None] = field(factory=dict)

    def locate(self, message: Locate, now: Now) -> list[Effect]:
        flood = (message.route[0], message.query)
        if flood in self.seen:
            return []
        self.seen[flood] = None
        drop_oldest(self.seen, SEEN_MAX)
        route = (*message.route, self.neighbours.own)
        effects = self._ask_disk(_Pending(route, message.query, True), message.subject, 0, 0, now)
        if len(route) <= message.hops:
            effects += self.neighbours.flood(evolve(message, route=route))
        return effects

    def read(self, message: Read, position: int, now: Now) -> list[Effect]:
        route = message.route
        if position == len(route) - 1:
            pending = _Pending(route, message.query, False)
            return self._ask_disk(pending, message.subject, message.offset, message.length, now)
        forwarded = self.neighbours.send(route[position + 1], message)
        refusal = Chunk(route, message.query, None, b"")
        return forwarded or self.neighbours.send(route[position - 1], refusal)

    def range_read(self, result: RangeRead) -> list[Effect]:
        pending = self.pending.pop(result.job, None)
        if pending is None or (pending.is_locate and result.size is None):
            return []
        chunk = Chunk(pending.route, pending.query, result.size, result.data)
        return self.neighbours.send(pending.route[-2], chunk)

    def _ask_disk(
        self, pending: _Pending, subject: bytes, offset: int, length: int, now: Now
    ) -> list[Effect]:
        from_peer = sum(other.route[-2] == pending.route[-2] for other in self.pending.values())
        if len(self.pending) >= READS_MAX or from_peer >= READS_PER_PEER_MAX:
            return []
        job = self.neighbours.next_number(now)
        self.pending[job] = pending
        return [ReadRange(job, subject, offset, length)]
