"""
Push: a host pushes or announces each new entry to every neighbour not known to have it.

Anti-entropy eventually repairs any missed push, so a comparison at rest cannot detect a forgotten
link. This checker follows the engine's inputs and outputs instead: at the tick when announcements
are due, nothing may still be owed on any link.

A newly stored entry is *owed* on each link that was already ready, and so is an entry requested by
a graft. A push, announcement or repair response that mentions it, in either direction, settles the
debt. It is waived if the send buffer is full, if `HAVE_LINKS_MAX` links were already notified, or
if the home is recovering and its writer is blocked.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from capability.errors import FormError
from capability.ids import NodeKey
from mesh.core.effects import Disconnect, Persist, Send
from mesh.core.errors import ProtocolViolation
from mesh.core.inputs import LinkClosed, LinkOpened, OutboxDrained, OutboxFull, Received, Tick
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.core.records import PutEntry
from mesh.engine.wire import TAGS, Message, Unknown
from mesh.gossip.limits import HAVE_DELAY_MS, HAVE_LINKS_MAX
from mesh.gossip.messages import Entries, Graft, Have, Push, Rows
from simulations.checkers.checker import Checker
from simulations.identity import tag_of

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host

_Lane = tuple[NodeKey, int]
#: (author, lane), and the highest seq mentioned.
_Mention = tuple[_Lane, int]
#: By link and lane: the highest seq that the peer has.
_Shown = dict[int, dict[_Lane, int]]
_SPEAKING: Final = frozenset(TAGS[kind] for kind in (Push, Entries, Have, Rows, Graft))


@define
class _Link:
    """What one host and its peer have exchanged on one link."""

    peer: NodeKey
    is_blocked: bool = False
    #: The peer's highest seq in each lane, while that is ahead of the host.
    shown: dict[_Lane, int] = field(factory=dict)
    #: By lane: the highest seq owed, and its deadline in the host's monotonic ms.
    owed: dict[_Lane, tuple[int, int]] = field(factory=dict)
    #: The authors by their number in announcements, for received and sent messages.
    heard: list[NodeKey] = field(factory=list)
    mentioned: list[NodeKey] = field(factory=list)

    def pay(self, mentioned: Iterable[_Mention]) -> int:
        """Record that the peer knows these entries; return the number of debts settled."""
        paid = 0
        for lane, seq in mentioned if self.owed else ():
            debt = self.owed.get(lane)
            if debt is not None and debt[0] <= seq:
                del self.owed[lane]
                paid += 1
        return paid

    def owe(self, lane: _Lane, seq: int, due_ms: int) -> None:
        """Add a debt unless the peer has the entry. An existing debt keeps its deadline."""
        if seq > self.shown.get(lane, 0):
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
    """Tracks the debts on each honest host's links, for honest authors, which never fork."""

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
        book, now_ms = self._hosts[host.number], host.now.mono_ms
        # By link: the entries mentioned in this step that are stored at its end.
        shown: _Shown = {}
        for item in inputs:
            if type(item) is Received:
                self._hear(host, book, item, now_ms, shown)
            elif type(item) is not Tick:
                _note(book, item, now_ms)
        announced, places = self._take_note(host, book, effects, shown)
        for item in inputs:
            if type(item) is LinkClosed:
                # Only now, so that messages sent on the link in this step still count.
                book.forget(item.link)
        spread = {lane for lane, count in announced.items() if count >= HAVE_LINKS_MAX}
        if any(type(item) is Tick for item in inputs):
            self._judge(host, book, spread, now_ms)
        if places:
            _add_debts(book, places, shown, spread, now_ms + HAVE_DELAY_MS)
        if book.opened:
            _look_for_hellos(host, book)

    def _take_note(
        self, host: Host, book: _Host, effects: Sequence[Effect], shown: _Shown
    ) -> tuple[dict[_Lane, int], list[_Mention]]:
        """Return the number of links announced to per lane, and the newly stored entries."""
        announced: dict[_Lane, int] = {}
        places: list[_Mention] = []
        for effect in effects:
            if type(effect) is Send:
                self._tell(book, effect, announced, shown)
            elif type(effect) is Persist:
                places += self._held(host, effect)
            elif type(effect) is Disconnect:
                book.forget(effect.link)
        return announced, places

    def _hear(self, host: Host, book: _Host, item: Received, now_ms: int, shown: _Shown) -> None:
        link = book.link(item.link)
        message = self._read(item.data) if link is not None else None
        if link is None or message is None:
            return
        row = host.running.replica.port.row
        if type(message) is Graft:
            for missed in message.missed if item.link in book.ready else ():
                lane = (missed.author, missed.lane)
                link.shown.pop(lane, None)
                if missed.author in self._honest and row(*lane).seq > missed.after:
                    # Entries newer than the request are owed anyway.
                    link.owe(lane, row(*lane).seq, now_ms + HAVE_DELAY_MS)
            return
        mentioned = list(self._said(message, link.heard))
        self.checks += link.pay(mentioned)
        _show(shown, item.link, mentioned)
        for lane, seq in mentioned:
            if lane[0] in self._honest and seq > row(*lane).seq:
                link.shown[lane] = max(seq, link.shown.get(lane, 0))

    def _tell(self, book: _Host, effect: Send, announced: dict[_Lane, int], shown: _Shown) -> None:
        """Record an outgoing message, and count the links announced to per lane."""
        link = book.link(effect.link)
        message = self._read(effect.data) if link is not None else None
        if link is not None and message is not None:
            mentioned = list(self._said(message, link.mentioned))
            if type(message) is Have:
                for lane, _ in mentioned:
                    announced[lane] = announced.get(lane, 0) + 1
            self.checks += link.pay(mentioned)
            _show(shown, effect.link, mentioned)

    def _judge(self, host: Host, book: _Host, spread: set[_Lane], now_ms: int) -> None:
        for number, link in book.ready.items():
            if link.is_blocked or not link.owed:
                continue
            for lane in spread & link.owed.keys():
                del link.owed[lane]
            for (author, lane_number), (seq, due_ms) in link.owed.items():
                if due_ms <= now_ms:
                    name = f"{author.hex()[:8]}/{lane_number}/{seq}"
                    self.object(
                        host, f"entry {name} was neither pushed nor announced on link {number}"
                    )

    def _held(self, host: Host, effect: Persist) -> Iterator[_Mention]:
        for record in effect.records:
            if type(record) is not PutEntry:
                continue
            header = record.entry.header
            # A home whose writer is blocked sends its entries later, if at all.
            is_kept_back = record.own and host.running.replica.writer.blocked
            if header.author in self._honest and not is_kept_back:
                yield (header.author, header.lane), header.seq

    def _said(self, message: Message | Unknown, numbers: list[NodeKey]) -> Iterator[_Mention]:
        """Return the entries that a message mentions."""
        if isinstance(message, Push | Entries):
            for data in message.entries:
                try:
                    header = self.world.reading.entry(data).header
                except FormError:
                    # The rows before the invalid one still count.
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
        """Decode a message that mentions entries; None for other or malformed messages."""
        if tag_of(data) not in _SPEAKING:
            return None
        try:
            return self.world.reading.message(data, size_max=MESSAGE_BYTES_MAX)
        except ProtocolViolation:
            return None


