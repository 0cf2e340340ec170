"""
Who holds which exclusive task: what the decisions of a group of voters amount to.

Every voter applies the same claims in the same order, so all of them come to the same answer. What
follows from the mesh's log, such as that a holder has given back, is looked up by the one who
proposes, and stands in the claim.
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
#: Tasks that a group has left to others, which it remembers for good. Further ones stay with it.
LEFT_MAX: Final = 256


@frozen
class Held:
    """A task, and who has it since which decision; `number` is that of his last request for it."""

    lot: bytes
    node: WorknodeId
    index: int
    holder: NodeKey
    session: bytes
    number: int


@frozen
class Claim:
    """
    *session* of the node *holder* wants the task *node*, which is known by its *lot*.

    `over` is the decision that is known to hold no more, 0 if there is none. With `is_alone` no
    other session of its node has the task or may still get it. Without `wants` it has not waited
    for the answer to the request of this `number`, and takes back what came of it. `ended` are lots
    whose tasks ended since the decisions beside them.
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
    """What decision *index* said of a lot is over, and nobody need remember it."""

    lot: bytes
    index: int


@frozen
class Leaving:
    """Others, *keys*, shall decide about the task of this *lot*; `over` is as in a claim."""

    lot: bytes
    over: int
    keys: tuple[NodeKey, ...]


@frozen
class Left:
    """Since decision *index* others, *keys*, decide about the task of this *lot*."""

    lot: bytes
    index: int
    keys: tuple[NodeKey, ...]


@define
class Holdings:
    """The state of a group."""

    held: dict[bytes, Held] = field(factory=dict)
    left: dict[bytes, Left] = field(factory=dict)

    def copy(self) -> Holdings:
        return Holdings(dict(self.held), dict(self.left))

    def leave(self, index: int, leaving: Leaving) -> Left | Held | None:
        """Decision *index*: who decides about the task now, or who holds it; None: no room."""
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
        """Decision *index*: who holds the task now; None if nobody does."""
        for one in claim.ended:
            if one.lot in self.held and self.held[one.lot].index == one.index:
                del self.held[one.lot]
        known = self.held.get(claim.lot)
        if known is None or known.holder != claim.holder:
            return self._other(index, claim, known)
        if claim.number < known.number:
            # Its node has asked again since; this is an echo.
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
        """Another node than the holder's asks."""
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
    """What is to be decided, as it stands in the group's log."""
    return encode(write(claim))


def claim_of(value: Value) -> Claim:
    """What `command_of` wrote, decoded. Raises FormError."""
    found: Claim = read(value, Claim)
    return found
