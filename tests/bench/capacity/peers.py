"""
Scripted peers that play the recorded traffic to the node over real encrypted links.

The links are those of a settled mesh. Each author's messages arrive on one link; half of the other
links announce its entries; and the node relays everything once, to an observer. Lag is measured
there, so it includes the commit. The peers confirm claims at once and always report equal roots,
so the node does no anti-entropy.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any, Final

import trio
from attrs import define, field

from capability.entry import LANE_DATA
from capability.keys import SeedSigner
from mesh.channel import Channel, Closed
from mesh.channel import Message as Data
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.gossip.limits import ALL_PAIRS_MAX, HAVE_DELAY_MS, VIEW_MAX
from mesh.gossip.messages import (
    Goodbye,
    Have,
    Hello,
    Prune,
    Push,
    Roots,
    RootsReply,
    Rows,
)
from mesh.node.handshake import ChannelKeys
from mesh.swarm.relays import Relay
from tests.bench.capacity import version
from tests.bench.capacity.traffic import Machine, Mesh

_encode = version.wire.encode_message
#: The dialling side of a link sends the pings.
_PING_S: Final = 2.0


def _decode(data: bytes) -> Any:
    return version.wire.decode_message(data, size_max=MESSAGE_BYTES_MAX)


def _relayed(data: bytes) -> Sequence[bytes]:
    """Return the parts of a message that are relayed unchanged."""
    message = _decode(data)
    return message.entries if isinstance(message, Push) else (data,)


@define(eq=False)
class _Link:
    """One peer's connection. Its buffer is unlimited, so a slow node never slows the schedule."""

    stream: trio.SocketStream
    channel: Channel
    _output: bytearray = field(factory=bytearray)
    _wake: trio.Event = field(factory=trio.Event)

    def send(self, data: bytes) -> None:
        self.channel.send(data)
        self.flush()

    def flush(self) -> None:
        self._output += self.channel.take_output()
        self._wake.set()

    async def write(self) -> None:
        while True:
            await self._wake.wait()
            self._wake = trio.Event()
            output, self._output = self._output, bytearray()
            await self.stream.send_all(output)

    async def ping(self) -> None:
        while True:
            await trio.sleep(_PING_S)
            self.channel.ping(os.urandom(8))
            self.flush()


