"""
Peer messages, as defined in docs/internals/formats/wire.md. `mesh.engine.wire` encodes them.

An instance is only known to be well-formed; its handler must validate the content.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final

from capability.entry import SignedHeader
from capability.frontier import FrontierRow
from capability.ids import NodeKey
from crdt.classes import frozen
from crdt.codec import Value
from mesh.core.inputs import Address

#: Key of the hello's extension pair that holds the node's name.
EXT_NAME: Final = 1


class GoodbyeCode(IntEnum):
    """The machine-readable reason for closing a link. The accompanying text is for people."""

    NOT_A_MEMBER = 1
    TICKET_USED = 2
    TICKET_EXPIRED = 3
    BAD_PROOF = 4
    VERSION = 5
    SHUTTING_DOWN = 6
    HEAD_MISMATCH = 7
    DUPLICATE_LINK = 8
    PROTOCOL_VIOLATION = 9


@frozen
class Join:
    """A joining node's grant chain, with an optional signature that proves it has the ticket."""

    chain: tuple[bytes, ...]
    signature: bytes


@frozen
class Hello:
    """
    The first message from each side.

    `your_heads` gives the sender's heads of the receiver's two lanes, as the receiver's own signed
    headers. `ext` contains pairs sorted by key; unknown keys are ignored.
    """

    proto_min: int
    proto_max: int
    features: int
    software: str
    rules: int
    auth_root: bytes
    data_root: bytes
    your_heads: tuple[SignedHeader | None, SignedHeader | None]
    addresses: tuple[Address, ...]
    region: str
    wall_ms: int
    join: Join | None = None
    ext: tuple[tuple[int, Value], ...] = ()

    @property
    def name(self) -> str:
        """The node's name, or an empty string."""
        return next((str(value) for key, value in self.ext if key == EXT_NAME), "")

    @property
    def roots(self) -> tuple[bytes, bytes]:
        """The Merkle roots that summarize the sender's authority logs and data logs."""
        return self.auth_root, self.data_root


@frozen
class Goodbye:
    """The last message on a link, sent if there is time. `code` may be unknown to this node."""

    code: int
    text: str


@frozen
class Roots:
    """A request to compare logs, with the Merkle roots that summarize the sender's."""

    auth_root: bytes
    data_root: bytes
    nonce: int


@frozen
class RootsReply:
    """The response to `Roots`: the responder's summary hashes, and whether they matched."""

    auth_root: bytes
    data_root: bytes
    nonce: int
    equal: bool


@frozen
class Rows:
    """
    One message of a list of log heads: all if *base* is empty, else those changed since.

    The initiator sends its rows. The other side responds under the same exchange number with the
    rows in which it has something that the initiator lacks.
    """

    exchange: int
    base: bytes
    part: int
    last: bool
    rows: tuple[FrontierRow, ...]


@frozen
class NeedFull:
    """A request for all log heads: the sender cannot use a list of only the changed ones."""

    exchange: int


@frozen
class Range:
    """The entries *first* to *last* of one author's log (lane)."""

    author: NodeKey
    lane: int
    first: int
    last: int


@frozen
class Get:
    """A request for ranges of log entries, up to *budget* bytes but at least one entry."""

    request: int
    ranges: tuple[Range, ...]
    budget: int


@frozen
class Entries:
    """The response to `Get` or `GetById`. *done* is false if the budget truncated it."""

    request: int
    entries: tuple[bytes, ...]
    done: bool


@frozen
class GetById:
    """A request for log entries by id, even if they are on another branch of a forked log."""

    request: int
    ids: tuple[bytes, ...]


@frozen
class GetHeaders:
    """A request for the signed headers at these positions of an author's log (lane)."""

    request: int
    author: NodeKey
    lane: int
    seqs: tuple[int, ...]


@frozen
class Headers:
    """The response to `GetHeaders`, in request order; None for missing entries."""

    request: int
    author: NodeKey
    lane: int
    headers: tuple[SignedHeader | None, ...]


@frozen
class ForkProof:
    """Evidence that an author signed two different entries at the same position of its log."""

    first: SignedHeader
    second: SignedHeader


@frozen
class Push:
    """
    New entries, sent eagerly or in response to a graft.

    `hops` counts the links crossed before this one: 0 from the author (the paper's round).
    """

    entries: tuple[bytes, ...]
    hops: int = 0


@frozen
class HaveItem:
    """An announcement that the sender has an author's log up to *seq*, *hops* links away."""

    number: int
    lane: int
    seq: int
    hops: int


@frozen
class Have:
    """
    An announcement of entries that were not pushed (the paper's IHAVE).

    Each author's key is sent once per link: *authors* get consecutive numbers from *first*. `held`
    refers to authors by number and is sorted by (number, lane).
    """

    first: int
    authors: tuple[NodeKey, ...]
    held: tuple[HaveItem, ...]


@frozen
class GraftItem:
    """The sender has an author's log (lane) up to entry *after*, and wants the rest."""

    author: NodeKey
    lane: int
    after: int


@frozen
class Graft:
    """A request to push these authors' entries on this link, starting with the missing ones."""

    missed: tuple[GraftItem, ...]


@frozen
class Prune:
    """
    A request to announce these authors' entries on this link instead of pushing them.

    *rest* extends it to all authors not yet pushed on this link, except the receiver.
    """

    authors: tuple[NodeKey, ...]
    rest: bool = False


@frozen
class PeerAddresses:
    """The listen addresses that a node has reported."""

    node: NodeKey
    addresses: tuple[Address, ...]


@frozen
class Peers:
    """The sender's connected peers, ascending by key. Like all addresses, these are hints."""

    peers: tuple[PeerAddresses, ...]


@frozen
class Clock:
    """The sender's wall clock after an adjustment. It replaces the value in its hello."""

    wall_ms: int


Message = (
    Hello
    | Goodbye
    | Roots
    | RootsReply
    | Rows
    | NeedFull
    | Get
    | Entries
    | GetById
    | GetHeaders
    | Headers
    | ForkProof
    | Push
    | Have
    | Graft
    | Prune
    | Peers
    | Clock
)
