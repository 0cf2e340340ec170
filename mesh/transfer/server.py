"""The passive side of file transfer: answer other nodes' requests, or relay them."""

from __future__ import annotations

from typing import Final

from attrs import evolve

from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from mesh.core.bounded import drop_oldest
from mesh.core.effects import Effect, ReadRange
from mesh.core.inputs import Now, RangeRead
from mesh.transfer.messages import Chunk, EncryptedChunk, Locate, Read, Route, chunk_context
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
    subject: bytes
    offset: int = 0
    #: None for a search.
    length: int | None = None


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
        effects = self._ask_disk(_Pending(route, message.query, message.subject), now)
        if len(route) <= message.hops:
            effects += self.neighbours.flood(evolve(message, route=route))
        return effects

    def read(self, message: Read, position: int, now: Now) -> list[Effect]:
        route = message.route
        if position == len(route) - 1:
            pending = _Pending(
                route, message.query, message.subject, message.offset, message.length
            )
            return self._ask_disk(pending, now)
        forwarded = self.neighbours.send(route[position + 1], message)
        refusal = Chunk(route, message.query, None, b"")
        return forwarded or self.neighbours.send(route[position - 1], refusal)

    def pass_back(self, message: Chunk | EncryptedChunk, position: int) -> list[Effect]:
        """Relay an answer towards its requester."""
        route = message.route
        if isinstance(message, Chunk) and message.data and self.neighbours.envelopes_for(route):
            # The holder has not heard of the restricted members yet.
            message = Chunk(route, message.query, None, b"")
        return self.neighbours.send(route[position - 1], message)

    def range_read(self, result: RangeRead) -> list[Effect]:
        pending = self.pending.pop(result.job, None)
        if pending is None or (pending.length is None and result.size is None):
            return []
        return self.neighbours.send(pending.route[-2], self._answer(pending, result))

    def _answer(self, pending: _Pending, result: RangeRead) -> Chunk | EncryptedChunk:
        route, query, size = pending.route, pending.query, result.size
        envelopes = self.neighbours.envelopes_for(route)
        if envelopes is None or size is None or pending.length is None:
            return Chunk(route, query, size, result.data)
        # A relay can name any requester, and then gets what only that member can open.
        context = chunk_context(
            query=query, subject=pending.subject, offset=pending.offset, size=size
        )
        if (envelope := envelopes.close(route[0], context, result.data)) is None:
            return Chunk(route, query, None, b"")
        return EncryptedChunk(route, query, size, envelope)

    def _ask_disk(self, pending: _Pending, now: Now) -> list[Effect]:
        from_peer = sum(other.route[-2] == pending.route[-2] for other in self.pending.values())
        if len(self.pending) >= READS_MAX or from_peer >= READS_PER_PEER_MAX:
            return []
        job = self.neighbours.next_number(now)
        self.pending[job] = pending
        return [
            ReadRange(job, pending.subject, pending.offset, pending.length or 0, pending.route[0])
        ]
