"""
The holders of exclusive tasks, as decided by a group of voters.

Every voter applies the same claims in the same order, and so reaches the same result. Facts from
the mesh's log, such as a holder's release, are looked up by the proposer and included in the claim,
which keeps this deterministic.
"""

from __future__ import annotations

from typing import Final

from attrs import evolve

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field, frozen
from crdt.codec import Value, encode
from mesh.consensus.codec import ITEMS_MAX, read, write

#: Tasks of one group that are held at once.
HELD_MAX: Final = ITEMS_MAX
#: Tasks that a group can hand over to other voters; each is remembered permanently.
LEFT_MAX: Final = 256


@frozen
class Held:
    """A task, its holder, and the decision that assigned it. `number` is the latest request's."""

    lot: bytes
    node: WorknodeId
    index: int
    holder: NodeKey
    session: bytes
    number: int


@frozen
class Claim:
    """
    A Raft command: an agent (*session*) of the node *holder* requests the task *node*.

    `over` is a decision known to have ended, or 0. With `is_alone`, no other session of that node
    holds the task or may still get it. Without `wants`, the command withdraws the timed-out request
    with this `number`. `ended` lists lots whose tasks have ended since the given decisions.
    """

    lot: bytes
    node: WorknodeId
    holder: NodeKey
    session: bytes
    number: int
    over: int = 0
    is_alone: bool = False
    wants: bool = True
    ended: tuple[Ended, ...] = ()


@frozen
class Ended:
    """A task or field (keyed by *lot*) whose decision *index* the voters can now forget."""

    lot: bytes
    index: int


@frozen
class Leaving:
    """A Raft command that hands decisions about a task (keyed by *lot*) to the voters *keys*."""

    lot: bytes
    over: int
    keys: tuple[NodeKey, ...]


@frozen
class Left:
    """Records that the voters *keys* decide a task (keyed by *lot*) since decision *index*."""

    lot: bytes
    index: int
    keys: tuple[NodeKey, ...]


@define
class Holdings:
    """The task holders and handovers of one group."""

    held: dict[bytes, Held] = field(factory=dict)
    left: dict[bytes, Left] = field(factory=dict)

    def copy(self) -> Holdings:
        return Holdings(dict(self.held), dict(self.left))

    def leave(self, index: int, leaving: Leaving) -> Left | Held | None:
        """Hand a task to new voters. Return the handover, a blocking claim, or None if full."""
        lot = leaving.lot
        if lot in self.left:
            return self.left[lot]
        known = self.held.get(lot)
        if known is not None and known.index != leaving.over:
            return known
        if len(self.left) >= LEFT_MAX:
            return None
        self.held.pop(lot, None)
        self.left[lot] = Left(lot, index, leaving.keys)
        return self.left[lot]

    def apply(self, index: int, claim: Claim) -> Held | None:
        """Apply claim *index*. Return the task's holder, or None if it has none."""
        for one in claim.ended:
            if one.lot in self.held and self.held[one.lot].index == one.index:
                del self.held[one.lot]
        known = self.held.get(claim.lot)
        if known is None or known.holder != claim.holder:
            return self._other(index, claim, known)
        if claim.number < known.number:
            # A delayed duplicate: its node has made a newer request since.
            return None if known.session == claim.session else known
        if not claim.wants:
            if known.number == claim.number:
                del self.held[claim.lot]
            return None
        is_over = known.index == claim.over and known.number != claim.number
        if known.session == claim.session and not is_over:
            self.held[claim.lot] = evolve(known, number=claim.number)
            return self.held[claim.lot]
        return self._take(index, claim) if is_over or claim.is_alone else known

    def _other(self, index: int, claim: Claim, known: Held | None) -> Held | None:
        """Apply a claim from a node other than the holder's."""
        if not claim.wants:
            return None
        if known is None and len(self.held) >= HELD_MAX:
            return None
        return (
            known if known is not None and known.index != claim.over else self._take(index, claim)
        )

    def _take(self, index: int, claim: Claim) -> Held:
        held = Held(claim.lot, claim.node, index, claim.holder, claim.session, claim.number)
        self.held[claim.lot] = held
        return held


def command_of(claim: Claim | Leaving) -> bytes:
    """Encode a command for the group's log."""
    return encode(write(claim))


def claim_of(value: Value) -> Claim:
    """Parse the decoded output of `command_of`. Raises FormError."""
    found: Claim = read(value, Claim)
    return found