class Peers:
    """
    The node's neighbours, for the first *count* machines of *mesh*.

    Attributes:
        lags: (when it was due, lag in seconds) of each relayed entry or message.
    """

    def __init__(self, mesh: Mesh, count: int) -> None:
        self._mesh, self._machines = mesh, mesh.machines[:count]
        # The observer takes one of the node's links, and with the node it is two of the members.
        self._sources = count if count + 2 <= ALL_PAIRS_MAX else VIEW_MAX - 1
        self._links: list[_Link] = []
        self._start_s = 0.0
        self._due_s: dict[bytes, float] = {
            part: sent.at_ms / 1000
            for machine in self._machines
            for sent in machine.sent
            for part in (_relayed(sent.data) if sent.at_ms >= 0 else ())
        }
        self._schedule = sorted(self._messages(), key=lambda item: item[0])
        self.lags: list[tuple[float, float]] = []

    def _messages(self) -> Iterator[tuple[int, int, bytes]]:
        """Yield (time in ms, link, message)."""
        announced: dict[tuple[int, int], dict[int, int]] = defaultdict(dict)
        for number, machine in enumerate(self._machines):
            source = number % self._sources
            # Of the two ends of a lazy link, only the first to get an entry announces it.
            lazy = [(source + step) % self._sources for step in range(1, self._sources, 2)]
            for sent in machine.sent:
                yield sent.at_ms, source, sent.data
                for link in lazy if sent.seq else ():
                    phase_ms = link * HAVE_DELAY_MS // self._sources
                    at_ms = sent.at_ms + HAVE_DELAY_MS - (sent.at_ms - phase_ms) % HAVE_DELAY_MS
                    announced[at_ms, link][number] = sent.seq
        unnamed = dict.fromkeys(range(self._sources), _keys(self._machines))
        for (at_ms, link), seqs in sorted(announced.items()):
            held = tuple(
                version.HaveItem(number, LANE_DATA, seq, 1) for number, seq in sorted(seqs.items())
            )
            yield at_ms, link, _encode(Have(0, unnamed.pop(link, ()), held))

    async def connect(self, address: tuple[str, int], nursery: trio.Nursery) -> None:
        """Open the links, shape the broadcast trees, and send the earlier heartbeats."""
        signers = [machine.signer for machine in self._machines[: self._sources]]
        authors = tuple(sorted(_keys(self._machines)))
        for signer in (*signers, self._mesh.observer) if signers else ():
            link = await self._dial(address, signer)
            is_observer = signer is self._mesh.observer
            if not is_observer:
                link.send(_encode(Prune(authors, rest=True)))
                link.send(_encode(Relay(wanted=False, authors=authors)))
            self._links.append(link)
            nursery.start_soon(link.write)
            nursery.start_soon(link.ping)
            nursery.start_soon(self._read, link, is_observer)
        for at_ms, link, data in self._schedule:
            if at_ms < 0:
                self._links[link].send(data)

    async def _dial(self, address: tuple[str, int], signer: SeedSigner) -> _Link:
        keys = ChannelKeys.create(signer, self._mesh.mesh_id)
        stream, channel = await trio.open_tcp_stream(*address), keys.channel(outbound=True)
        await version.run_handshake(stream, channel, keys, expected=None)
        link, hello, root = _Link(stream, channel), version.hello, bytes(32)
        features = (hello.PROTO_MIN, hello.PROTO_MAX, hello.FEATURES, "bench", hello.RULES_VERSION)
        link.send(_encode(Hello(*features, root, root, (None, None), (), "", self._mesh.start_ms)))
        return link

    async def play(self, start_s: float) -> None:
        """Send every message at its time after *start_s*."""
        self._start_s = start_s
        for at_ms, link, data in self._schedule:
            if at_ms >= 0:
                if (due_s := start_s + at_ms / 1000) > trio.current_time():
                    await trio.sleep_until(due_s)
                self._links[link].send(data)

    @property
    def entries(self) -> int:
        """The number of entries in the traffic."""
        pushes = (sent for machine in self._machines for sent in machine.sent if sent.seq)
        return sum(len(_relayed(sent.data)) for sent in pushes)

    def outstanding(self) -> list[tuple[float, float]]:
        """Return the lags so far of what has not been relayed."""
        now_s = trio.current_time() - self._start_s
        return [(due_s, now_s - due_s) for due_s in self._due_s.values()]

    async def _read(self, link: _Link, is_observer: bool) -> None:
        async for received in link.stream:
            for event in link.channel.receive(bytes(received)):
                if isinstance(event, Closed):
                    raise ConnectionError(f"the node closed a link: {event.reason}")
                if isinstance(event, Data):
                    self._handle(link, event.data, is_observer=is_observer)
            if link.channel.has_output:
                link.flush()
        raise ConnectionError("the node closed a link")

    def _handle(self, link: _Link, data: bytes, *, is_observer: bool) -> None:
        if is_observer and self._arrived(data):
            return
        match message := _decode(data):
            case Push(entries) if is_observer:
                for entry in entries:
                    self._arrived(entry)
            case Roots(auth_root, data_root, nonce):
                link.send(_encode(RootsReply(auth_root, data_root, nonce, equal=True)))
            case Rows(exchange, base, last=True):
                link.send(_encode(Rows(exchange, base, 0, last=True, rows=())))
            case Goodbye():
                raise ConnectionError(f"the node refused a peer: {message.text}")
            case _ if type(message).__name__ == "Written":
                link.send(_encode(version.wire.Seen(message.seq, 0)))

    def _arrived(self, part: bytes) -> bool:
        due_s = self._due_s.pop(part, None)
        if due_s is not None:
            self.lags.append((due_s, trio.current_time() - self._start_s - due_s))
        return due_s is not None


def _keys(machines: Sequence[Machine]) -> tuple[bytes, ...]:
    return tuple(machine.signer.public for machine in machines)
