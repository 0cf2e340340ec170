"""
Entries: the signed links of an author's hash chain, and their encoding.

    entry  [header bin, sig b64, body bin]
    header [v, author, lane, seq, prev, hlc, kind, leaf, body_len, body_hash]

Only the header is signed, so two headers suffice to prove a fork. The id is the hash of the header
without the signature, because a signer can produce many signatures for one header and those are not
forks.

Source: docs/development/formats/log.md §Entry.
"""

from __future__ import annotations

from typing import Final

from capability.errors import FormError, SignatureRefused
from capability.form import Value, binary, fixed, record, unsigned
from capability.ids import DOMAIN_ENTRY, ID_BYTES, ZERO_ID, NodeKey, body_hash, entry_id
from capability.keys import PUBLIC_BYTES, SIGNATURE_BYTES, Signer, Verify, verify
from capability.limits import (
    AUTHORITY_SEQ_MAX,
    BODY_BYTES_MAX,
    ENTRY_BYTES_MAX,
    HEADER_BYTES_MAX,
)
from crdt.classes import frozen, statically_frozen
from crdt.codec import decode, encode, encode_bytes, unpack
from crdt.errors import CodecError

FORMAT_VERSION: Final = 1
#: More items than an entry's array has, and few enough that the decoder need not count them first.
_LENGTH_MAX: Final = 16

LANE_AUTHORITY: Final = 0
LANE_DATA: Final = 1

KIND_GENESIS: Final = 0
KIND_GRANT: Final = 1
KIND_REVOKE: Final = 2
KIND_PIN: Final = 3
KIND_SEAL: Final = 4
KIND_ADOPT: Final = 5
KIND_ROTATE: Final = 6
KIND_RULES: Final = 7
KIND_QUORUM: Final = 8
KIND_CHECKPOINT: Final = 9
KIND_KEYS: Final = 10
KIND_DATA: Final = 16
KIND_ENCRYPTED: Final = 17
KIND_CERTIFIED: Final = 18
#: Kinds below this one belong in the authority lane, the others in the data lane.
KIND_FIRST_DATA: Final = 16
#: The kinds that have operations, and whose bodies a pruning may change.
DATA_KINDS: Final = (KIND_DATA, KIND_ENCRYPTED)


@statically_frozen
class Header:
    """The signed part of an entry. `leaf` is the cited grant's id, or empty for a root key."""

    author: NodeKey
    lane: int
    seq: int
    prev: bytes
    hlc: int
    kind: int
    leaf: bytes
    body_len: int
    body_hash: bytes

    def encode(self) -> bytes:
        """Return the canonical bytes that are hashed and signed."""
        return encode(
            (
                FORMAT_VERSION,
                self.author,
                self.lane,
                self.seq,
                self.prev,
                self.hlc,
                self.kind,
                self.leaf,
                self.body_len,
                self.body_hash,
            )
        )


@frozen
class SignedHeader:
    """An entry's header and signature, which prove without the body that it was written."""

    id: bytes
    header: Header
    header_bytes: bytes
    signature: bytes

    def value(self) -> tuple[bytes, bytes]:
        """The wire form: [header, sig]."""
        return (self.header_bytes, self.signature)


@statically_frozen
class Entry:
    """A complete entry. It keeps the signed bytes, so they are never re-encoded."""

    id: bytes
    header: Header
    header_bytes: bytes
    signature: bytes
    body: bytes
    #: Whether a pruning changed the body. The body then matches a hash in the pruning's manifest,
    #: instead of the hash in the header.
    is_blanked: bool = False

    @property
    def signed_header(self) -> SignedHeader:
        return SignedHeader(self.id, self.header, self.header_bytes, self.signature)

    def encode(self) -> bytes:
        """The wire form: [header, sig, body]."""
        return encode_bytes(self.header_bytes, self.signature, self.body)


def decode_header(data: bytes) -> Header:
    """
    Decode a header and run every check that needs no other data.

    Raises:
        FormError: It is not canonical, a field is invalid, or its kind is in the wrong lane.
    """
    try:
        value = decode(data, size_max=HEADER_BYTES_MAX, depth_max=1)
    except CodecError as error:
        raise FormError(f"cannot decode the log entry's header: {error}") from error
    if not isinstance(value, tuple) or len(value) != 10:
        raise FormError("malformed log entry header: expected an array of 10 fields")
    version, author, lane, seq, prev, hlc, kind, leaf, body_len, hashed = value
    if version != FORMAT_VERSION or type(version) is not int:
        raise FormError(
            f"the log entry has format version {version!r}, but this node reads {FORMAT_VERSION}"
        )
    header = Header(
        author=NodeKey(fixed(author, PUBLIC_BYTES, "header: author")),
        lane=unsigned(lane, "header: lane", most=LANE_DATA),
        seq=unsigned(seq, "header: seq", least=1),
        prev=fixed(prev, ID_BYTES, "header: prev"),
        hlc=unsigned(hlc, "header: hlc"),
        kind=unsigned(kind, "header: kind"),
        leaf=b"" if leaf == b"" else fixed(leaf, ID_BYTES, "header: leaf"),
        body_len=unsigned(body_len, "header: body_len", most=BODY_BYTES_MAX),
        body_hash=fixed(hashed, ID_BYTES, "header: body_hash"),
    )
    if (header.kind >= KIND_FIRST_DATA) != (header.lane == LANE_DATA):
        raise FormError(
            f"malformed log entry header: type {header.kind} does not belong in log {header.lane} "
            "(log 0 is for permission changes, log 1 for data)"
        )
    if header.kind == KIND_GENESIS and (seq != 1 or prev != ZERO_ID or leaf != b""):
        raise FormError(
            "malformed log entry header: a mesh's first entry (genesis) must have sequence "
            "number 1, no previous entry and no grant"
        )
    if header.lane == LANE_AUTHORITY and header.seq > AUTHORITY_SEQ_MAX:
        raise FormError(
            f"the author's log of permission changes is too long: entry number {header.seq} "
            f"exceeds the limit of {AUTHORITY_SEQ_MAX}"
        )
    return header


