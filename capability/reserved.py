"""
Bodies of the authority entries that administer a mesh: revoke, seal, adopt and rotate.

`Cut` ends a grant, `Adopt` accepts entries that would otherwise be void, and `Rotate` replaces the
root keys. `Rules`, `Quorum` and `Checkpoint` are reserved: no version issues them yet. Their format
is fixed so that a later version can introduce them without changing the log format.

Source: docs/development/formats/log.md §Authority bodies.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from capability.bodies import PinRow, read_roots, read_rows
from capability.entry import (
    KIND_ADOPT,
    KIND_CHECKPOINT,
    KIND_QUORUM,
    KIND_REVOKE,
    KIND_ROTATE,
    KIND_RULES,
    KIND_SEAL,
)
from capability.errors import FormError
from capability.form import (
    Value,
    array,
    ascending,
    binary,
    decode_body,
    encode_body,
    fixed,
    record,
    text,
    unsigned,
)
from capability.ids import ID_BYTES, NodeKey
from capability.keys import PUBLIC_BYTES, SIGNATURE_BYTES
from capability.limits import (
    ADOPTS_MAX,
    BASE_PINS_MAX,
    BODY_BYTES_MAX,
    REASON_BYTES_MAX,
    ROOTS_MAX,
)
from crdt.classes import frozen

__all__ = [
    "REASON_ONE_ITEM",
    "Adopt",
    "Adoption",
    "Checkpoint",
    "Cut",
    "Quorum",
    "ReservedBody",
    "Rotate",
    "Rules",
    "decode_adopt",
    "decode_checkpoint",
    "decode_cut",
    "decode_quorum",
    "decode_reserved",
    "decode_rotate",
    "decode_rules",
]


#: The `reason` of a cut that ends a grant for one item, and is not meant to remove a member. It
#: changes no verdict. Other cuts have 0.
REASON_ONE_ITEM: Final = 1


@frozen
class Cut:
    """
    A revocation of the grant *target*; *rows* are the last entries that stay valid.

    For an unlisted author, nothing written under the grant stays valid. *base_pins* is reserved for
    pins whose rows this cut extends; a cut that uses it is not yet accepted.
    """

    target: bytes
    base_pins: tuple[bytes, ...]
    rows: tuple[PinRow, ...]
    reason: int
    text: str

    def encode(self) -> bytes:
        rows = tuple(row.value() for row in self.rows)
        value = (self.target, self.base_pins, rows, self.reason, self.text)
        _cut(value)
        return encode_body(value, "cut")


def _cut(value: tuple[Value, ...]) -> Cut:
    base_pins = tuple(
        fixed(pin, ID_BYTES, "cut base pin")
        for pin in array(value[1], "cut base_pins", most=BASE_PINS_MAX)
    )
    ascending(base_pins, "cut base_pins")
    return Cut(
        target=fixed(value[0], ID_BYTES, "cut target"),
        base_pins=base_pins,
        rows=read_rows(value[2], "cut"),
        reason=unsigned(value[3], "cut reason"),
        text=text(value[4], "cut text", most=REASON_BYTES_MAX),
    )


def decode_cut(body: bytes) -> Cut:
    """Decode a grant's revocation. Entries of type `revoke` and `seal` share this format."""
    return _cut(decode_body(body, 5, "cut"))


@frozen
class Adoption:
    """A range of *author*'s data lane to adopt, on the branch that ends at *tip*."""

    author: NodeKey
    first_seq: int
    last_seq: int
    tip: bytes


@frozen
class Adopt:
    """The body of an adoption: ranges of entries to validate under the adopter's grant."""

    ranges: tuple[Adoption, ...]

    def encode(self) -> bytes:
        value = tuple((row.author, row.first_seq, row.last_seq, row.tip) for row in self.ranges)
        _adopt(value)
        return encode_body(value, "adopt")


def _adopt(value: Value) -> Adopt:
    ranges: list[Adoption] = []
    for item in array(value, "adopt ranges", most=ADOPTS_MAX):
        author, first, last, tip = record(item, 4, "adopt range")
        first_seq = unsigned(first, "adopt from", least=1)
        ranges.append(
            Adoption(
                NodeKey(fixed(author, PUBLIC_BYTES, "adopt author")),
                first_seq,
                unsigned(last, "adopt to", least=first_seq),
                fixed(tip, ID_BYTES, "adopt tip"),
            )
        )
    ascending(((row.author, row.first_seq) for row in ranges), "adopt ranges")
    return Adopt(tuple(ranges))


