"""
Decisions: what a majority of named voters lets one field hold, so that all can check it off line.

Who changes such a field says which decision it has seen there, and of all who have seen the same
one is let through. The signed value stands beside the plain one, which versions that know no
decisions go on to show.

Source: docs/internals/formats/log.md §Decided fields.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from capability.errors import FormError
from capability.form import Value, close_body, open_body, text, unsigned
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

#: Namespaces are named by one byte in what is signed.
NS_MAX: Final = 255
#: A value that is decided: every voter remembers it. Versions, names, amounts; no texts.
VALUE_BYTES_MAX: Final = 256
#: Decisions that were checked and are remembered. A guess: those of the fields that are looked at.
_CHECKED_MAX: Final = 4_096


@frozen
class Decision:
    """*value* stands in a register of a Worknode from decision *index* on."""

    ns: int
    name: str
    value: Value
    index: int
    signatures: tuple[tuple[NodeKey, bytes], ...]

    def encode(self) -> bytes:
        """As the Worknode's own set of them holds it."""
        return close_body((self.ns, self.name, self.value, self.index, self.signatures), "decision")

    @classmethod
    def decode(cls, data: bytes) -> Decision:
        """Read what `encode` wrote. Raises FormError."""
        ns, name, value, index, pairs = open_body(data, 5, "decision")
        check_value(value)
        return cls(
            unsigned(ns, "decision namespace", most=NS_MAX),
            text(name, "decision name", most=NAME_BYTES_MAX),
            value,
            unsigned(index, "decision index", least=1),
            read_signatures(pairs),
        )


def register_id(lot: bytes, node: WorknodeId, ns: int, name: str) -> bytes:
    """What the voters of this *lot* call one field of one Worknode."""
    return digest(DOMAIN_REGISTER, lot + node + bytes((ns,)) + name.encode(), WORKNODE_BYTES)


def statement(register: bytes, index: int, value: bytes) -> bytes:
    """What each voter signs: decision *index* put this encoded *value* into the *register*."""
    return DOMAIN_DECISION + register + index.to_bytes(8, "big") + value


@lru_cache(maxsize=_CHECKED_MAX)
def checked(voters: bytes, node: WorknodeId, data: bytes) -> Decision | None:
    """
    The decision that *data* is, if a majority of *voters* has signed it for *node*. Never raises.

    Cost: 55 µs for each signature, once.
    """
    try:
        group, found = Voters.decode(voters), Decision.decode(data)
    except FormError:
        return None
    register = register_id(group.lot, node, found.ns, found.name)
    signed = statement(register, found.index, encode(found.value))
    return found if group.have_signed(signed, found.signatures) else None
