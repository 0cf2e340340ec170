"""
Successions: who decides about a task after the voters that it names, as these have signed.

Voters leave, or move to other machines. More than half of those who decide about a task sign that
others do from now on, and let nobody have it any more. It gets another lot by that, so that the
same voters may come back later, and the decisions of its new voters count on from theirs.

Source: docs/internals/formats/log.md §Permits.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from capability.errors import FormError
from capability.form import Value, array, ascending, close_body, fixed, open_body, unsigned
from capability.ids import DOMAIN_SUCCESSION, WORKNODE_BYTES, NodeKey, digest
from capability.keys import PUBLIC_BYTES
from capability.permit import VOTERS_MAX, Voters, allowed, read_signatures
from crdt.classes import frozen

#: How often the voters of one task can change; later they stay.
SUCCESSIONS_MAX: Final = 64
#: Tasks whose voters are remembered after a look. A guess: those that are looked at.
_SEATS_MAX: Final = 4_096


@frozen
class Succession:
    """Decision *index* about a task: *keys* decide about it from then on."""

    index: int
    keys: tuple[NodeKey, ...]
    signatures: tuple[tuple[NodeKey, bytes], ...]

    def encode(self) -> bytes:
        """As the task's own field holds it."""
        return close_body((self.index, self.keys, self.signatures), "succession")

    @classmethod
    def decode(cls, data: bytes) -> Succession:
        """Read what `encode` wrote. Raises FormError."""
        index, keys, pairs = open_body(data, 3, "succession")
        return cls(
            unsigned(index, "succession index", least=1),
            read_voters(keys),
            read_signatures(pairs),
        )


def read_voters(value: Value) -> tuple[NodeKey, ...]:
    """The keys of a group of voters. Raises FormError."""
    listed = array(value, "voters", least=1, most=VOTERS_MAX)
    keys = tuple(NodeKey(fixed(key, PUBLIC_BYTES, "voter")) for key in listed)
    ascending(keys, "voters")
    return keys


def statement(lot: bytes, index: int, keys: Iterable[NodeKey]) -> bytes:
    """What each voter signs: *keys* decide about the task of this *lot* after decision *index*."""
    return DOMAIN_SUCCESSION + _change(lot, index, keys)


def _change(lot: bytes, index: int, keys: Iterable[NodeKey]) -> bytes:
    return lot + index.to_bytes(8, "big") + b"".join(keys)


@frozen
class Seat:
    """Who decides about a task, and how many decisions there may have been before theirs."""

    voters: bytes
    base: int = 0

    @property
    def lot(self) -> bytes:
        """By which they know the task."""
        return self.voters[:WORKNODE_BYTES]

    @property
    def keys(self) -> tuple[NodeKey, ...]:
        """Whose they are; none if nobody was named in the right form."""
        try:
            return Voters.decode(self.voters).keys
        except FormError:
            return ()

    def allows(self, permit: bytes, holder: NodeKey, session: bytes) -> int | None:
        """The number of the attempt that they let *holder* make; None if they have not."""
        index = allowed(self.voters, permit, holder, session)
        return None if index is None else self.base + index


@lru_cache(maxsize=_SEATS_MAX)
def seats(voters: bytes, successions: tuple[bytes, ...]) -> tuple[Seat, ...]:
    """
    All who have decided about a task, one after the other; the last ones do so now. Never raises.

    Args:
        voters: Those whom it named when it was created.
        successions: What stands beside them, whoever has written it.

    Cost: 55 µs for each signature, once.
    """
    found, left = [Seat(voters)], {*successions}
    while left and len(found) <= SUCCESSIONS_MAX:
        signed = {data: seat for data in left if (seat := _next(found[-1], data)) is not None}
        if not signed:
            break
        # Honest voters have signed one alone.
        data = min(signed)
        found.append(signed[data])
        left.remove(data)
    return tuple(found)


def _next(seat: Seat, data: bytes) -> Seat | None:
    """Who follows those of *seat*, if *data* is their word for it."""
    try:
        group, found = Voters.decode(seat.voters), Succession.decode(data)
    except FormError:
        return None
    if not group.have_signed(statement(group.lot, found.index, found.keys), found.signatures):
        return None
    lot = digest(DOMAIN_SUCCESSION, _change(group.lot, found.index, found.keys), WORKNODE_BYTES)
    return Seat(Voters(lot, found.keys).encode(), seat.base + found.index)
