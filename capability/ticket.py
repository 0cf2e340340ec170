"""
Tickets: the pasteable text that admits a new node, and the proof of possessing one.

    text   "wnjoin" ‖ base32 (lower case, no padding) of value ‖ 4 check bytes
    value  [1, mesh, inviter, grant, seed, exp_ms, [[host, port]…], name, [entry…]]

A ticket is a bearer secret: anyone with the seed can issue what the join grant allows. It carries
the chain from the genesis to that grant, so any member can admit the bearer, even one that has not
received the grant. Its contents are untrusted until `verify_ticket` has checked them. No message or
repr in this module reveals the seed.

Source: docs/development/formats/log.md §Ticket.
"""

from __future__ import annotations

import base64
import binascii
import re
from typing import Final

from capability.bodies import (
    CAVEAT_GRANTS,
    CAVEAT_ISSUE_BEFORE,
    JOIN,
    Genesis,
    Grant,
    decode_genesis,
    decode_grant,
)
from capability.entry import KIND_GENESIS, KIND_GRANT, Entry, decode_entry, verify_entry
from capability.errors import FormError, SignatureRefused, TicketError
from capability.form import Value, array, binary, fixed, record, text, unsigned
from capability.ids import (
    DOMAIN_JOIN,
    DOMAIN_REUSABLE,
    DOMAIN_TICKET,
    ID_BYTES,
    ZERO_ID,
    NodeKey,
    digest,
)
from capability.keys import PUBLIC_BYTES, SEED_BYTES, SeedSigner, Signer, Verify, verify
from capability.limits import (
    HOST_BYTES_MAX,
    LABEL_BYTES_MAX,
    NEVER_MS,
    TICKET_ADDRESSES_MAX,
    TICKET_BYTES_MAX,
    TICKET_CHAIN_MAX,
)
from crdt.classes import field, frozen
from crdt.codec import decode, encode
from crdt.errors import CodecError

__all__ = [
    "TICKET_PREFIX",
    "Ticket",
    "TicketFacts",
    "decode_ticket",
    "join_proof",
    "reusable_audience",
    "verify_join_proof",
    "verify_ticket",
]

TICKET_PREFIX: Final = "wnjoin"
_VERSION: Final = 1
#: A reusable ticket has the same fields. Only its version tells it apart.
_VERSION_REUSABLE: Final = 2
_CHECK_BYTES: Final = 4
_HANDSHAKE_HASH_BYTES: Final = 32
_TEXT_MAX: Final = len(TICKET_PREFIX) + (8 * (TICKET_BYTES_MAX + _CHECK_BYTES) + 4) // 5
_FOREIGN: Final = re.compile(r"[^a-z2-7]")
_PASTE_AGAIN: Final = "paste the whole text that `mesh invite` printed"
_ASK_FOR_NEW: Final = "ask your inviter for a new ticket"


@frozen
class Ticket:
    """
    The contents of a ticket.

    `exp_ms` and `addresses` are unsigned hints; only the join *grant* is binding. *chain* holds
    encoded entries: the genesis, the grants that lead to *inviter*, and the join grant.
    """

    mesh: bytes
    inviter: NodeKey
    grant: bytes
    seed: bytes = field(repr=False)
    exp_ms: int
    addresses: tuple[tuple[str, int], ...]
    name: str
    chain: tuple[bytes, ...] = field(repr=False)
    is_reusable: bool = False

    def encode(self) -> str:
        """Return the ticket as pasteable text. Raises TicketError if a field is too large."""
        value = (
            _VERSION_REUSABLE if self.is_reusable else _VERSION,
            self.mesh,
            self.inviter,
            self.grant,
            self.seed,
            self.exp_ms,
            self.addresses,
            self.name,
            self.chain,
        )
        _ticket(value)
        data = encode(value)
        if len(data) > TICKET_BYTES_MAX:
            raise TicketError(
                f"the ticket would have {len(data)} bytes, at most {TICKET_BYTES_MAX}; invite "
                "from a member with a shorter chain of grants, or for fewer subtrees"
            )
        coded = base64.b32encode(data + digest(DOMAIN_TICKET, data, _CHECK_BYTES))
        return TICKET_PREFIX + coded.decode().rstrip("=").lower()

    def signer(self) -> SeedSigner:
        """The join key, which signs the new member's grant and the join proof."""
        return SeedSigner(self.seed)


def reusable_audience(key: NodeKey) -> NodeKey:
    """
    Return the audience of a reusable ticket's grant.

    The audience is a hash of *key*, so nobody has a private key with which to sign under the grant.
    """
    return NodeKey(digest(DOMAIN_REUSABLE, key))


