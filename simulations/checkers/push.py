"""
Push: a host pushes or announces each new entry to every neighbour not known to have it.

Anti-entropy eventually repairs any missed push, so a comparison at rest cannot detect a forgotten
link. This checker follows the engine's inputs and outputs instead: at the tick when announcements
are due, nothing may still be owed on any link.

A newly stored entry is *owed* on each link that was already ready, and so is an entry requested by
a graft. A push, announcement or repair response that mentions it, in either direction, settles the
debt. It is waived if the send buffer is full, if `HAVE_LINKS_MAX` links were already notified, or
if the home is recovering and its writer is blocked. A restricted member is owed nothing of a lane
that still has plain entries.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from capability.entry import LANE_DATA
from capability.errors import FormError
from capability.ids import NodeKey
from mesh.core.effects import Disconnect, Persist, Send
from mesh.core.errors import ProtocolViolation
from mesh.core.inputs import LinkClosed, LinkOpened, OutboxDrained, OutboxFull, Received, Tick
from mesh.core.limits import ALL_PAIRS_MAX, MESSAGE_BYTES_MAX
from mesh.core.records import PutEntry
from mesh.engine.wire import TAGS, Message, Unknown
from mesh.gossip.limits import HAVE_DELAY_MS, HAVE_INTERVAL_MS, HAVE_LINKS_MAX
from mesh.gossip.messages import Entries, Graft, Have, Push, Rows
from simulations.checkers.checker import Checker
from simulations.identity import tag_of

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host

_Lane = tuple[NodeKey, int]
#: A lane, and the highest seq mentioned.
_Mention = tuple[_Lane, int]
#: By link and lane: the highest seq that the peer has.
_PeerHeads = dict[int, dict[_Lane, int]]
_ENTRY_TAGS: Final = frozenset(TAGS[kind] for kind in (Push, Entries, Have, Rows, Graft))


@define
class _Link:
    """For one link: the entries that the peer has, and those still to be sent to it."""

    peer: NodeKey
    is_blocked: bool = False
    #: The peer's highest seq in each lane, while that is ahead of the host.
    peer_heads: dict[_Lane, int] = field(factory=dict)
    #: By lane: the highest seq owed, and its deadline in the host's monotonic ms.
    owed: dict[_Lane, tuple[int, int]] = field(factory=dict)
    #: The authors by their number in announcements, for received and sent messages.
    received_authors: list[NodeKey] = field(factory=list)
    sent_authors: list[NodeKey] = field(factory=list)

    def settle(self, mentioned: Iterable[_Mention]) -> int:
        """Record that the peer knows of these entries; return how many lanes that settles."""
        settled = 0
        for lane, seq in mentioned if self.owed else ():
            debt = self.owed.get(lane)
            if debt is not None and debt[0] <= seq:
                del self.owed[lane]
                settled += 1
        return settled

    def owe(self, lane: _Lane, seq: int, due_ms: int) -> None:
        """Record that an entry must be sent or announced by *due_ms*, or any earlier deadline."""
        if seq > self.peer_heads.get(lane, 0):
            self.owed[lane] = (seq, self.owed.get(lane, (0, due_ms))[1])


@define
class _Host:
    """The links of one host."""

    #: Links whose hello had arrived when the step began, and links still waiting for it.
    ready: dict[int, _Link] = field(factory=dict)
    opened: dict[int, _Link] = field(factory=dict)

    def link(self, number: int) -> _Link | None:
        return self.ready.get(number) or self.opened.get(number)

    def forget(self, number: int) -> None:
        self.ready.pop(number, None)
        self.opened.pop(number, None)


@define(eq=False)
class Pushed(Checker):
    """Checks that each honest host sends or announces every new entry to its peers on time."""

    NAME: ClassVar[str] = "push"

    _hosts: dict[int, _Host] = field(factory=dict)
    _honest: set[NodeKey] = field(factory=set)

    def started(self, host: Host) -> None:
        self._hosts[host.number] = _Host()
        if host.is_honest:
            self._honest.add(host.signer.public)
        else:
            self._honest.discard(host.signer.public)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        if not host.is_honest:
            return
        links = self._hosts[host.number]
        now_ms = host.now.mono_ms
        # By link: the entries mentioned in this step that are stored at its end.
        peer_heads: _PeerHeads = {}
        for item in inputs:
            if type(item) is Received:
                self._on_received(host, links, item, now_ms, peer_heads)
            elif type(item) is not Tick:
                _on_link_event(links, item, now_ms)
        announced, stored = self._on_effects(host, links, effects, peer_heads)
        for item in inputs:
            if type(item) is LinkClosed:
                # Only now, so that messages sent on the link in this step still count.
                links.forget(item.link)
        widely_announced = {lane for lane, count in announced.items() if count >= HAVE_LINKS_MAX}
        if any(type(item) is Tick for item in inputs):
            self._check_overdue(host, links, widely_announced, now_ms)
        if stored:
            _add_debts(links, stored, peer_heads, widely_announced, host)
        if links.opened:
            _promote_ready_links(host, links)

    def _on_effects(
        self, host: Host, links: _Host, effects: Sequence[Effect], peer_heads: _PeerHeads
    ) -> tuple[dict[_Lane, int], list[_Mention]]:
        """
        Track the messages and disk writes that one step of a host's engine produced.

        Returns the number of peers to which each lane was announced, and the newly stored entries.
        """
        announced: dict[_Lane, int] = {}
        stored: list[_Mention] = []
        for effect in effects:
            if type(effect) is Send:
                self._on_sent(links, effect, announced, peer_heads)
            elif type(effect) is Persist:
                stored += self._stored(host, effect)
            elif type(effect) is Disconnect:
                links.forget(effect.link)
        return announced, stored

    def _on_received(
        self, host: Host, links: _Host, item: Received, now_ms: int, peer_heads: _PeerHeads
    ) -> None:
        link = links.link(item.link)
        message = self._read(item.data) if link is not None else None
        if link is None or message is None:
            return
        row = host.running.replica.port.row
        if type(message) is Graft:
            for missed in message.missed if item.link in links.ready else ():
                lane = (missed.author, missed.lane)
                link.peer_heads.pop(lane, None)
                if missed.author in self._honest and row(*lane).seq > missed.after:
                    # Entries newer than the request are owed anyway.
                    link.owe(lane, row(*lane).seq, now_ms + HAVE_DELAY_MS)
            return
        mentioned = list(self._mentions(message, link.received_authors))
        self.checks += link.settle(mentioned)
        _update_heads(peer_heads, item.link, mentioned)
        for lane, seq in mentioned:
            if lane[0] in self._honest and seq > row(*lane).seq:
                link.peer_heads[lane] = max(seq, link.peer_heads.get(lane, 0))

    def _on_sent(
        self, links: _Host, effect: Send, announced: dict[_Lane, int], peer_heads: _PeerHeads
    ) -> None:
        """Record which entries an outgoing message mentions, and count its announcements."""
        link = links.link(effect.link)
        message = self._read(effect.data) if link is not None else None
        if link is not None and message is not None:
            mentioned = list(self._mentions(message, link.sent_authors))
            if type(message) is Have:
                for lane, _ in mentioned:
                    announced[lane] = announced.get(lane, 0) + 1
            self.checks += link.settle(mentioned)
            _update_heads(peer_heads, effect.link, mentioned)

    def _check_overdue(
        self, host: Host, links: _Host, widely_announced: set[_Lane], now_ms: int
    ) -> None:
        for number, link in links.ready.items():
            if link.is_blocked or not link.owed:
                continue
            for lane in widely_announced & link.owed.keys():
                del link.owed[lane]
            for (author, lane_number), (seq, due_ms) in link.owed.items():
                if due_ms <= now_ms and not _is_withheld(host, link.peer, author):
                    name = f"{author.hex()[:8]}/{lane_number}/{seq}"
                    self.fail(
                        host,
                        f"log entry {name} was neither pushed nor announced on connection {number}",
                    )

    def _stored(self, host: Host, effect: Persist) -> Iterator[_Mention]:
        for record in effect.records:
            if type(record) is not PutEntry:
                continue
            header = record.entry.header
            # A node that is barred from writing sends its entries later, if at all.
            is_withheld = record.own and host.running.replica.writer.blocked
            if header.author in self._honest and not is_withheld:
                yield (header.author, header.lane), header.seq

    def _mentions(self, message: Message | Unknown, numbers: list[NodeKey]) -> Iterator[_Mention]:
        """Yield (lane, seq) for the entries that a message carries or announces."""
        if isinstance(message, Push | Entries):
            for data in message.entries:
                try:
                    header = self.world.decoder.entry(data).header
                except FormError:
                    # The entries before the invalid one were still received.
                    return
                yield (header.author, header.lane), header.seq
        elif type(message) is Have:
            # Numbers whose message was lost have no author.
            numbers += [NodeKey(b"")] * (message.first - len(numbers))
            numbers[message.first : message.first + len(message.authors)] = message.authors
            for item in message.held:
                if item.number < len(numbers) and (author := numbers[item.number]):
                    yield (author, item.lane), item.seq
        elif type(message) is Rows:
            for row in message.rows:
                yield (row.author, row.lane), row.seq

    def _read(self, data: bytes) -> Message | Unknown | None:
        """Decode a peer message that carries, announces or requests entries; otherwise None."""
        if tag_of(data) not in _ENTRY_TAGS:
            return None
        try:
            return self.world.decoder.message(data, size_max=MESSAGE_BYTES_MAX)
        except ProtocolViolation:
            return None


def _on_link_event(links: _Host, item: Input, now_ms: int) -> None:
    if isinstance(item, LinkOpened):
        links.opened[item.link] = _Link(item.peer)
    elif isinstance(item, OutboxFull | OutboxDrained) and (link := links.link(item.link)):
        link.is_blocked = isinstance(item, OutboxFull)
        if not link.is_blocked:
            due_ms = now_ms + HAVE_DELAY_MS
            link.owed = {lane: (seq, due_ms) for lane, (seq, _) in link.owed.items()}


def _update_heads(peer_heads: _PeerHeads, link: int, mentioned: Iterable[_Mention]) -> None:
    link_heads = peer_heads.setdefault(link, {})
    for lane, seq in mentioned:
        link_heads[lane] = max(seq, link_heads.get(lane, 0))


def _add_debts(
    links: _Host,
    stored: Sequence[_Mention],
    peer_heads: _PeerHeads,
    widely_announced: set[_Lane],
    host: Host,
) -> None:
    """Record that newly *stored* entries must be sent to each peer not yet aware of them."""
    beats = host.running.machines.beats
    now_ms = host.now.mono_ms
    may_be_large = beats.beat_ms > 0 and len(beats.heard) >= ALL_PAIRS_MAX
    for number, link in links.ready.items():
        link_heads = peer_heads.get(number, {})
        for lane, seq in stored:
            is_notified = lane in widely_announced or seq <= link_heads.get(lane, 0)
            if lane[0] != link.peer and not is_notified:
                is_paced = may_be_large and lane[1] == LANE_DATA
                link.owe(lane, seq, now_ms + (HAVE_INTERVAL_MS if is_paced else HAVE_DELAY_MS))
            if link.peer_heads.get(lane, seq + 1) <= seq:
                del link.peer_heads[lane]


def _promote_ready_links(host: Host, links: _Host) -> None:
    for number in list(links.opened):
        state = host.running.links.get(number)
        if state is not None and state.hello is not None:
            links.ready[number] = links.opened.pop(number)


def _is_withheld(host: Host, peer: NodeKey, author: NodeKey) -> bool:
    entries = host.running.replica.entry_store
    if not entries.ledger.links.has_restricted or entries.readers.reads_all(peer, host.now.wall_ms):
        return False
    own = (it.entry for it in host.disk.store.entries() if it.entry.header.author == author)
    return any(map(entries.is_exposed, own))
