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
    """
    The exclusive task *node*, held by *session* on *holder* since decision *index*.

    *lot* differs for each group that decides the task. *number* is that of the agent's latest
    request for it, so that delayed duplicates are ignored.
    """

    lot: bytes
    node: WorknodeId
    index: int
    holder: NodeKey
    session: bytes
    number: int


@frozen
class Claim:
    """
    A Raft command: the agent *session* on the node *holder* asks to claim the task *node*.

    `is_alone` asserts that no other agent on that node has or awaits the task, so this claim may
    replace one recorded for that node. `lot` is the task's lookup key. `over` is the Raft log index
    of a finished claim that may be replaced, or 0. If `wants` is false, the command withdraws the
    timed-out request with this `number`. `ended` lists other tasks whose claims have ended and can
    be forgotten.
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
    """The task or field *lot*, whose decision *index* the voters can now forget."""

    lot: bytes
    index: int


@frozen
class HandoverCommand:
    """
    A Raft command that hands the task *lot* over to the voters *keys*.

    It is refused while the task is claimed, unless *over* is that claim's index, which asserts that
    the claim has ended.
    """

    lot: bytes
    over: int
    keys: tuple[NodeKey, ...]


@frozen
class Handover:
    """Records that the voters *keys* decide the task *lot* since decision *index*."""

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
        """
        Hand a task to new voters. Return the handover, a blocking claim, or None if full.

        A claim blocks it because the new voters could give the task to a second agent.
        """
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
        """
        Apply decision *index*: an agent's request for a task, or its withdrawal.

        Returns the task's current claim. Returns None for a withdrawal that is not outdated, for an
        outdated request by that same agent, or if too many tasks are claimed.
        """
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
        """Apply a claim command for a task that is unclaimed or claimed by another node."""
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
    """Build a task claim from a decoded Raft log command. Raises FormError."""
    claim: Claim = read(value, Claim)
    return claim
