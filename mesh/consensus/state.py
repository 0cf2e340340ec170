"""A group's replicated state machine: the holders of tasks and the values of fields."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Final

from attrs import fields

from capability.decision import VALUE_BYTES_MAX, Decision
from capability.decision import statement as decision_statement
from capability.errors import FormError
from capability.form import array, fixed, unsigned
from capability.ids import WORKNODE_BYTES, NodeKey
from capability.permit import Permit, statement
from capability.succession import Succession
from capability.succession import statement as succession_statement
from crdt.classes import define, field, frozen
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.consensus.codec import read, write
from mesh.consensus.holdings import (
    CLAIMS_MAX,
    HANDOVERS_MAX,
    Claim,
    ExclusiveClaim,
    Handover,
    HandoverCommand,
    Holdings,
    claim_of,
)
from mesh.consensus.log import NO_KEY
from mesh.consensus.registers import (
    EVICTED_MAX,
    REGISTERS_MAX,
    Change,
    Register,
    Registers,
    change_of,
    check_change,
)
from mesh.core.limits import MESSAGE_BYTES_MAX

#: The most items in a snapshot.
STATE_ITEMS_MAX: Final = CLAIMS_MAX + HANDOVERS_MAX + REGISTERS_MAX + EVICTED_MAX
#: Parsed commands cached between being persisted and being committed.
COMMANDS_MAX: Final = 64

type Signatures = tuple[tuple[NodeKey, bytes], ...]


@frozen
class Certifiable:
    """
    The outcome of a decision, for the voters to sign.

    *signed* is the bytes to sign, and *permit* combines a majority's signatures into a certificate.
    If a compare-and-set lost to another write, *holder* is the node that made it.
    """

    signed: bytes
    permit: Callable[[Signatures], bytes]
    holder: NodeKey = NO_KEY


@frozen
class Refused:
    """The outcome of a Raft command that was refused because the node *holder* claimed the task."""

    holder: NodeKey


@lru_cache(maxsize=COMMANDS_MAX)
def _read(command: bytes) -> Claim | HandoverCommand | Change | None:
    """Parse a command from the Raft log. Return None if it is malformed or from a newer version."""
    try:
        value = decode(command, size_max=MESSAGE_BYTES_MAX)
        if isinstance(value, tuple) and len(value) == len(fields(Change)):
            return change_of(value)
        if isinstance(value, tuple) and len(value) == len(fields(HandoverCommand)):
            handover: HandoverCommand = read(value, HandoverCommand)
            return handover
        return claim_of(value)
    except FormError, CodecError:
        return None


def requester_of(command: bytes) -> tuple[NodeKey, int]:
    """Return which node requested a Raft command, and its request number; (b"", 0) if unknown."""
    match _read(command):
        case Claim(holder=holder, number=number):
            return holder, number
        case Change(author=author, ask=request):
            return author, request.number
    return NO_KEY, 0


@define
class State:
    """A group's replicated state: the holders of tasks, and the decided field values."""

    holdings: Holdings = field(factory=Holdings)
    registers: Registers = field(factory=Registers)

    def apply(self, index: int, command: bytes) -> Certifiable | Refused | None:
        """Apply the command at Raft entry *index*; return its outcome, or None if unknown."""
        match _read(command):
            case Claim() as claim:
                return self._claim(index, claim)
            case HandoverCommand() as handover:
                return self._hand_over(index, handover)
            case Change() as change:
                return self._change(index, change)
        return None

    def _hand_over(self, index: int, command: HandoverCommand) -> Certifiable | Refused | None:
        handover = self.holdings.hand_over(index, command)
        if isinstance(handover, ExclusiveClaim):
            return Refused(handover.holder)
        return None if handover is None else _handover_outcome(handover)

    def _claim(self, index: int, claim: Claim) -> Certifiable | Refused:
        if claim.wants and claim.lot in self.holdings.handovers:
            return _handover_outcome(self.holdings.handovers[claim.lot])
        holding = self.holdings.apply(index, claim)
        if holding is None:
            # A withdrawal is acknowledged with the requester's own key.
            return Refused(NO_KEY if claim.wants else claim.holder)
        if (holding.holder, holding.session) != (claim.holder, claim.session):
            return Refused(holding.holder)
        signed = statement(holding.lot, holding.holder, holding.session, holding.index)
        return Certifiable(signed, lambda signatures: Permit(holding.index, signatures).encode())

    def _change(self, index: int, change: Change) -> Certifiable | None:
        outcome = self.registers.apply(index, change)
        if outcome is None:
            return None
        request = change.ask
        current = outcome.current
        name = request.name.decode()
        value = decode(current.ask.value, size_max=VALUE_BYTES_MAX)
        return Certifiable(
            decision_statement(current.key, current.index, current.ask.value),
            lambda signed: Decision(request.ns, name, value, current.index, signed).encode(),
            NO_KEY if outcome.is_applied else current.author,
        )

    def copy(self) -> State:
        """Return an independent copy."""
        return State(self.holdings.copy(), self.registers.copy())

    def encode(self) -> bytes:
        """Serialize the task claims and field values for a Raft snapshot."""
        claims = self.holdings.held
        handovers = self.holdings.handovers
        fields_ = self.registers
        return encode(
            (
                *(write(claims[lot]) for lot in sorted(claims)),
                *(write(handovers[lot]) for lot in sorted(handovers)),
                # Keep the order, which determines the next field to evict.
                *map(write, fields_.known.values()),
                *fields_.evicted.items(),
            )
        )

    @classmethod
    def decode(cls, data: bytes) -> State:
        """Restore the task claims and field values from a Raft snapshot. Raises FormError."""
        items = array(
            decode(data, size_max=MESSAGE_BYTES_MAX) if data else (), "state", most=STATE_ITEMS_MAX
        )
        state = cls()
        for item in items:
            if isinstance(item, tuple) and len(item) == len(fields(Register)):
                register: Register = read(item, Register)
                check_change(register.ask)
                state.registers.known[register.key] = register
            elif isinstance(item, tuple) and len(item) == len(fields(Handover)):
                handover: Handover = read(item, Handover)
                state.holdings.handovers[handover.lot] = handover
            elif isinstance(item, tuple) and len(item) == 2:
                key = fixed(item[0], WORKNODE_BYTES, "field")
                index = unsigned(item[1], "decision")
                state.registers.evicted[key] = index
            else:
                holding: ExclusiveClaim = read(item, ExclusiveClaim)
                state.holdings.held[holding.lot] = holding
        return state


def _handover_outcome(handover: Handover) -> Certifiable:
    """Return the outcome that the voters sign for a handover."""
    index = handover.index
    keys = handover.keys
    return Certifiable(
        succession_statement(handover.lot, index, keys),
        lambda signatures: Succession(index, keys, signatures).encode(),
    )
