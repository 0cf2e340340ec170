"""
Decisions: field values signed by a majority of voters, which any node can verify offline.

A writer states which decision it last saw for the field. Of all writers that saw the same decision,
the voters accept only one. The signed value is stored next to the field's ordinary value, which
shows at the other levels.

Source: docs/development/formats/log.md §Decided fields.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from capability.errors import FormError
from capability.form import Value, decode_body, encode_body, text, unsigned
from capability.ids import (
    DOMAIN_DECISION,
    DOMAIN_REGISTER,
    WORKNODE_BYTES,
    NodeKey,
    WorknodeId,
    digest,
)
from capability.limits import NAME_BYTES_MAX
from capability.permit import Voters, read_signatures
from capability.values import check_value
from crdt.classes import frozen
from crdt.codec import encode

#: The signed statement encodes the namespace in one byte.
NS_MAX: Final = 255
#: Every voter stores each decided value, so it must be small: a version, name or amount.
VALUE_BYTES_MAX: Final = 256
#: Size of the cache of verified decisions; an estimate of the number of fields in use.
_CHECKED_MAX: Final = 4_096


@frozen
class Decision:
    """
    The voters' signed decision that sets an item's field to *value*.

    *index* is its position in their Raft log.
    """

    ns: int
    name: str
    value: Value
    index: int
    signatures: tuple[tuple[NodeKey, bytes], ...]

    def encode(self) -> bytes:
        """Return the bytes stored in the item's set of decisions."""
        return encode_body(
            (self.ns, self.name, self.value, self.index, self.signatures), "decision"
        )

    @classmethod
    def decode(cls, data: bytes) -> Decision:
        """Decode the output of `encode`. Raises FormError."""
        ns, name, value, index, pairs = decode_body(data, 5, "decision")
        check_value(value)
        return cls(
            unsigned(ns, "decision namespace", most=NS_MAX),
            text(name, "decision name", most=NAME_BYTES_MAX),
            value,
            unsigned(index, "decision index", least=1),
            read_signatures(pairs),
        )


def register_id(lot: bytes, node: WorknodeId, ns: int, name: str) -> bytes:
    """
    Return the id of an item's field within the group of voters whose id is *lot*.

    The id hashes the lot, the item and the field, so that signatures for another group, item or
    field cannot be reused.
    """
    return digest(DOMAIN_REGISTER, lot + node + bytes((ns,)) + name.encode(), WORKNODE_BYTES)


def statement(register: bytes, index: int, value: bytes) -> bytes:
    """Return the bytes that voters sign: decision *index* sets *register* to *value*."""
    return DOMAIN_DECISION + register + index.to_bytes(8, "big") + value


@lru_cache(maxsize=_CHECKED_MAX)
def verify_decision(voters: bytes, node: WorknodeId, data: bytes) -> Decision | None:
    """
    Decode *data* if a majority of *voters* signed it for *node*; else return None.

    Never raises. Cost: 55 µs per signature, then cached.
    """
    try:
        group = Voters.decode(voters)
        decision = Decision.decode(data)
    except FormError:
        return None
    register = register_id(group.lot, node, decision.ns, decision.name)
    signed = statement(register, decision.index, encode(decision.value))
    return decision if group.have_signed(signed, decision.signatures) else None
