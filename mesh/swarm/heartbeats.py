"""
Beats: which members are alive, as far as this node can hear.

Every node says each `beat_ms` that it runs, and passes a newer beat of another on once, to whoever
may lack it: see `mesh.swarm.relays`. Entries count as beats, and a new link is told the last ones.
Whom nobody has heard for long enough is *silent*: others are offered the tasks that it holds. Beats
are no part of the log, and nothing that replicas have in common depends on them.

Time is counted in periods of `beat_ms`. A period counts against those who were not heard in it only
if this node ran all the time and heard somebody: else it may have been cut off itself.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

from attrs import evolve

from capability.entry import LANE_DATA, Entry
from capability.ids import DOMAIN_BEAT, NodeKey
from capability.keys import Signer, Verify
from crdt.classes import define, field, frozen
from crdt.codec import encode
from crdt.hlc import milliseconds
from mesh.core.effects import Effect, Send
from mesh.core.errors import ProtocolViolation
from mesh.core.inputs import Idle, Now
from mesh.core.limits import BEAT_MS, BEAT_MS_MIN, PEERS_MAX, SKEW_MS_MAX
from mesh.core.ports import Peer
from mesh.swarm.relays import Relay, Relays

#: The bit of the hello by which a node says that it passes beats on and sees who holds a task.
FEATURE_BEATS: Final = 1
#: So many beats are missed before a node is silent, whatever lease it asked for.
MISSED_MIN: Final = 3
#: So many periods without anybody: others may be alive, and this node cut off.
ALONE_MIN: Final = 24
#: Takeovers double the silence that the next one needs, up to this, in ms. A guess.
SILENCE_MS_MAX: Final = 2 * 3_600_000
_DOUBLINGS_MAX: Final = 32
#: A node whose agents become idle beats early, but no sooner than this after its last beat.
EARLY_BEAT_MS: Final = 1_000


@frozen
class Beat:
    """*author* was alive at *wall_ms* by its own clock, and beats each *beat_ms*."""

    author: NodeKey
    wall_ms: int
    region: str
    idle: int
    beat_ms: int
    signature: bytes = b""

    def signed_bytes(self, mesh_id: bytes) -> bytes:
        """What the signature is over."""
        fields = (self.author, self.wall_ms, self.region, self.idle, self.beat_ms)
        return DOMAIN_BEAT + mesh_id + encode(fields)


@define
class _Heard:
    """What is known of one member; times are monotonic ms."""

    heard_ms: int = 0
    #: `Beats.counted_ms` at the end of the last period in which it was heard.
    counted_ms: int = 0
    beat: Beat | None = None
    #: That beat as it is said.
    data: bytes = b""
    beat_heard_ms: int = 0


@define
class Beats:
    """The ears and the voice of one node; a `beat_ms` of 0 silences both."""

    mesh_id: bytes
    signer: Signer
    verify: Verify
    is_member: Callable[[NodeKey, Now], bool]
    encode: Callable[[Beat | Relay], bytes]
    beat_ms: int = BEAT_MS
    region: str = ""
    #: Local agents that wait for work.
    idle: int = 0
    #: Links whose peers pass beats on.
    links: dict[int, NodeKey] = field(factory=dict)
    #: At most `PEERS_MAX`.
    heard: dict[NodeKey, _Heard] = field(factory=dict)
    #: Who was heard in this period.
    near: set[NodeKey] = field(factory=set)
    #: The periods in which somebody was heard, and those since anybody was.
    counted_ms: int = 0
    alone_ms: int = 0
    began: Now | None = None
    own: Beat | None = None
    #: When `own` was sent, in monotonic ms.
    sent_ms: int = 0
    relays: Relays = field(factory=Relays)

    hears: tuple[type, ...] = (Beat, Relay)

    # -- reading --------------------------------------------------------------------------------

    def silent(self, author: NodeKey, *, lease_ms: int, lapses: int = 0) -> bool:
        """
        Whether others may be offered what *author* holds.

        Args:
            author: The node that claimed it.
            lease_ms: The silence that its claim asked for, 0: it is never silent.
            lapses: Takeovers of the task so far.
        """
        if lease_ms == 0 or author == self.signer.public:
            return False
        known = self.heard.get(author, _NEVER)
        beat_ms = max(self.beat_ms, known.beat.beat_ms if known.beat is not None else 0)
        missed_ms = 0 if author in self.near else self.counted_ms - known.counted_ms
        return missed_ms >= _doubled(
            max(lease_ms, MISSED_MIN * beat_ms), lapses
        ) or self.alone_ms >= _doubled(max(lease_ms, ALONE_MIN * beat_ms), lapses)

    def last_heard_s(self, author: NodeKey, now: Now) -> float | None:
        """How long ago it was alive; None if it was not heard since this node started."""
        if author == self.signer.public:
            return 0.0
        known = self.heard.get(author)
        return None if known is None else (now.mono_ms - known.heard_ms) / 1000

    def unheard(self, for_ms: int, now: Now) -> set[NodeKey]:
        """Others that were heard once, and for more than *for_ms* not any more."""
        since_ms = now.mono_ms - for_ms
        return {author for author, known in self.heard.items() if known.heard_ms < since_ms}

    def alive(self, now: Now) -> dict[NodeKey, str]:
        """Others that have missed fewer than `MISSED_MIN` beats, with their regions."""
        return {
            author: known.beat.region
            for author, known in self.heard.items()
            if known.beat is not None
            and now.mono_ms - known.heard_ms <= MISSED_MIN * known.beat.beat_ms
        }

    def last_beat(self, author: NodeKey) -> Beat | None:
        """Its region and idle agents, as it last said them."""
        if author == self.signer.public:
            return self.own
        return self.heard.get(author, _NEVER).beat

    # -- links ----------------------------------------------------------------------------------

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        """Its hello is a sign of life; if it is new here it is told who else has given one."""
        known = self.heard.get(peer.key, _NEVER)
        # Whoever's beats come here hears those of others, too.
        is_near = known.beat is not None and now.mono_ms < known.beat_heard_ms + self.beat_ms
        self._hear(peer.key, now)
        if not peer.features & FEATURE_BEATS:
            return []
        self.links[link] = peer.key
        own = b"" if self.own is None else self.encode(self.own)
        others = {} if is_near else self.heard
        last = [known.data for key, known in others.items() if key != peer.key]
        has = self.relays.opened(link, peer.key)
        return [Send(link, data) for data in (own, *last, self.encode(has) if has else b"") if data]

    def closed(self, link: int) -> None:
        self.links.pop(link, None)
        self.relays.closed(link)

    def handle(self, link: int, message: Beat | Relay, now: Now) -> list[Effect]:
        """
        A beat, which is passed on if it is news of a member, or a wish as to whose are.

        Raises:
            ProtocolViolation: Its author has not signed it.
        """
        if isinstance(message, Relay):
            missed = map(self.last_beat, self.relays.asked(link, message))
            return [Send(link, self.encode(beat)) for beat in missed if beat is not None]
        author = message.author
        known = self.heard.get(author, _NEVER)
        if known.beat == message:
            self.relays.came_again(
                link, author, is_own=self.links.get(link) == author, now_ms=now.mono_ms
            )
            return []
        if known.beat is not None and (
            message.wall_ms <= known.beat.wall_ms
            or now.mono_ms < known.beat_heard_ms + BEAT_MS_MIN // 2
        ):
            return []
        ahead_ms = message.wall_ms - now.wall_ms
        # A stamp far ahead would keep all later beats of its author from being news.
        if (
            author == self.signer.public
            or ahead_ms > SKEW_MS_MAX
            or not self.is_member(author, now)
        ):
            return []
        if not self.verify(author, message.signed_bytes(self.mesh_id), message.signature):
            raise ProtocolViolation("a beat that its author has not signed")
        known = self._hear(author, now, ago_ms=-ahead_ms)
        known.beat, known.beat_heard_ms = message, now.mono_ms
        known.data = self.encode(message)
        self.relays.came(link, author)
        skipped = {link, *(n for n, key in self.links.items() if key == author)}
        return self._send(known.data, author, skipped)

    def agents(self, told: Idle) -> list[Effect]:
        """Record how many agents are idle. If the last beat reported none, the next is early."""
        self.idle = told.agents
        return []

    def held(self, entries: Sequence[Entry], now: Now) -> None:
        """What was written since the last beat of its author is as good as one."""
        for entry in entries:
            header = entry.header
            beat = self.heard.get(header.author, _NEVER).beat
            is_news = beat is None or milliseconds(header.hlc) > beat.wall_ms
            if is_news and header.lane == LANE_DATA and header.author != self.signer.public:
                self._hear(header.author, now, now.wall_ms - milliseconds(header.hlc))

    def _hear(self, author: NodeKey, now: Now, ago_ms: int = 0) -> _Heard:
        # What a new link tells may be hours old; but clocks differ, too.
        said_ms = now.mono_ms - (ago_ms if ago_ms > SKEW_MS_MAX else 0)
        known = self.heard.get(author)
        if known is None:
            if len(self.heard) >= PEERS_MAX:
                oldest = min(self.heard, key=lambda key: self.heard[key].heard_ms)
                del self.heard[oldest]
                self.near.discard(oldest)
                self.relays.forget(oldest)
            known = self.heard[author] = _Heard(said_ms)
        known.heard_ms = max(known.heard_ms, said_ms)
        self.near.add(author)
        self.alone_ms = 0
        return known

    # -- time -----------------------------------------------------------------------------------

    @property
    def deadline(self) -> int | None:
        """The end of this period, in monotonic ms, or sooner if links are to be told something."""
        if self.began is None:
            return None
        dues = (self.relays.due_ms, self._early_ms, self.began.mono_ms + self.beat_ms)
        return min(due for due in dues if due is not None)

    @property
    def _early_ms(self) -> int | None:
        is_news = self.idle and self.own is not None and not self.own.idle
        return self.sent_ms + EARLY_BEAT_MS if is_news else None

    def tick(self, now: Now) -> list[Effect]:
        """At the end of a period: count who was missed, and beat."""
        if self.beat_ms == 0:
            return []
        if self.began is not None and now.mono_ms < self.began.mono_ms + self.beat_ms:
            is_early = self._early_ms is not None and self._early_ms <= now.mono_ms
            return self._announce(now) if is_early else self._relay(now)
        if self.began is not None:
            self._count(self.began, now)
        for author, known in self.heard.items():
            beat = known.beat
            if beat is not None and now.mono_ms > known.beat_heard_ms + beat.beat_ms * 5 // 4:
                self.relays.miss(author)
        self.began = now
        return self._announce(now)

    def _announce(self, now: Now) -> list[Effect]:
        self.own, self.sent_ms = self._beat(now), now.mono_ms
        return [*self._relay(now), *self._send(self.encode(self.own), self.signer.public)]

    def _relay(self, now: Now) -> list[Effect]:
        """Whoever is missed may be heard by others, and what comes twice is to come once."""
        said = self.relays.say(self.links, now.mono_ms)
        return [Send(link, self.encode(relay)) for link, relay in said]

    def _count(self, began: Now, now: Now) -> None:
        # A process that was stopped, or a machine that slept, has heard nobody: that shows nothing.
        took_ms = max(now.mono_ms - began.mono_ms, now.wall_ms - began.wall_ms)
        if took_ms < 2 * self.beat_ms:
            if self.near:
                self.counted_ms += self.beat_ms
            else:
                self.alone_ms += self.beat_ms
        for author in self.near:
            self.heard[author].counted_ms = self.counted_ms
        self.near.clear()

    def _beat(self, now: Now) -> Beat:
        wall_ms = max(now.wall_ms, 0)
        last_ms = 0 if self.own is None else self.own.wall_ms
        if wall_ms <= last_ms <= wall_ms + SKEW_MS_MAX:
            # The clock was set back a little; peers would take its beats for old ones.
            wall_ms = last_ms + 1
        beat = Beat(self.signer.public, wall_ms, self.region, self.idle, self.beat_ms)
        return evolve(beat, signature=self.signer.sign(beat.signed_bytes(self.mesh_id)))

    def _send(self, data: bytes, author: NodeKey, but: Collection[int] = ()) -> list[Effect]:
        spares = self.relays.spares
        return [
            Send(link, data) for link in self.links if link not in but and not spares(link, author)
        ]


_NEVER: Final = _Heard()


def _doubled(least_ms: int, lapses: int) -> int:
    # A person who says that an agent may be away for a day is not overruled by the greatest.
    return max(least_ms, min(least_ms << min(lapses, _DOUBLINGS_MAX), SILENCE_MS_MAX))