def decode_ticket(words: str) -> Ticket:
    """
    Decode a ticket's text without verifying it, ignoring whitespace and case.

    Raises:
        TicketError: The text is invalid. The message says why and what to do.
    """
    data = _data(_letters(words))
    try:
        value = decode(data, size_max=TICKET_BYTES_MAX, depth_max=3)
    except CodecError:
        raise TicketError(f"the ticket's contents are invalid; {_ASK_FOR_NEW}") from None
    if not isinstance(value, tuple) or not value or type(value[0]) is not int:
        raise TicketError(f"the ticket's contents are invalid; {_ASK_FOR_NEW}")
    if value[0] not in {_VERSION, _VERSION_REUSABLE}:
        raise TicketError(
            f"the ticket has version {value[0]}, but this program reads version {_VERSION} "
            f"or {_VERSION_REUSABLE}; upgrade the older of the two programs"
        )
    return _ticket(value)


def _letters(text: str) -> str:
    if len(text) > 2 * _TEXT_MAX:
        raise TicketError(
            f"the ticket is too long: {len(text)} characters; {_PASTE_AGAIN} and no more"
        )
    letters = "".join(text.split()).lower()
    if not letters:
        raise TicketError(f"the ticket is empty; {_PASTE_AGAIN}")
    if not letters.startswith(TICKET_PREFIX):
        raise TicketError(f"not a ticket: it does not begin with wnjoin; {_PASTE_AGAIN}")
    if len(letters) > _TEXT_MAX:
        raise TicketError(
            f"the ticket is too long: {len(letters)} characters; {_PASTE_AGAIN} and no more"
        )
    foreign = _FOREIGN.search(letters)
    if foreign is not None:
        raise TicketError(
            f"the ticket is mistyped: {foreign[0]!r} at character {foreign.start() + 1} never "
            f"occurs in one (only a to z and 2 to 7); {_PASTE_AGAIN}"
        )
    return letters[len(TICKET_PREFIX) :]


def _data(letters: str) -> bytes:
    try:
        decoded = base64.b32decode(letters.upper() + "=" * (-len(letters) % 8))
    except binascii.Error:
        raise TicketError(
            f"the ticket is truncated or has an extra letter; {_PASTE_AGAIN}"
        ) from None
    data = decoded[:-_CHECK_BYTES]
    check = decoded[-_CHECK_BYTES:]
    # base32 leaves up to four spare bits. A last letter that differs in them is also a typo.
    canonical = base64.b32encode(decoded).decode().rstrip("=").lower()
    if canonical != letters or check != digest(DOMAIN_TICKET, data, _CHECK_BYTES):
        raise TicketError(f"the ticket is mistyped or truncated (wrong checksum); {_PASTE_AGAIN}")
    return data


def _ticket(value: tuple[Value, ...]) -> Ticket:
    try:
        return _fields(value)
    except FormError as error:
        # The text after the colon may contain the seed, and so may the chained traceback.
        what = str(error).split(":", 1)[0]
        raise TicketError(f"the ticket's contents are invalid ({what}); {_ASK_FOR_NEW}") from None


def _fields(value: tuple[Value, ...]) -> Ticket:
    form, mesh, inviter, grant, seed, exp_ms, addresses, name, chain = record(value, 9, "ticket")
    pairs = [
        record(pair, 2, "address")
        for pair in array(addresses, "addresses", most=TICKET_ADDRESSES_MAX)
    ]
    return Ticket(
        mesh=fixed(mesh, ID_BYTES, "mesh id"),
        inviter=NodeKey(fixed(inviter, PUBLIC_BYTES, "inviter")),
        grant=fixed(grant, ID_BYTES, "grant"),
        seed=fixed(seed, SEED_BYTES, "seed"),
        exp_ms=unsigned(exp_ms, "expiry", most=NEVER_MS),
        addresses=tuple(
            (text(host, "host", most=HOST_BYTES_MAX), unsigned(port, "port", least=1, most=65535))
            for host, port in pairs
        ),
        name=text(name, "name", most=LABEL_BYTES_MAX),
        chain=tuple(
            binary(entry, "chain", most=TICKET_BYTES_MAX)
            for entry in array(chain, "chain", least=2, most=TICKET_CHAIN_MAX)
        ),
        is_reusable=form == _VERSION_REUSABLE,
    )


@frozen
class TicketFacts:
    """
    What a verified ticket proves by itself: who issued which grants.

    The admitting node must still check that no grant was revoked or exceeds its parent.

    Attributes:
        entries: The genesis, the inviter's grants, and the ticket's grant.
        exp_ms: The ticket admits no member at or after this time.
        uses: How many members the ticket may admit; None if unlimited.
    """

    genesis: Genesis
    entries: tuple[Entry, ...]
    grant: Grant
    join_key: NodeKey
    exp_ms: int
    uses: int | None


