"""
Permits: quorum certificates for exclusive claims, which any node can verify offline.

An exclusive task names its voters when it is created, together with a random *lot* that ties each
permit to this one task. The voters decide who holds the task next, and each signs the outcome. A
permit's index is the decision's position among all decisions of these voters, and also the attempt
number.

Source: docs/development/formats/log.md §Permits.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from capability.errors import FormError
from capability.form import (
    Value,
    array,
    ascending,
    decode_body,
    encode_body,
    fixed,
    record,
    unsigned,
)
from capability.ids import DOMAIN_PERMIT, WORKNODE_BYTES, NodeKey
from capability.keys import PUBLIC_BYTES, SIGNATURE_BYTES, verify
from crdt.classes import frozen

#: Voters per group. Larger groups need larger Raft majorities and take longer to decide.
VOTERS_MAX: Final = 7
#: Size of the cache of verified permits; an estimate of the number of tasks in use.
_CHECKED_MAX: Final = 4_096


@frozen
class Voters:
    """The keys of a task's voters, and the random *lot* that ties their signatures to it."""

    lot: bytes
    keys: tuple[NodeKey, ...]

    def have_signed(self, signed: bytes, signatures: tuple[tuple[NodeKey, bytes], ...]) -> bool:
        """
        Whether a majority of the nodes in this group has validly signed the bytes *signed*.

        Cost: 55 µs per signature checked.
        """
        needed = len(self.keys) // 2 + 1
        own = [pair for pair in signatures if pair[0] in self.keys]
        for remaining, (key, signature) in zip(range(len(own), 0, -1), own, strict=True):
            if not 0 < needed <= remaining:
                break
            needed -= verify(key, signed, signature)
        return needed == 0

    def encode(self) -> bytes:
        """Serialize it for storage in a field of the exclusive task."""
        return self.lot + b"".join(self.keys)

    @classmethod
    def decode(cls, data: bytes) -> Voters:
        """
        Deserialize the group of nodes whose majority decides who may claim a task.

        Raises:
            FormError: The data is malformed, or lists no node, too many, or one twice.
        """
        count, rest = divmod(len(data) - WORKNODE_BYTES, PUBLIC_BYTES)
        if rest or not 1 <= count <= VOTERS_MAX:
            raise FormError(
                f"malformed list of voters: {len(data)} bytes is not the size of an id and 1 to "
                f"{VOTERS_MAX} public keys"
            )
        keys = tuple(
            NodeKey(data[at : at + PUBLIC_BYTES])
            for at in range(WORKNODE_BYTES, len(data), PUBLIC_BYTES)
        )
        ascending(keys, "voters")
        return cls(data[:WORKNODE_BYTES], keys)


@frozen
class Permit:
    """The signatures of a majority of the voters that award an exclusive task to one agent."""

    index: int
    signatures: tuple[tuple[NodeKey, bytes], ...]

    def encode(self) -> bytes:
        """Serialize it for storage in a field of the exclusive task."""
        return encode_body((self.index, self.signatures), "permit")

    @classmethod
    def decode(cls, data: bytes) -> Permit:
        """Decode the output of `encode`. Raises FormError."""
        index, pairs = decode_body(data, 2, "permit")
        return cls(unsigned(index, "permit index", least=1), read_signatures(pairs))


def read_signatures(pairs: Value) -> tuple[tuple[NodeKey, bytes], ...]:
    """Decode the (public key, signature) pairs of a permit. Raises FormError."""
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
    """Return the bytes that voters sign: decision *index* gives the task *lot* to an agent."""
    return DOMAIN_PERMIT + lot + holder + session + index.to_bytes(8, "big")


@lru_cache(maxsize=_CHECKED_MAX)
def verify_permit(voters: bytes, permit: bytes, holder: NodeKey, session: bytes) -> int | None:
    """
    Return the index of a permit that a majority signed for this agent, else None.

    Never raises. Cost: 55 µs per signature, then cached.
    """
    try:
        group = Voters.decode(voters)
        certificate = Permit.decode(permit)
    except FormError:
        return None
    signed = statement(group.lot, holder, session, certificate.index)
    return certificate.index if group.have_signed(signed, certificate.signatures) else None
