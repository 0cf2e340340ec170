"""Attacks by volume and corruption: replays, floods and malformed messages."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from capability.entry import LANE_DATA
from capability.frontier import FrontierRow
from capability.ids import ID_BYTES, NodeKey
from capability.keys import PUBLIC_BYTES
from crdt.codec import Value, encode
from mesh.engine.wire import TAGS
from mesh.gossip.messages import (
    Get,
    GetById,
    GetHeaders,
    Graft,
    GraftItem,
    Have,
    HaveItem,
    Message,
    Push,
    Range,
    Roots,
    Rows,
)

if TYPE_CHECKING:
    from simulations.byzantine import Attacker

#: Messages replayed per link and round, and old entries per push.
REPLAYED: Final = 4
OLD_ENTRIES: Final = 32
#: How often a flood sends each kind of message per link and round.
WAVES: Final = 2
#: Logs or ids listed per flood message.
FLOOD_ROWS: Final = 128
#: Bytes that each request in a flood asks for.
FLOOD_BUDGET: Final = 64 * 1024
#: The size of one garbage message.
NOISE_BYTES_MAX: Final = 2_000
_NUMBERS: Final = 1 << 32


def _old(attacker: Attacker) -> Push:
    entries = [stored.entry.encode() for stored in attacker.host.disk.store.entries()]
    begin = attacker.random.randrange(len(entries))
    return Push(tuple(entries[begin : begin + OLD_ENTRIES]))


def replay(attacker: Attacker) -> None:
    """Resend old entries and previously received messages to every peer."""
    for end in attacker.ends:
        attacker.inject(end, _old(attacker))
        for _ in range(min(REPLAYED, len(attacker.received))):
            attacker.inject(
                end, attacker.received[attacker.random.randrange(len(attacker.received))][1]
            )


def _rows(attacker: Attacker) -> Rows:
    draw = attacker.random.randbytes
    authors = sorted(NodeKey(draw(PUBLIC_BYTES)) for _ in range(FLOOD_ROWS))
    rows = tuple(
        FrontierRow(author, LANE_DATA, attacker.random.randint(1, 1_000), draw(ID_BYTES), b"")
        for author in authors
    )
    return Rows(attacker.random.randrange(_NUMBERS), b"", 0, True, rows)


def _haves(attacker: Attacker) -> Have:
    authors = tuple(NodeKey(attacker.random.randbytes(PUBLIC_BYTES)) for _ in range(FLOOD_ROWS))
    held = tuple(
        HaveItem(n, LANE_DATA, attacker.random.randint(1, 1_000), 1) for n in range(FLOOD_ROWS)
    )
    return Have(0, authors, held)


def _known(attacker: Attacker) -> list[NodeKey]:
    return sorted(host.signer.public for host in attacker.world.hosts)


def _graft(attacker: Attacker) -> Graft:
    return Graft(
        tuple(GraftItem(author, LANE_DATA, 0) for author in dict.fromkeys(_known(attacker)))
    )


def _get(attacker: Attacker) -> Get:
    ranges = tuple(Range(author, LANE_DATA, 1, 1_000) for author in dict.fromkeys(_known(attacker)))
    return Get(attacker.random.randrange(_NUMBERS), ranges, FLOOD_BUDGET)


def _get_by_id(attacker: Attacker) -> GetById:
    ids = tuple(attacker.random.randbytes(ID_BYTES) for _ in range(FLOOD_ROWS))
    return GetById(attacker.random.randrange(_NUMBERS), ids)


def _get_headers(attacker: Attacker) -> GetHeaders:
    author = attacker.random.choice(_known(attacker))
    return GetHeaders(attacker.random.randrange(_NUMBERS), author, LANE_DATA, tuple(range(1, 17)))


def _roots(attacker: Attacker) -> Roots:
    draw = attacker.random.randbytes
    return Roots(draw(ID_BYTES), draw(ID_BYTES), attacker.random.randrange(_NUMBERS))


_FLOOD: Final[tuple[Callable[[Attacker], Message], ...]] = (
    _old,
    _rows,
    _haves,
    _graft,
    _get,
    _get_by_id,
    _get_headers,
    _roots,
)


def flood(attacker: Attacker) -> None:
    """Attack by flooding all peers with messages that cost the receiver more than the sender."""
    for end in attacker.ends:
        for _ in range(WAVES):
            for make in _FLOOD:
                attacker.inject(end, make(attacker))


# -- garbage -----------------------------------------------------------------------------------


def _value(attacker: Attacker) -> Value:
    random = attacker.random
    kinds: tuple[Value, ...] = (
        None,
        random.random() < 0.5,
        random.randrange(-_NUMBERS, _NUMBERS),
        random.randbytes(random.choice((0, 16, 32, 64))),
        "x" * random.randrange(80),
        tuple(random.randbytes(32) for _ in range(random.randrange(4))),
    )
    return random.choice(kinds)


def _malformed(attacker: Attacker) -> bytes:
    """Return a malformed peer message: a valid type tag followed by random fields."""
    tag = attacker.random.choice(sorted(TAGS.values()))
    return encode((tag, *(_value(attacker) for _ in range(attacker.random.randrange(6)))))


def _noise(attacker: Attacker) -> bytes:
    return attacker.random.randbytes(attacker.random.randint(1, NOISE_BYTES_MAX))


def _damaged(attacker: Attacker) -> bytes:
    """Return a message that the attacker received, with a bit flipped or its end cut off."""
    if not attacker.received:
        return _noise(attacker)
    data = bytearray(attacker.received[attacker.random.randrange(len(attacker.received))][1])
    at = attacker.random.randrange(len(data))
    if attacker.random.random() < 0.5:
        return bytes(data[:at])
    data[at] ^= 1 << attacker.random.randrange(8)
    return bytes(data)


def send_garbage(attacker: Attacker) -> None:
    """Attack by sending one malformed message to a random peer."""
    ends = attacker.ends
    if ends:
        make = attacker.random.choice((_malformed, _noise, _damaged))
        attacker.inject(attacker.random.choice(ends), make(attacker))
