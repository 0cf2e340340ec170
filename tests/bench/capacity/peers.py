"""
Scripted peers that replay other machines' work to the node, over real encrypted links.

The links are those of a large, settled mesh. Each author's messages arrive on one link; half of the
other links announce its entries; and the node relays everything once, to an observer. Lag is
measured there, so it includes the commit. The peers serve the files that the node wants to copy,
confirm claims at once, and always report equal roots, so the node does no anti-entropy.

The neighbours are busy too, so they send their entries in bursts.

The recorded confirmations of a file usually arrive before the node would copy it. With Python
agents, they are left out for the files that placement gives to the node, which must copy them.

In the mode `design`, each machine also gossips the progress of the tasks that it holds. A node does
that once a second, however often its agents report. The running costs of Python agents are entries,
so the recording has them.
"""

from __future__ import annotations

import hashlib
import os
from collections import defaultdict
from collections.abc import Awaitable, Callable
from itertools import count
from random import Random
from typing import Any, Final

import trio
from attrs import define, evolve, field

from capability.entry import LANE_DATA
from capability.keys import SeedSigner
from crdt.hlc import COUNTER_BITS
from mesh.channel import Channel, Closed
from mesh.channel import Message as Data
from mesh.core.limits import BEAT_MS, MESSAGE_BYTES_MAX
from mesh.core.version import SOFTWARE
from mesh.engine import hello
from mesh.engine.wire import decode_message, encode_message
from mesh.gossip.broadcast import batches
from mesh.gossip.bursts import BURST_MS
from mesh.gossip.limits import HAVE_INTERVAL_MS, VIEW_MAX
from mesh.gossip.messages import (
    Goodbye,
    Have,
    HaveItem,
    Hello,
    Prune,
    Push,
    Roots,
    RootsReply,
    Rows,
)
from mesh.node.clock import wall_ms
from mesh.node.file_subjects import pack_subject
from mesh.node.handshake import ChannelKeys, run_handshake
from mesh.storage import Home
from mesh.swarm.confirmations import Seen, Written
from mesh.swarm.heartbeats import Beat
from mesh.swarm.progress import DELTA_MS, FULL_MS, Report
from mesh.swarm.relays import Relay
from mesh.transfer.messages import Chunk, Locate, Read
from mesh.transfer.packs import PREFIX_BYTES, encode_pack
from mesh.transfer.placement import copy_delay_s
from tests.bench.capacity.history import AgedHome, signer_of
from tests.bench.capacity.replay import Author, Log, Player, Script
from tests.bench.capacity.workload import (
    AGENTS,
    DESIGN,
    PYTHON_MODES,
    TASK_S,
)
from tests.bench.measure import SEED

#: The dialling side of a link sends the pings.
_PING_S: Final = 2.0
#: The links on which entries arrive. The observer has the node's last link.
_SOURCES: Final = VIEW_MAX - 1
#: Entries that may be on their way while a new machine skips ahead.
_SKIPPED_MAX: Final = 500
_BURST_S: Final = BURST_MS / 1_000


@define(eq=False)
class _Link:
    """One peer's connection. Its buffer is unlimited, so a slow node never slows the schedule."""

    key: bytes
    stream: trio.SocketStream
    channel: Channel
    #: Set by the node's first heartbeat. It relays no entries on the link before that.
    accepted: trio.Event = field(factory=trio.Event)
    #: Set by the first comparison of roots. The node takes no data from the link before that.
    compared: trio.Event = field(factory=trio.Event)
    _output: bytearray = field(factory=bytearray)
    _wake: trio.Event = field(factory=trio.Event)

    def send(self, message: Any) -> None:
        self.channel.send(encode_message(message))
        self.flush()

    def flush(self) -> None:
        self._output += self.channel.take_output()
        self._wake.set()

    async def write(self) -> None:
        while True:
            await self._wake.wait()
            self._wake = trio.Event()
            output, self._output = self._output, bytearray()
            # If the trial has just ended, the reader has closed the stream.
            await trio.lowlevel.checkpoint_if_cancelled()
            await self.stream.send_all(output)

    async def ping(self) -> None:
        while True:
            await trio.sleep(_PING_S)
            self.channel.ping(os.urandom(8))
            self.flush()


def _progress_of(player: Player, author: bytes, *, is_full: bool) -> Report:
    now_ms = wall_ms()
    items = tuple(
        (task, now_ms << COUNTER_BITS, min(99, int((now_ms - began_ms) / TASK_S / 10)))
        for task, began_ms in player.running.items()
    )
    return Report(author, now_ms, is_full, items)