def decode_adopt(body: bytes) -> Adopt:
    """Decode the body of an adoption."""
    return _adopt(decode_body(body, None, "adopt"))


@frozen
class Rotate:
    """New root keys, signed by the recovery key to which the genesis committed."""

    roots: tuple[NodeKey, ...]
    m: int
    next_roots: bytes
    rows: tuple[PinRow, ...]

    def encode(self) -> bytes:
        rows = tuple(row.value() for row in self.rows)
        value = (self.roots, self.m, self.next_roots, rows)
        _rotate(value)
        return encode_body(value, "rotate")


def _rotate(value: tuple[Value, ...]) -> Rotate:
    return Rotate(
        roots=read_roots(value[0], value[1], "rotate"),
        m=unsigned(value[1], "rotate m"),
        next_roots=fixed(value[2], ID_BYTES, "rotate next_roots"),
        rows=read_rows(value[3], "rotate"),
    )


def decode_rotate(body: bytes) -> Rotate:
    """Decode the body of a rotation."""
    return _rotate(decode_body(body, 4, "rotate"))


@frozen
class Rules:
    """Reserved for announcing a version of the validation rules. Stored, but without effect."""

    version: int

    def encode(self) -> bytes:
        return encode_body((unsigned(self.version, "rules version"),), "rules")


def decode_rules(body: bytes) -> Rules:
    """Decode the body of a `Rules` entry."""
    return Rules(unsigned(decode_body(body, 1, "rules")[0], "rules version"))


@frozen
class Quorum:
    """
    An authority entry signed by several root keys. Reserved; no release issues it.

    If the genesis requires several root signatures, only such an entry has a root's authority.
    """

    inner_kind: int
    inner_body: bytes
    signatures: tuple[tuple[bytes, bytes], ...]

    def encode(self) -> bytes:
        value = (self.inner_kind, self.inner_body, self.signatures)
        _quorum(value)
        return encode_body(value, "quorum")


def _quorum(value: tuple[Value, ...]) -> Quorum:
    pairs = [
        record(pair, 2, "quorum signature")
        for pair in array(value[2], "quorum signatures", least=1, most=ROOTS_MAX)
    ]
    signatures = tuple(
        (
            fixed(key, PUBLIC_BYTES, "quorum key"),
            fixed(signature, SIGNATURE_BYTES, "quorum signature"),
        )
        for key, signature in pairs
    )
    ascending((key for key, _ in signatures), "quorum signatures")
    return Quorum(
        inner_kind=unsigned(value[0], "quorum inner_kind", most=KIND_CHECKPOINT),
        inner_body=binary(value[1], "quorum inner_body", most=BODY_BYTES_MAX),
        signatures=signatures,
    )


def decode_quorum(body: bytes) -> Quorum:
    """Decode an entry signed by several root keys, leaving the record inside it undecoded."""
    return _quorum(decode_body(body, 3, "quorum"))


@frozen
class Checkpoint:
    """Reserved: the state hash at the heads *rows*, under version *fold* of the fold rules."""

    rows: tuple[PinRow, ...]
    state_hash: bytes
    fold: int

    def encode(self) -> bytes:
        value = (tuple(row.value() for row in self.rows), self.state_hash, self.fold)
        _checkpoint(value)
        return encode_body(value, "checkpoint")


def _checkpoint(value: tuple[Value, ...]) -> Checkpoint:
    return Checkpoint(
        rows=read_rows(value[0], "checkpoint"),
        state_hash=fixed(value[1], ID_BYTES, "checkpoint state_hash"),
        fold=unsigned(value[2], "checkpoint fold"),
    )


def decode_checkpoint(body: bytes) -> Checkpoint:
    """Decode the body of a checkpoint."""
    return _checkpoint(decode_body(body, 3, "checkpoint"))


ReservedBody = Cut | Adopt | Rotate | Rules | Quorum | Checkpoint


def decode_reserved(kind: int, body: bytes) -> ReservedBody:
    """Decode a body of any kind in this module. Raises FormError, also for other kinds."""
    decode = _DECODERS.get(kind)
    if decode is None:
        raise FormError(f"cannot decode log entry type {kind}: it is not an administrative type")
    return decode(body)


_DECODERS: Final[dict[int, Callable[[bytes], ReservedBody]]] = {
    KIND_REVOKE: decode_cut,
    KIND_SEAL: decode_cut,
    KIND_ADOPT: decode_adopt,
    KIND_ROTATE: decode_rotate,
    KIND_RULES: decode_rules,
    KIND_QUORUM: decode_quorum,
    KIND_CHECKPOINT: decode_checkpoint,
}