def _split(data: bytes) -> tuple[bytes, bytes, bytes]:
    try:
        value = unpack(data, size_max=ENTRY_BYTES_MAX, depth_max=1, length_max=_LENGTH_MAX)
    except CodecError as error:
        raise FormError(f"cannot decode the log entry: {error}") from error
    # This replaces the codec's `check`, which would traverse the value again.
    if not isinstance(value, tuple) or set(map(type, value)) != {bytes}:
        raise FormError("malformed log entry: expected an array of byte strings")
    header, signature, body = record(value, 3, "entry")
    return (
        binary(header, "entry: header", most=HEADER_BYTES_MAX),
        fixed(signature, SIGNATURE_BYTES, "entry: signature"),
        binary(body, "entry: body", most=BODY_BYTES_MAX),
    )


def decode_entry(data: bytes, *, may_be_blanked: bool = False) -> Entry:
    """
    Decode a signed entry and check its format, sizes and body hash.

    The signature is the most expensive check and is left to `verify_entry`.

    Raises:
        FormError: The bytes are not an entry. The caller should disconnect the sender.
    """
    header_bytes, signature, body = _split(data)
    header = decode_header(header_bytes)
    is_blanked = header.body_len != len(body) or header.body_hash != body_hash(body)
    if is_blanked and not (may_be_blanked and header.kind in DATA_KINDS):
        raise FormError(f"the log entry's body of {len(body)} bytes is not the one that was signed")
    return Entry(entry_id(header_bytes), header, header_bytes, signature, body, is_blanked)


def decode_signed_header(value: Value) -> SignedHeader:
    """Decode an entry's [header, signature] pair without verifying it. Raises FormError."""
    first, second = record(value, 2, "signed header")
    header_bytes = binary(first, "signed header: header", most=HEADER_BYTES_MAX)
    signature = fixed(second, SIGNATURE_BYTES, "signed header: signature")
    header = decode_header(header_bytes)
    return SignedHeader(entry_id(header_bytes), header, header_bytes, signature)


def signing_mesh(header: Header, mesh_id: bytes) -> bytes:
    """Return the mesh id that the signature covers; a genesis cannot cover its own hash."""
    return ZERO_ID if header.kind == KIND_GENESIS else mesh_id


def verify_entry(entry: Entry | SignedHeader, mesh_id: bytes, *, by: Verify = verify) -> None:
    """
    Raise SignatureRefused unless the author signed this header for this mesh.

    A genesis is accepted only in the mesh with its id. Its signature covers no mesh id, so without
    this check a key that founded two meshes would appear to have forked in both. Cost: 55 µs.
    """
    if entry.header.kind == KIND_GENESIS and entry.id != mesh_id:
        raise SignatureRefused(
            f"the founding log entry {entry.id.hex()[:8]} belongs to another mesh"
        )
    signed = DOMAIN_ENTRY + signing_mesh(entry.header, mesh_id) + entry.header_bytes
    if not by(entry.header.author, signed, entry.signature):
        raise SignatureRefused(
            f"log entry {entry.id.hex()[:8]} of {entry.header.author.hex()[:8]} is not signed by "
            "its author in this mesh"
        )


def make_entry(
    signer: Signer,
    *,
    mesh_id: bytes,
    lane: int,
    seq: int,
    prev: bytes,
    hlc: int,
    kind: int,
    leaf: bytes,
    body: bytes,
) -> Entry:
    """Sign a new entry. The caller must supply the right *seq* and *prev* and a fresh *hlc*."""
    header = Header(signer.public, lane, seq, prev, hlc, kind, leaf, len(body), body_hash(body))
    header_bytes = header.encode()
    decode_header(header_bytes)
    signature = signer.sign(DOMAIN_ENTRY + signing_mesh(header, mesh_id) + header_bytes)
    return Entry(entry_id(header_bytes), header, header_bytes, signature, body)
