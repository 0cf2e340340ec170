"""Attacks with well-formed messages: silence, false announcements, and echoed roots."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from attrs import evolve

from capability.entry import KIND_DATA, LANE_DATA, Header, SignedHeader
from capability.frontier import FrontierRow
from capability.ids import ID_BYTES, ZERO_ID, NodeKey, entry_id
from capability.keys import PUBLIC_BYTES, SIGNATURE_BYTES
from mesh.core.errors import ProtocolViolation
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.engine.wire import Message, Unknown, encode_message
from mesh.gossip.messages import Goodbye, Have, HaveItem, Hello, Roots, RootsReply, Rows

if TYPE_CHECKING:
    from simulations.byzantine import Attacker

#: How many nonexistent entries a row announces.
INVENTED_SEQ_MAX: Final = 1_000
#: One in this many hellos claims a head that the receiver never signed, which ends the link.
INVENTS_ONE_IN: Final = 3
_NUMBERS: Final = 1 << 32


def _read(attacker: Attacker, data: bytes) -> Message | Unknown | None:
    """Decode a peer message for the attacker to inspect; None if it is malformed."""
    try:
        return attacker.world.decoder.message(data, size_max=MESSAGE_BYTES_MAX)
    except ProtocolViolation:
        return None


def withhold(attacker: Attacker) -> None:
    """Attack by staying silent: after the handshake, receive everything and send nothing."""

    def message_filter(_link: int, data: bytes) -> bytes | None:
        if isinstance(_read(attacker, data), Hello | Goodbye):
            return data
        attacker.world.watch.fault_injected("withholds")
        return None

    attacker.filters["withholds"] = message_filter


def falsify_replies(attacker: Attacker) -> None:
    """Answer comparisons with the requester's own roots, and claim heads that it never signed."""

    def message_filter(link: int, data: bytes) -> bytes | None:
        message = _read(attacker, data)
        if isinstance(message, RootsReply):
            return encode_message(_echo(attacker, link, message))
        if isinstance(message, Hello) and attacker.random.randrange(INVENTS_ONE_IN) == 0:
            heads = (None, _invented(attacker))
            return encode_message(evolve(message, your_heads=heads))
        return data

    attacker.filters["lies"] = message_filter


def _echo(attacker: Attacker, link: int, reply: RootsReply) -> RootsReply:
    for received_on, data in reversed(attacker.received):
        request = (
            _read(attacker, data) if received_on == link and len(data) < _ROOTS_BYTES_MAX else None
        )
        if isinstance(request, Roots) and request.nonce == reply.nonce:
            return RootsReply(request.auth_root, request.data_root, request.nonce, True)
    return reply


def _invented(attacker: Attacker) -> SignedHeader:
    draw = attacker.random.randbytes
    author = attacker.victim().signer.public
    seq = attacker.random.randint(2, INVENTED_SEQ_MAX)
    header = Header(
        author, LANE_DATA, seq, draw(ID_BYTES), attacker.stamp(None), KIND_DATA, b"", 0, ZERO_ID
    )
    data = header.encode()
    return SignedHeader(entry_id(data), header, data, draw(SIGNATURE_BYTES))


def announce_missing(attacker: Attacker) -> None:
    """Announce entries that do not exist, by both real and invented authors."""
    world = attacker.world
    random = attacker.random
    for end in attacker.ends:
        authors = sorted({host.signer.public for host in world.hosts})
        authors = sorted([*authors, NodeKey(random.randbytes(PUBLIC_BYTES))])
        seqs = [random.randint(1, INVENTED_SEQ_MAX) for _ in authors]
        rows = tuple(
            FrontierRow(author, LANE_DATA, seq, random.randbytes(ID_BYTES), b"")
            for author, seq in zip(authors, seqs, strict=True)
        )
        attacker.inject(end, Rows(random.randrange(_NUMBERS), b"", 0, True, rows))
        held = tuple(HaveItem(n, LANE_DATA, seq, 1) for n, seq in enumerate(seqs))
        attacker.inject(end, Have(0, tuple(authors), held))
        victim = attacker.victim()
        if victim.is_up:
            auth_root, data_root = victim.running.replica.port.roots()
            attacker.inject(end, Roots(auth_root, data_root, random.randrange(_NUMBERS)))


#: The size limit of a `Roots` message, which has two hashes and a number.
_ROOTS_BYTES_MAX: Final = 96
