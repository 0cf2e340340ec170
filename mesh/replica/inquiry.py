"""
A recovering node asks the members that it has no link to how much of its log they have.

A linked peer reports that in its hello. For the others, the node floods a signed inquiry. Each
member that it names signs an answer, which returns along the inquiry's path. An answer repeats the
inquiry's number, so one from before the restore is not accepted.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Final

from attrs import evolve

from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from crdt.codec import encode
from mesh.core.bounded import put_newest
from mesh.core.effects import Effect, Send
from mesh.core.errors import ProtocolViolation
from mesh.core.inputs import Now
from mesh.core.limits import PEERS_MAX, SKEW_MS_MAX
from mesh.core.message_codec import Size, codec_of
from mesh.core.message_fields import EntryHeader, Signature
from mesh.core.ports import Peer
from mesh.replica.replica import Replica

#: The time between a node's inquiries, and before its first, in ms. Direct links open sooner.
INQUIRY_MS: Final = 5_000
#: Members named in one inquiry. The next one names those that are left.
ASKED_MAX: Final = 256
_INQUIRY_DOMAIN: Final = b"worknode-mesh inquiry\0"
_ANSWER_DOMAIN: Final = b"worknode-mesh heads\0"


@frozen
class Inquiry:
    """*author* asks *members* for their heads of its lanes. *number* is about its wall time."""

    author: NodeKey
    number: int
    members: Annotated[tuple[NodeKey, ...], Size(1, ASKED_MAX)]
    signature: Signature = b""

    def signed_bytes(self, mesh_id: bytes) -> bytes:
        return _INQUIRY_DOMAIN + mesh_id + encode((self.author, self.number, self.members))


@frozen
class Heads:
    """The answer of the member *author* to the inquiry *number* of *asker*."""

    author: NodeKey
    asker: NodeKey
    number: int
    heads: Annotated[tuple[EntryHeader | None, ...], Size(2, 2)]
    signature: Signature = b""

    def signed_bytes(self, mesh_id: bytes) -> bytes:
        return _ANSWER_DOMAIN + mesh_id + encode(codec_of(Heads).write(self)[:-1])


@define
class _Path:
    """The way back for the answers to another node's latest inquiry."""

    number: int
    link: int
    heard_ms: int
    unanswered: set[NodeKey]


@define
class Inquiries:
    """Asks for this node while it recovers, and answers and forwards for others."""

    replica: Replica
    is_member: Callable[[NodeKey, Now], bool]
    encode: Callable[[Inquiry | Heads], bytes]
    _links: dict[int, NodeKey] = field(factory=dict)
    #: By asker, the least recent first. At most `PEERS_MAX`.
    _paths: dict[NodeKey, _Path] = field(factory=dict)
    #: The numbers of the inquiries since this node started lie in this range.
    _numbers: range = range(0)
    _next_ms: int = 0
    #: Where the next inquiry begins among the absent members.
    _offset: int = 0

    message_types: tuple[type, ...] = (Inquiry, Heads)

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        if not self._links:
            self._next_ms = now.mono_ms + INQUIRY_MS
        self._links[link] = peer.key
        return []

    def closed(self, link: int) -> None:
        self._links.pop(link, None)

    @property
    def deadline(self) -> int | None:
        return self._next_ms if self._links and self.replica.recovery.is_active else None

    def tick(self, now: Now) -> list[Effect]:
        if (due_ms := self.deadline) is None or now.mono_ms < due_ms:
            return []
        self._next_ms = now.mono_ms + INQUIRY_MS
        absent = self.replica.recovery.absent()
        if not absent:
            return []
        first = self._offset if self._offset < len(absent) else 0
        self._offset = first + ASKED_MAX
        number = max(self._numbers.stop, now.wall_ms)
        self._numbers = range(self._numbers.start if self._numbers else number, number + 1)
        inquiry = Inquiry(self.replica.author, number, tuple(absent[first : self._offset]))
        return self._flood(evolve(inquiry, signature=self._sign(inquiry)), source=None)

    def handle(self, link: int, message: Inquiry | Heads, now: Now) -> list[Effect]:
        """Handle a member's message. Raises ProtocolViolation for a bad signature."""
        if message.author == self.replica.author or not self.is_member(message.author, now):
            return []
        if isinstance(message, Inquiry):
            return self._on_inquiry(link, message, now)
        if message.asker == self.replica.author:
            return self._on_answer(message)
        return self._pass_back(message)

    def _on_inquiry(self, link: int, inquiry: Inquiry, now: Now) -> list[Effect]:
        known = self._paths.get(inquiry.author)
        own = self.replica.author
        if inquiry.number > now.wall_ms + SKEW_MS_MAX:
            return []
        if known is not None:
            is_too_soon = now.mono_ms < known.heard_ms + INQUIRY_MS // 2
            if inquiry.number <= known.number or is_too_soon:
                return []
        self._verify(inquiry)
        path = _Path(inquiry.number, link, now.mono_ms, {*inquiry.members})
        put_newest(self._paths, inquiry.author, path, PEERS_MAX)
        effects = self._flood(inquiry, source=link)
        if own in inquiry.members:
            heads = self.replica.port.heads_of(inquiry.author)
            answer = Heads(own, inquiry.author, inquiry.number, heads)
            effects.append(Send(link, self.encode(evolve(answer, signature=self._sign(answer)))))
        return effects

    def _on_answer(self, answer: Heads) -> list[Effect]:
        if not self.replica.recovery.is_active or answer.number not in self._numbers:
            return []
        self._verify(answer)
        # This ignores heads that this node has not signed, and blocks the writer after a fork.
        self.replica.check_heads(answer.heads, answer.author)
        return self.replica.finish()

    def _pass_back(self, answer: Heads) -> list[Effect]:
        path = self._paths.get(answer.asker)
        if path is None or path.number != answer.number or answer.author not in path.unanswered:
            return []
        self._verify(answer)
        path.unanswered.remove(answer.author)
        return [Send(path.link, self.encode(answer))] if path.link in self._links else []

    def _flood(self, inquiry: Inquiry, *, source: int | None) -> list[Effect]:
        data = self.encode(inquiry)
        return [
            Send(link, data)
            for link, peer in self._links.items()
            if link != source and peer != inquiry.author
        ]

    def _sign(self, message: Inquiry | Heads) -> bytes:
        return self.replica.signer.sign(message.signed_bytes(self.replica.mesh_id))

    def _verify(self, message: Inquiry | Heads) -> None:
        signed = message.signed_bytes(self.replica.mesh_id)
        if not self.replica.admission.verifier.verify(message.author, signed, message.signature):
            raise ProtocolViolation("the peer sent an inquiry or answer with an invalid signature")