def _note(book: _Host, item: Input, now_ms: int) -> None:
    if isinstance(item, LinkOpened):
        book.opened[item.link] = _Link(item.peer)
    elif isinstance(item, OutboxFull | OutboxDrained) and (link := book.link(item.link)):
        link.is_blocked = isinstance(item, OutboxFull)
        if not link.is_blocked:
            due_ms = now_ms + HAVE_DELAY_MS
            link.owed = {lane: (seq, due_ms) for lane, (seq, _) in link.owed.items()}


def _show(shown: _Shown, link: int, mentioned: Iterable[_Mention]) -> None:
    now_shown = shown.setdefault(link, {})
    for lane, seq in mentioned:
        now_shown[lane] = max(seq, now_shown.get(lane, 0))


def _add_debts(
    book: _Host, places: Sequence[_Mention], shown: _Shown, spread: set[_Lane], due_ms: int
) -> None:
    """Owe this step's unannounced entries on each link that was ready."""
    for number, link in book.ready.items():
        now_shown = shown.get(number, {})
        for lane, seq in places:
            is_told = lane in spread or seq <= now_shown.get(lane, 0)
            if lane[0] != link.peer and not is_told:
                link.owe(lane, seq, due_ms)
            if link.shown.get(lane, seq + 1) <= seq:
                del link.shown[lane]


def _look_for_hellos(host: Host, book: _Host) -> None:
    links = host.running.links
    for number in list(book.opened):
        state = links.get(number)
        if state is not None and state.hello is not None:
            book.ready[number] = book.opened.pop(number)
