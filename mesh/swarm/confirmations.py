"""
Claim confirmation: an exchange with the connected peers that precedes the work on a claimed task.

The claimant sends the length of its data lane. A peer answers once it has that much, with the
length of its own, and the claimant waits until it has that much in turn. A competing claim that the
peer wrote earlier has then arrived, and the peer cannot write one later. So of two connected nodes
only the winner starts, however busy they are.

Confirmation is advisory. After a timeout the work starts anyway, and the peer is not awaited again
until it has answered. Nodes that cannot be asked are given a fixed time to hear of the claim.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from capability.entry import LANE_DATA
from capability.form import Value, record, unsigned
from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from mesh.core.effects import Effect, Reply, Send
from mesh.core.inputs import Confirm, Now
from mesh.core.ports import Peer, ReplicaPort
from mesh.swarm.heartbeats import Beats
from mesh.swarm.selection import propagation_s

#: Hello feature bit: the node answers `Written`.
FEATURE_CONFIRM: Final = 16
#: The longest wait for a peer. Requests in progress are bounded by the driver.
CONFIRM_MS_MAX: Final = 2_000


@frozen
class Written:
    """Asks a peer to reply once it has the first *seq* entries of the sender's data lane."""

    seq: int


@frozen
class Seen:
    """The sender has *seq* entries of the receiver's data lane, and had then written *own_seq*."""

    seq: int
    own_seq: int


def read_written(fields: tuple[Value, ...]) -> Written:
    """Decode the message's fields. Raises FormError."""
    (seq,) = record(fields, 1, "written")
    return Written(unsigned(seq, "seq"))


def read_seen(fields: tuple[Value, ...]) -> Seen:
    """Decode the message's fields. Raises FormError."""
    seq, own_seq = record(fields, 2, "seen")
    return Seen(unsigned(seq, "seq"), unsigned(own_seq, "own seq"))


@define
class _Link:
    """Tracks how far this node and one peer have acknowledged each other's logs of writes."""

    peer: NodeKey
    #: Lengths of this node's log: the last that was sent, and the last fully confirmed.
    requested: int = 0
    confirmed: int = 0
    #: How much of it the peer has said that it stores.
    stored: int = 0
    #: An answer that names entries which have not arrived yet.
    response: Seen | None = None
    is_late: bool = False
    #: The peer's unanswered request.
    peer_request: int | None = None


@frozen
class _Request:
    number: int
    seq: int
    earliest_ms: int
    latest_ms: int


@define
class Confirmations:
    """Delays work on a claimed task until the connected peers have received the claim."""

    port: ReplicaPort
    beats: Beats
    encode: Callable[[Written | Seen], bytes]
    _links: dict[int, _Link] = field(factory=dict)
    _requests: list[_Request] = field(factory=list)
    _checked_ms: int = 0

    message_types: tuple[type, ...] = (Written, Seen)

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:  # noqa: ARG002 - protocol
        if peer.features & FEATURE_CONFIRM:
            # Requests that are in progress do not wait for a new link.
            seq = max((request.seq for request in self._requests), default=0)
            self._links[link] = _Link(peer.key, confirmed=seq)
        return []

    def closed(self, link: int) -> None:
        self._links.pop(link, None)

    def confirm(self, item: Confirm, now: Now) -> list[Effect]:
        """Reply once the peers have seen this node's writes so far, or after a timeout."""
        seq, beats = self._seq(self.beats.signer.public), self.beats
        others = {*beats.links.values(), *beats.alive(now)} if beats.links else set()
        is_partial = not others <= {state.peer for state in self._links.values()}
        earliest_ms = now.mono_ms + (round(1000 * propagation_s(beats)) if is_partial else 0)
        self._requests.append(
            _Request(item.request, seq, earliest_ms, now.mono_ms + CONFIRM_MS_MAX)
        )
        effects: list[Effect] = []
        for link, state in self._links.items():
            if state.requested < seq:
                state.requested = seq
                effects.append(Send(link, self.encode(Written(seq))))
        return effects + self.tick(now)

    def handle(self, link: int, message: Written | Seen, now: Now) -> list[Effect]:
        state = self._links.get(link)
        if state is None:
            return []
        if isinstance(message, Written):
            state.peer_request = message.seq
        else:
            state.response, state.stored = message, message.seq
        return self.tick(now)

    def up_to_date(self) -> set[NodeKey]:
        """Return the connected peers that have said that they store this node's whole data lane."""
        seq = self._seq(self.beats.signer.public)
        return {state.peer for state in self._links.values() if state.stored >= seq}

    @property
    def deadline(self) -> int | None:
        deadlines = (
            request.earliest_ms if request.earliest_ms > self._checked_ms else request.latest_ms
            for request in self._requests
        )
        return min(deadlines, default=None)

    def tick(self, now: Now) -> list[Effect]:
        """Answer peers whose entries have arrived, and finish the requests that are due."""
        self._checked_ms = now.mono_ms
        effects = [effect for link in self._links for effect in self._advance(link)]
        pending, self._requests = self._requests, []
        for request in pending:
            behind = [s for s in self._links.values() if s.confirmed < request.seq]
            if now.mono_ms >= request.latest_ms:
                for state in behind:
                    state.is_late = True
            if now.mono_ms >= request.earliest_ms and all(state.is_late for state in behind):
                effects.append(Reply(request.number))
            else:
                self._requests.append(request)
        return effects

    def _advance(self, link: int) -> list[Effect]:
        state = self._links[link]
        if state.response is None and state.peer_request is None:
            return []
        stored = self._seq(state.peer)
        if state.response is not None and stored >= state.response.own_seq:
            state.confirmed = max(state.confirmed, min(state.response.seq, state.requested))
            state.response, state.is_late = None, False
        if state.peer_request is None or stored < state.peer_request:
            return []
        state.peer_request = None
        return [Send(link, self.encode(Seen(stored, self._seq(self.beats.signer.public))))]

    def _seq(self, author: NodeKey) -> int:
        return self.port.row(author, LANE_DATA).seq
