"""
Honest sync status (P6): a link is in sync only for roots that the peer really sent.

Whenever a host reports a link as in sync, its frontier roots equal roots that the peer sent on that
link in `Roots` or `RootsReply`. An honest peer sends only its current roots. So a link is never
reported as in sync after either side has changed, unless the host cannot know that yet.
"""

# ruff: noqa: SLF001 - a checker inspects private state

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from mesh.core.effects import Persist, Send
from mesh.core.errors import ProtocolViolation
from mesh.core.inputs import Received
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.core.records import PutEntry, PutProof, Record
from mesh.engine.wire import TAGS
from mesh.gossip.messages import Roots, RootsReply
from simulations.checkers.checker import Checker
from simulations.identity import tag_of

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host
    from simulations.pipe import End

type _Pair = tuple[bytes, bytes]
#: Roots remembered per link. A reply is in flight for a few comparisons at most.
ROOTS_MAX: Final = 64
_ROOTS_TAGS: Final = frozenset({TAGS[Roots], TAGS[RootsReply]})


@define(eq=False)
class InSync(Checker):
    """Checks a link's sync status whenever roots arrive, which alone can set it."""

    NAME: ClassVar[str] = "in sync"

    #: By the receiver's link: the roots that arrived on it.
    _received: dict[int, deque[_Pair]] = field(factory=dict)
    #: Hosts whose last batch was one message and stored nothing after sending roots, so the roots
    #: sent must match the final state. (A tick sends roots before it signs buffered writes, and a
    #: recovering node sends them to the last awaited peer before it restores the entries that it
    #: set aside.)
    _plain: dict[int, bool] = field(factory=dict)

    def sent(self, host: Host, end: End, data: bytes) -> None:
        message = self._read(data)
        if message is None:
            return
        roots = (message.auth_root, message.data_root)
        if end.far is not None:
            received = self._received.setdefault(end.far.link, deque(maxlen=ROOTS_MAX))
            received.append(roots)
        if host.is_honest and self._plain.get(host.number):
            self.checks += 1
            if roots != host.running.replica.port.roots():
                self.fail(host, "sent log hashes that do not match its own logs")

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        if not host.is_honest:
            return
        is_plain = len(inputs) == 1 and type(inputs[0]) is Received
        self._plain[host.number] = is_plain and not _stores_after_sending_roots(effects)
        for item in inputs:
            if type(item) is Received and self._read(item.data) is not None:
                self._check_link(host, item.link)

    def _read(self, data: bytes) -> Roots | RootsReply | None:
        """Decode an anti-entropy message with roots; None for any other message."""
        if tag_of(data) not in _ROOTS_TAGS:
            return None
        try:
            found = self.world.decoder.message(data, size_max=MESSAGE_BYTES_MAX)
        except ProtocolViolation:
            return None
        return found if isinstance(found, Roots | RootsReply) else None

    def _check_link(self, host: Host, link: int) -> None:
        replica = host.running.replica
        session = host.running.reconcile._sessions.get(link)
        # Query only this link: the status of all links would cost as much as the step.
        if session is None or not session.status(replica.port.version).in_sync:
            return
        self.checks += 1
        if replica.port.roots() not in self._received.get(link, ()):
            self.fail(host, f"reports connection {link} as in sync, but the log hashes differ")

    def quiesced(self) -> None:
        for host in self.world.honest:
            for sync in host.running.reconcile.status():
                self._check_link(host, sync.link)


def _stores_after_sending_roots(effects: Sequence[Effect]) -> bool:
    """Whether an entry or fork proof is stored after the step has sent roots, which it changes."""
    has_sent = False
    for effect in effects:
        if type(effect) is Send:
            has_sent = has_sent or tag_of(effect.data) in _ROOTS_TAGS
        elif has_sent and type(effect) is Persist and any(map(_changes_roots, effect.records)):
            return True
    return False


def _changes_roots(record: Record) -> bool:
    return isinstance(record, PutEntry | PutProof)
