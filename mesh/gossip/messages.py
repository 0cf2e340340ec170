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
    """The machine-readable reason for closing a peer connection, sent with a text for people."""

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
    """
    The credentials that a new node presents to a peer when it joins the mesh.

    They are the chain of signed grants that admits it, and optionally a signature that proves that
    it has the secret of its invitation (ticket).
    """

    chain: tuple[bytes, ...]
    signature: bytes


@frozen
class Hello:
    """
    The first message that each side sends on a peer connection, describing itself.

    Each node writes two logs, one of permissions and one of data. `your_heads` reports the latest
    entry that the sender has of each of the receiver's, as headers signed by the receiver. `ext`
    contains extension (key, value) pairs sorted by key; unknown keys are ignored.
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
        """The name of the node that sent this message, or an empty string if it sent none."""
        return next((str(value) for key, value in self.ext if key == EXT_NAME), "")

    @property
    def roots(self) -> tuple[bytes, bytes]:
        """The two Merkle roots that summarize the permission and data logs the sender stores."""
        return self.auth_root, self.data_root


@frozen
class Goodbye:
    """
    The last message on a peer connection, with the reason for closing; sent on a best-effort basis.

    `code` is a `GoodbyeCode` value, or one from a newer version that this node does not know.
    """

    code: int
    text: str


@frozen
class Roots:
    """A request to a peer to compare logs, with the Merkle roots that summarize the sender's."""

    auth_root: bytes
    data_root: bytes
    nonce: int


@frozen
class RootsReply:
    """The reply to a log comparison request: the responder's Merkle roots, and if they matched."""

    auth_root: bytes
    data_root: bytes
    nonce: int
    equal: bool


@frozen
class Rows:
    """
    One message of a list that gives the latest position (head) of each log that the sender stores.

    If *base* is empty the list covers all logs; otherwise only those changed since the state with
    that summary hash. The node that starts a sync sends its list. The peer responds, under the same
    exchange number, with the heads of the logs in which it has something that the first lacks.
    """

    exchange: int
    base: bytes
    part: int
    last: bool
    rows: tuple[FrontierRow, ...]


@frozen
class NeedFull:
    """
    A request that a peer list the latest position of all its logs, not only the changed ones.

    It is sent when this node no longer knows the earlier state that the peer's list was based on.
    """

    exchange: int


@frozen
class Range:
    """A range of one author's log entries, from sequence number *first* to *last* inclusive."""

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
    """A peer's response with requested log entries; *done* is false if cut short by a limit."""

    request: int
    entries: tuple[bytes, ...]
    done: bool


@frozen
class GetById:
    """A request for log entries by id, even if they conflict with others by the same author."""

    request: int
    ids: tuple[bytes, ...]


@frozen
class GetHeaders:
    """A request to a peer for the signed headers of the entries at *seqs* in one author's log."""

    request: int
    author: NodeKey
    lane: int
    seqs: tuple[int, ...]


@frozen
class Headers:
    """A peer's response with the requested log entry headers, in order; None for any it lacks."""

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
    A peer message with new log entries, sent unasked along the broadcast tree or on request.

    `hops` is the number of connections that the entries crossed before this one: 0 if the sender is
    their author. The Plumtree paper calls it the round.
    """

    entries: tuple[bytes, ...]
    hops: int = 0


@frozen
class HaveItem:
    """
    One item of an announcement: the sender has an author's log up to sequence number *seq*.

    *number* abbreviates the author's public key on this connection, and *hops* is the sender's
    distance from the author in the broadcast tree.
    """

    number: int
    lane: int
    seq: int
    hops: int


@frozen
class Have:
    """
    A peer message that announces new log entries without their content (Plumtree's IHAVE).

    To save space, each author's key is sent only once per connection: the keys in *authors* get
    consecutive numbers, starting at *first*. The announced log positions in `held` refer to authors
    by those numbers, and are sorted by author number and log type.
    """

    first: int
    authors: tuple[NodeKey, ...]
    held: tuple[HaveItem, ...]


@frozen
class GraftItem:
    """One item of a request for missing entries: an author's log beyond position *after*."""

    author: NodeKey
    lane: int
    after: int


@frozen
class Graft:
    """A request that a peer push some authors' missing and future log entries (Plumtree GRAFT)."""

    missed: tuple[GraftItem, ...]


@frozen
class Prune:
    """
    A request that a peer announce some authors' log entries without pushing them (Plumtree PRUNE).

    If *rest* is true, it also applies to every author whose entries the peer has not yet pushed on
    this connection, except the peer itself.
    """

    authors: tuple[NodeKey, ...]
    rest: bool = False


@frozen
class PeerAddresses:
    """A node's public key and the network addresses on which it is reported to listen."""

    node: NodeKey
    addresses: tuple[Address, ...]


@frozen
class Peers:
    """
    A peer exchange message: the addresses of other nodes that the sender knows, sorted by key.

    The addresses are unverified hints; only a handshake proves which node listens on one.
    """

    peers: tuple[PeerAddresses, ...]


@frozen
class Clock:
    """
    A peer message with the sender's wall-clock time, sent after that clock was adjusted.

    It replaces the time that the sender reported when the connection opened.
    """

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
