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
CLAIMS_MAX: Final = ITEMS_MAX
#: Tasks that a group can hand over to other voters; each is remembered permanently.
HANDOVERS_MAX: Final = 256


@frozen
class ExclusiveClaim:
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
class HandoverCommand:
    """A Raft command that hands decisions about a task (keyed by *lot*) to the voters *keys*."""

    lot: bytes
    over: int
    keys: tuple[NodeKey, ...]


@frozen
class Handover:
    """Records that the voters *keys* decide a task (keyed by *lot*) since decision *index*."""

    lot: bytes
    index: int
    keys: tuple[NodeKey, ...]


@define
class Holdings:
    """The task holders and handovers of one group."""

    held: dict[bytes, ExclusiveClaim] = field(factory=dict)
    handovers: dict[bytes, Handover] = field(factory=dict)

    def copy(self) -> Holdings:
        return Holdings(dict(self.held), dict(self.handovers))

    def hand_over(self, index: int, command: HandoverCommand) -> Handover | ExclusiveClaim | None:
        """Hand a task to new voters. Return the handover, a blocking claim, or None if full."""
        lot = command.lot
        if lot in self.handovers:
            return self.handovers[lot]
        current = self.held.get(lot)
        if current is not None and current.index != command.over:
            return current
        if len(self.handovers) >= HANDOVERS_MAX:
            return None
        self.held.pop(lot, None)
        self.handovers[lot] = Handover(lot, index, command.keys)
        return self.handovers[lot]

    def apply(self, index: int, claim: Claim) -> ExclusiveClaim | None:
        """Apply claim *index*. Return the task's holder, or None if it has none."""
        for ended in claim.ended:
            if ended.lot in self.held and self.held[ended.lot].index == ended.index:
                del self.held[ended.lot]
        current = self.held.get(claim.lot)
        if current is None or current.holder != claim.holder:
            return self._apply_competing(index, claim, current)
        if claim.number < current.number:
            # A delayed duplicate: its node has made a newer request since.
            return None if current.session == claim.session else current
        if not claim.wants:
            if current.number == claim.number:
                del self.held[claim.lot]
            return None
        has_ended = current.index == claim.over and current.number != claim.number
        if current.session == claim.session and not has_ended:
            self.held[claim.lot] = evolve(current, number=claim.number)
            return self.held[claim.lot]
        return self._assign(index, claim) if has_ended or claim.is_alone else current

    def _apply_competing(
        self, index: int, claim: Claim, current: ExclusiveClaim | None
    ) -> ExclusiveClaim | None:
        """Apply a claim from a node other than the holder's."""
        if not claim.wants:
            return None
        if current is None and len(self.held) >= CLAIMS_MAX:
            return None
        return (
            current
            if current is not None and current.index != claim.over
            else self._assign(index, claim)
        )

    def _assign(self, index: int, claim: Claim) -> ExclusiveClaim:
        assigned = ExclusiveClaim(
            claim.lot, claim.node, index, claim.holder, claim.session, claim.number
        )
        self.held[claim.lot] = assigned
        return assigned


def command_of(claim: Claim | HandoverCommand) -> bytes:
    """Encode a command for the group's log."""
    return encode(write(claim))


def claim_of(value: Value) -> Claim:
    """Parse the decoded output of `command_of`. Raises FormError."""
    claim: Claim = read(value, Claim)
    return claim