def verify_ticket(ticket: Ticket, *, by: Verify = verify) -> TicketFacts:
    """
    Check that a ticket's grants lead from a root key to its join key.

    Cost: 55 µs per entry in the ticket.

    Raises:
        TicketError: The grants belong to another mesh, have a gap, or end at another key.
        SignatureRefused: One of the entries is not signed by its author.
    """
    try:
        entries = tuple(decode_entry(data) for data in ticket.chain)
        genesis = _check_genesis(ticket, entries[0], by)
        grants = [decode_grant(entry.body) for entry in entries[1:]]
    except FormError:
        raise TicketError(
            f"the ticket's chain of signed grants is damaged; {_ASK_FOR_NEW}"
        ) from None
    _check_links(ticket, entries, grants, genesis, by)
    grant = grants[-1]
    before = _unsigned_or_none(grant.caveat(CAVEAT_ISSUE_BEFORE))
    return TicketFacts(
        genesis=genesis,
        entries=entries,
        grant=grant,
        join_key=grant.audience,
        exp_ms=min(grant.exp_ms, NEVER_MS if before is None else before),
        uses=_unsigned_or_none(grant.caveat(CAVEAT_GRANTS)),
    )


def _check_genesis(ticket: Ticket, first: Entry, by: Verify) -> Genesis:
    header = first.header
    in_place = header.seq == 1 and header.prev == ZERO_ID and header.leaf == b""
    if header.kind != KIND_GENESIS or not in_place or first.id != ticket.mesh:
        raise TicketError(
            "the ticket's chain of signed grants does not begin with its mesh's founding "
            f"record; {_ASK_FOR_NEW}"
        )
    verify_entry(first, ticket.mesh, by=by)
    genesis = decode_genesis(first.body)
    if header.author not in genesis.roots:
        raise TicketError(
            f"the ticket's mesh was not created by one of its root keys; {_ASK_FOR_NEW}"
        )
    if genesis.m > 1:
        raise TicketError(
            f"the ticket's mesh requires {genesis.m} root signatures, which this version "
            "does not support; upgrade worknode-mesh"
        )
    return genesis


def _check_links(
    ticket: Ticket,
    entries: tuple[Entry, ...],
    grants: list[Grant],
    genesis: Genesis,
    by: Verify,
) -> None:
    leaf = b""
    author = b""
    for entry, grant in zip(entries[1:], grants, strict=True):
        header = entry.header
        is_right_issuer = header.author == author if leaf else genesis.is_root(header.author)
        if header.kind != KIND_GRANT or header.leaf != leaf or not is_right_issuer:
            raise TicketError(f"the ticket's chain of signed grants has a gap; {_ASK_FOR_NEW}")
        verify_entry(entry, ticket.mesh, by=by)
        leaf = entry.id
        author = grant.audience
    last = entries[-1]
    if last.id != ticket.grant or last.header.author != ticket.inviter:
        raise TicketError(
            f"the ticket's chain of grants does not end at its inviter's grant; {_ASK_FOR_NEW}"
        )
    key = ticket.signer().public
    audience = reusable_audience(key) if ticket.is_reusable else key
    if grants[-1].akind != JOIN or grants[-1].audience != audience:
        raise TicketError(f"the ticket's grant does not match its key; {_ASK_FOR_NEW}")


def _unsigned_or_none(value: Value) -> int | None:
    return value if type(value) is int and value >= 0 else None


def _proof(mesh_id: bytes, handshake_hash: bytes, node_key: NodeKey) -> bytes:
    # All three have a fixed size, so the concatenation is unambiguous.
    assert len(mesh_id) == ID_BYTES
    assert len(handshake_hash) == _HANDSHAKE_HASH_BYTES
    assert len(node_key) == PUBLIC_BYTES
    return DOMAIN_JOIN + mesh_id + handshake_hash + node_key


def join_proof(
    signer: Signer, *, mesh_id: bytes, handshake_hash: bytes, node_key: NodeKey
) -> bytes:
    """Sign a proof that the node *node_key* possesses a ticket, bound to one connection."""
    return signer.sign(_proof(mesh_id, handshake_hash, node_key))


def verify_join_proof(
    join_key: NodeKey,
    signature: bytes,
    *,
    mesh_id: bytes,
    handshake_hash: bytes,
    node_key: NodeKey,
    by: Verify = verify,
) -> None:
    """Raise SignatureRefused unless the join key signed for this node and channel."""
    if not by(join_key, _proof(mesh_id, handshake_hash, node_key), signature):
        raise SignatureRefused(
            f"the node {node_key.hex()[:8]} did not prove that it has the ticket with the key "
            f"{join_key.hex()[:8]}"
        )