class Peers:
    """
    The other machines of an aged home's mesh.

    Attributes:
        due_s: When each entry that the node has not relayed yet was due, oldest first.
        lags_s: The lag of each relayed entry.
        written: The number of entries so far.
        most: The most machines that can be played.
        served: The hashes of the files that the node has asked for.
        uncopied_s: When each file that the node has yet to copy was attached, by hash.
        gossip_sent: The progress reports so far.
        gossip_relayed: Those of them that the node has accepted and passed on.
    """

    def __init__(self, home: AgedHome, nursery: trio.Nursery) -> None:
        self._script, self._log = Script(home.recording), Log(home.mesh_id, PREFIX_BYTES)
        self._nursery, self._random = nursery, Random(SEED)
        self._authors = [Author(signer_of(n), leaf) for n, leaf in enumerate(home.grants)]
        self._observer = self._authors.pop().signer
        self._numbers = {author.signer.public: n for n, author in enumerate(self._authors)}
        self._players: list[Player] = []
        self._links: list[_Link] = []
        self._gathered: dict[_Link, list[bytes]] = defaultdict(list)
        self._online = 0
        self._unannounced: dict[int, dict[int, int]] = defaultdict(dict)
        self.due_s: dict[bytes, float] = {}
        self.lags_s: list[float] = []
        self.written, self.most = 0, len(self._authors)
        self.served: set[bytes] = set()
        self.uncopied_s: dict[bytes, float] = {}
        self.gossip_sent = self.gossip_relayed = 0
        self._has_gossip = home.mode == DESIGN
        self._node_key = SeedSigner(Home.open(home.path).seed()).public
        #: The entries of the round that a new machine may skip.
        self._skipped = range(len(self._script.round))
        if home.mode in PYTHON_MODES:
            self._log.leaves_copy = self._leaves_copy
            # A long round is joined once its jobs are busy, which takes far fewer entries.
            ramp = self._script.ramp
            self._skipped = range(ramp, ramp + round(home.recording.entries_per_task))

    def _leaves_copy(self, author: bytes, digest: bytes) -> bool:
        online = {it.signer.public for it in self._authors[: self._online]}
        others = (online | {self._observer.public}) - {author}
        if copy_delay_s(self._node_key, digest, 0, copies=1, candidates=others):
            return False
        self.uncopied_s[digest] = trio.current_time()
        return True

    async def connect(self, open_stream: Callable[[], Awaitable[trio.SocketStream]]) -> None:
        """Open the links, and shape the broadcast trees."""
        keys = tuple(sorted(self._numbers))
        for author in self._authors[:_SOURCES]:
            link = await self._shake_hands(await open_stream(), author.signer)
            link.send(Prune(keys, rest=True))
            link.send(Relay(wanted=False, authors=keys))
            self._nursery.start_soon(self._announce, len(self._links), link)
            self._links.append(link)
            self._nursery.start_soon(self._send_bursts, link)
        link = await self._shake_hands(await open_stream(), self._observer)
        self._nursery.start_soon(self._beat, self._observer, link)
        for source in self._links:
            await source.compared.wait()

    async def _shake_hands(self, stream: trio.SocketStream, signer: SeedSigner) -> _Link:
        keys = ChannelKeys.create(signer, self._log.mesh_id)
        channel = keys.channel(outbound=True)
        await run_handshake(stream, channel, keys, expected=None)
        link, root = _Link(signer.public, stream, channel), bytes(32)
        features = (hello.PROTO_MIN, hello.PROTO_MAX, hello.FEATURES, SOFTWARE, hello.RULES_VERSION)
        link.send(Hello(*features, root, root, (None, None), (), "", wall_ms()))
        self._nursery.start_soon(link.write)
        self._nursery.start_soon(link.ping)
        self._nursery.start_soon(self._read, link)
        await link.accepted.wait()
        return link

    async def grow(self, machines: int) -> None:
        """Start machines up to this number, each at some point of its first round."""
        for number in range(self._online, max(machines, _SOURCES)):
            signer, link = self._authors[number].signer, self._links[number % _SOURCES]
            self._nursery.start_soon(self._beat, signer, link)
            self._online += 1
        script = self._script
        for number in range(len(self._players), machines):
            others = self._authors[:number] + self._authors[number + 1 : self._online]
            holders = self._random.sample(others, len(script.recording.authors) - 1)
            self._players.append(Player(script, self._log, [self._authors[number], *holders]))
            for _ in range(len(script.setup) + self._random.choice(self._skipped)):
                self._write(self._players[-1], trio.current_time())
            await self.drain(_SKIPPED_MAX)
        await self.drain()

    async def drain(self, most: int = 0) -> None:
        """Wait until the node has relayed all but *most* entries."""
        with trio.fail_after(300):
            while len(self.due_s) > most:  # noqa: ASYNC110 - nothing is measured meanwhile
                await trio.sleep(0.05)

    @property
    def tasks_due(self) -> int:
        """About how many tasks the entries so far complete."""
        unfinished = len(self._players) * self._skipped.start
        return round((self.written - unfinished) / self._script.recording.entries_per_task)

    def rate(self, machines: int) -> float:
        """Return the entries a second of this many machines."""
        return machines * AGENTS / TASK_S * self._script.recording.entries_per_task

    async def play(self, machines: int) -> None:
        """Send the entries of this many machines at random times, until cancelled."""
        rate, due_s = self.rate(machines), trio.current_time()
        async with trio.open_nursery() as nursery:
            for number in range(machines) if self._has_gossip else ():
                nursery.start_soon(self._gossip, number)
            while machines:
                due_s += self._random.expovariate(rate)
                await trio.sleep_until(due_s)
                self._write(self._players[self._random.randrange(machines)], due_s)

    async def _gossip(self, number: int) -> None:
        signer, link = self._authors[number].signer, self._links[number % _SOURCES]
        began_s = trio.current_time() + self._random.uniform(0, DELTA_MS / 1000)
        for turn in count():
            await trio.sleep_until(began_s + turn * DELTA_MS / 1000)
            is_full = turn % (FULL_MS // DELTA_MS) == 0
            report = _progress_of(self._players[number], signer.public, is_full=is_full)
            link.send(evolve(report, signature=signer.sign(report.signed_bytes(self._log.mesh_id))))
            self.gossip_sent += 1

    def _write(self, player: Player, due_s: float) -> None:
        entry = player.write(wall_ms())
        number, encoded = self._numbers[entry.header.author], entry.encode()
        self._gathered[self._links[number % _SOURCES]].append(encoded)
        self.due_s[encoded] = due_s
        self.written += 1
        # Of the two ends of a lazy link, only the first to get an entry announces it.
        for step in range(1, _SOURCES, 2):
            self._unannounced[(number + step) % _SOURCES][number] = entry.header.seq

    async def _send_bursts(self, link: _Link) -> None:
        await trio.sleep(self._random.uniform(0, _BURST_S))
        while True:
            await trio.sleep(_BURST_S)
            for part in batches(self._gathered.pop(link, [])):
                link.send(Push(part))

    async def _announce(self, source: int, link: _Link) -> None:
        unnamed = tuple(self._numbers)
        while True:
            await trio.sleep(HAVE_INTERVAL_MS / 1000)
            if seqs := sorted(self._unannounced.pop(source, {}).items()):
                items = tuple(HaveItem(number, LANE_DATA, seq, 1) for number, seq in seqs)
                link.send(Have(0, unnamed, items))
                unnamed = ()

    async def _beat(self, signer: SeedSigner, link: _Link) -> None:
        pause_ms = self._random.randrange(BEAT_MS)
        while True:
            beat = Beat(signer.public, wall_ms(), "", 0, BEAT_MS)
            signature = signer.sign(beat.signed_bytes(self._log.mesh_id))
            link.send(evolve(beat, signature=signature))
            await trio.sleep(pause_ms / 1000)
            pause_ms = BEAT_MS

    async def _read(self, link: _Link) -> None:
        async with link.stream:
            async for received in link.stream:
                for event in link.channel.receive(bytes(received)):
                    if isinstance(event, Closed):
                        raise ConnectionError(f"the node closed a link: {event.reason}")
                    if isinstance(event, Data):
                        self._handle(link, decode_message(event.data, size_max=MESSAGE_BYTES_MAX))
                if link.channel.has_output:
                    link.flush()
        raise ConnectionError("the node closed a link")

    def _serve(self, subject: bytes) -> bytes:
        is_pack = subject[:1] == pack_subject(())
        starts = range(1, len(subject), PREFIX_BYTES) if is_pack else [1]
        files = [self._log.content(subject[start:]) or b"" for start in starts]
        for digest in (hashlib.sha256(file).digest() for file in files):
            self.served.add(digest)
            self.uncopied_s.pop(digest, None)
        return encode_pack(files) if is_pack else files[0]

    def _observe(self, message: Push | Report) -> None:
        if isinstance(message, Push):
            due = filter(None, (self.due_s.pop(entry, None) for entry in message.entries))
            self.lags_s += [trio.current_time() - due_s for due_s in due]
        elif message.author != self._node_key:
            self.gossip_relayed += 1

    def _handle(self, link: _Link, message: Any) -> None:
        match message:
            case Push() | Report() if link.key == self._observer.public:
                self._observe(message)
            case Beat():
                link.accepted.set()
            case Roots(auth_root, data_root, nonce):
                link.send(RootsReply(auth_root, data_root, nonce, equal=True))
                link.compared.set()
            case Rows(exchange, base, last=True):
                link.send(Rows(exchange, base, 0, last=True, rows=()))
            case Written(seq):
                link.send(Seen(seq, 0))
            case Locate(route, query, subject) if link is self._links[0]:
                if (content := self._log.content(subject[1:])) is not None:
                    link.send(Chunk((*route, link.key), query, len(content), b""))
            case Read(route, query, subject, offset, length):
                content = self._serve(subject)
                link.send(Chunk(route, query, len(content), content[offset : offset + length]))
            case Goodbye():
                raise ConnectionError(f"the node refused a peer: {message.text}")
