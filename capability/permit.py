"""
Permits: what a majority of named voters has signed, so that everybody can check it off line.

A task that is to be held by one agent at a time names its voters when it is created, with a lot
that is drawn for it, so that a permit is good for no other task. Who is to hold it next is decided
among them, and each signs the outcome. Its index is the place of the decision among all that these
voters have made, and the number of the attempt.

Source: docs/internals/formats/log.md §Permits.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from capability.errors import FormError
from capability.form import (
    Value,
    array,
    ascending,
    close_body,
    fixed,
    open_body,
    record,
    unsigned,
)
from capability.ids import DOMAIN_PERMIT, WORKNODE_BYTES, NodeKey
from capability.keys import PUBLIC_BYTES, SIGNATURE_BYTES, verify
from crdt.classes import frozen

#: Voters of one group. Raft's majorities grow with them, and so do the waits.
VOTERS_MAX: Final = 7
#: Permits that were checked and are remembered. A guess: those of the tasks that are looked at.
_CHECKED_MAX: Final = 4_096


@frozen
class Voters:
    """Who decides about one task."""

    lot: bytes
    keys: tuple[NodeKey, ...]

    def have_signed(self, signed: bytes, signatures: tuple[tuple[NodeKey, bytes], ...]) -> bool:
        """Whether more than half of them did. Cost: 55 µs for each signature that can matter."""
        needed = len(self.keys) // 2 + 1
        own = [one for one in signatures if one[0] in self.keys]
        for left, (key, signature) in zip(range(len(own), 0, -1), own, strict=True):
            if not 0 < needed <= left:
                break
            needed -= verify(key, signed, signature)
        return needed == 0

    def encode(self) -> bytes:
        """As the task's own field holds it."""
        return self.lot + b"".join(self.keys)

    @classmethod
    def decode(cls, data: bytes) -> Voters:
        """
        Read what `encode` wrote.

        Raises:
            FormError: It has another form, or names nobody, too many or one twice.
        """
        count, rest = divmod(len(data) - WORKNODE_BYTES, PUBLIC_BYTES)
        if rest or not 1 <= count <= VOTERS_MAX:
            raise FormError(f"voters: {len(data)} bytes")
        keys = tuple(
            NodeKey(data[at : at + PUBLIC_BYTES])
            for at in range(WORKNODE_BYTES, len(data), PUBLIC_BYTES)
        )
        ascending(keys, "voters")
        return cls(data[:WORKNODE_BYTES], keys)


@frozen
class Permit:
    """The signatures under one decision."""

    index: int
    signatures: tuple[tuple[NodeKey, bytes], ...]

    def encode(self) -> bytes:
        """As the task's own field holds it."""
        return close_body((self.index, self.signatures), "permit")

    @classmethod
    def decode(cls, data: bytes) -> Permit:
        """Read what `encode` wrote. Raises FormError."""
        index, pairs = open_body(data, 2, "permit")
        return cls(unsigned(index, "permit index", least=1), read_signatures(pairs))


def read_signatures(pairs: Value) -> tuple[tuple[NodeKey, bytes], ...]:
    """Keys and their signatures under one decision. Raises FormError."""
    signatures = []
    for pair in array(pairs, "permit signatures", least=1, most=VOTERS_MAX):
        key, signature = record(pair, 2, "permit signature")
        signatures.append(
            (
                NodeKey(fixed(key, PUBLIC_BYTES, "permit key")),
                fixed(signature, SIGNATURE_BYTES, "permit signature"),
            )
        )
    ascending((key for key, _ in signatures), "permit signatures")
    return tuple(signatures)


def statement(lot: bytes, holder: NodeKey, session: bytes, index: int) -> bytes:
    """What each voter signs: *session* of node *holder* has the task from decision *index* on."""
    return DOMAIN_PERMIT + lot + holder + session + index.to_bytes(8, "big")


@lru_cache(maxsize=_CHECKED_MAX)
def allowed(voters: bytes, permit: bytes, holder: NodeKey, session: bytes) -> int | None:
    """
    The index of a permit that a majority has signed for *holder*; None if it is none. Never raises.

    Cost: 55 µs for each signature, once.
    """
    try:
        group, found = Voters.decode(voters), Permit.decode(permit)
    except FormError:
        return None
    signed = statement(group.lot, holder, session, found.index)
    return found.index if group.have_signed(signed, found.signatures) else None
