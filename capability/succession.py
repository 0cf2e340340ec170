"""
Successions: signed handovers of a task from one group of voters to the next.

Voters leave or move to other machines. A majority of a task's voters then signs a handover to new
voters, and issues no further permits. The handover gives the task a new lot, so the same voters can
return later. The new voters continue the numbering of decisions.

Source: docs/development/formats/log.md §Permits.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from capability.errors import FormError
from capability.form import Value, array, ascending, decode_body, encode_body, fixed, unsigned
from capability.ids import DOMAIN_SUCCESSION, WORKNODE_BYTES, NodeKey, digest
from capability.keys import PUBLIC_BYTES
from capability.permit import VOTERS_MAX, Voters, read_signatures, verify_permit
from crdt.classes import frozen

#: How often the voters of one task can change. Later successions are ignored.
SUCCESSIONS_MAX: Final = 64
#: Size of the cache of tasks' voters; an estimate of the number of tasks in use.
_SEATS_MAX: Final = 4_096


@frozen
class Succession:
    """The voters' signed decision, number *index*, to hand a task over to the voters *keys*."""

    index: int
    keys: tuple[NodeKey, ...]
    signatures: tuple[tuple[NodeKey, bytes], ...]

    def encode(self) -> bytes:
        """Serialize it for storage in a field of the exclusive task."""
        return encode_body((self.index, self.keys, self.signatures), "succession")

    @classmethod
    def decode(cls, data: bytes) -> Succession:
        """Decode the output of `encode`. Raises FormError."""
        index, keys, pairs = decode_body(data, 3, "succession")
        return cls(
            unsigned(index, "succession index", least=1),
            read_voters(keys),
            read_signatures(pairs),
        )


def read_voters(value: Value) -> tuple[NodeKey, ...]:
    """Decode the keys of a group of voters. Raises FormError."""
    listed = array(value, "voters", least=1, most=VOTERS_MAX)
    keys = tuple(NodeKey(fixed(key, PUBLIC_BYTES, "voter")) for key in listed)
    ascending(keys, "voters")
    return keys


def statement(lot: bytes, index: int, keys: Iterable[NodeKey]) -> bytes:
    """Return the bytes that voters sign to hand the task *lot* over to *keys*."""
    return DOMAIN_SUCCESSION + _change(lot, index, keys)


def _change(lot: bytes, index: int, keys: Iterable[NodeKey]) -> bytes:
    return lot + index.to_bytes(8, "big") + b"".join(keys)


@frozen
class Seat:
    """
    One group of a task's voters, current or past.

    *base* is the sum of the indexes of the earlier handovers; it offsets this group's attempt
    numbers.
    """

    voters: bytes
    base: int = 0

    @property
    def lot(self) -> bytes:
        """The id under which these voters know the task, unique to the task and the seat."""
        return self.voters[:WORKNODE_BYTES]

    @property
    def keys(self) -> tuple[NodeKey, ...]:
        """The public keys of the nodes that decide who may claim the task; empty if malformed."""
        try:
            return Voters.decode(self.voters).keys
        except FormError:
            return ()

    def allows(self, permit: bytes, holder: NodeKey, session: bytes) -> int | None:
        """Return the attempt number that a permit gives *holder*; None if invalid."""
        index = verify_permit(self.voters, permit, holder, session)
        return None if index is None else self.base + index


@lru_cache(maxsize=_SEATS_MAX)
def seats(voters: bytes, successions: tuple[bytes, ...]) -> tuple[Seat, ...]:
    """
    Return a task's successive groups of voters, ending with the current one. Never raises.

    Args:
        voters: The voters named when the task was created.
        successions: The stored successions, from any author.

    Cost: 55 µs per signature, then cached.
    """
    groups = [Seat(voters)]
    remaining = {*successions}
    while remaining and len(groups) <= SUCCESSIONS_MAX:
        signed = {data: seat for data in remaining if (seat := _next(groups[-1], data)) is not None}
        if not signed:
            break
        # Honest voters sign only one succession.
        data = min(signed)
        groups.append(signed[data])
        remaining.remove(data)
    return tuple(groups)


def _next(seat: Seat, data: bytes) -> Seat | None:
    """Return the next group of voters, if *data* is a handover that this group has signed."""
    try:
        group = Voters.decode(seat.voters)
        succession = Succession.decode(data)
    except FormError:
        return None
    if not group.have_signed(
        statement(group.lot, succession.index, succession.keys), succession.signatures
    ):
        return None
    lot = digest(
        DOMAIN_SUCCESSION, _change(group.lot, succession.index, succession.keys), WORKNODE_BYTES
    )
    return Seat(Voters(lot, succession.keys).encode(), seat.base + succession.index)
