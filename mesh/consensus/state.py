"""A group's replicated state machine: the holders of tasks and the values of fields."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Final, TypeAlias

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
    HELD_MAX,
    LEFT_MAX,
    Claim,
    Held,
    Holdings,
    Leaving,
    Left,
    claim_of,
)
from mesh.consensus.log import NO_KEY
from mesh.consensus.registers import (
    FADED_MAX,
    REGISTERS_MAX,
    Change,
    Register,
    Registers,
    change_of,
    check_change,
)
from mesh.core.limits import MESSAGE_BYTES_MAX

#: The most items in a snapshot.
STATE_ITEMS_MAX: Final = HELD_MAX + LEFT_MAX + REGISTERS_MAX + FADED_MAX
#: Parsed commands cached between being persisted and being committed.
COMMANDS_MAX: Final = 64

Signatures: TypeAlias = tuple[tuple[NodeKey, bytes], ...]


@frozen
class Came:
    """
    The outcome of a decision. Each voter signs it; a majority forms a certificate (`permit`).

    *holder* is the current owner if the requester did not get what it asked for.
    """

    signed: bytes
    permit: Callable[[Signatures], bytes]
    holder: NodeKey = NO_KEY


@frozen
class Refused:
    """The outcome of a request that was refused because the node *holder* has the task."""

    holder: NodeKey


@lru_cache(maxsize=COMMANDS_MAX)
def _read(command: bytes) -> Claim | Leaving | Change | None:
    """Parse a command. Return None if it is from a newer version or malformed."""
    try:
        value = decode(command, size_max=MESSAGE_BYTES_MAX)
        if isinstance(value, tuple) and len(value) == len(fields(Change)):
            return change_of(value)
        if isinstance(value, tuple) and len(value) == len(fields(Leaving)):
            leaving: Leaving = read(value, Leaving)
            return leaving
        return claim_of(value)
    except (FormError, CodecError):
        return None


def asker_of(command: bytes) -> tuple[NodeKey, int]:
    """Return the requesting node and request number; no key if the command has none."""
    match _read(command):
        case Claim(holder=holder, number=number):
            return holder, number
        case Change(author=author, ask=ask):
            return author, ask.number
    return NO_KEY, 0


@define
class State:
    """The state, which is identical on all voters that have applied the same decisions."""

    holdings: Holdings = field(factory=Holdings)
    registers: Registers = field(factory=Registers)

    def apply(self, index: int, command: bytes) -> Came | Refused | None:
        """Apply decision *index*. Return None if its outcome is unknown."""
        match _read(command):
            case Claim() as claim:
                return self._claim(index, claim)
            case Leaving() as leaving:
                return self._leave(index, leaving)
            case Change() as change:
                return self._change(index, change)
        return None

    def _leave(self, index: int, leaving: Leaving) -> Came | Refused | None:
        left = self.holdings.leave(index, leaving)
        if isinstance(left, Held):
            return Refused(left.holder)
        return None if left is None else _word_of(left)

    def _claim(self, index: int, claim: Claim) -> Came | Refused:
        if claim.wants and claim.lot in self.holdings.left:
            return _word_of(self.holdings.left[claim.lot])
        held = self.holdings.apply(index, claim)
        if held is None:
            # A withdrawal is acknowledged with the requester's own key.
            return Refused(NO_KEY if claim.wants else claim.holder)
        if (held.holder, held.session) != (claim.holder, claim.session):
            return Refused(held.holder)
        signed = statement(held.lot, held.holder, held.session, held.index)
        return Came(signed, lambda signatures: Permit(held.index, signatures).encode())

    def _change(self, index: int, change: Change) -> Came | None:
        outcome = self.registers.apply(index, change)
        if outcome is None:
            return None
        ask, stands = change.ask, outcome.stands
        name, value = ask.name.decode(), decode(stands.ask.value, size_max=VALUE_BYTES_MAX)
        return Came(
            decision_statement(stands.key, stands.index, stands.ask.value),
            lambda signed: Decision(ask.ns, name, value, stands.index, signed).encode(),
            NO_KEY if outcome.is_made else stands.author,
        )

    def copy(self) -> State:
        """Return an independent copy."""
        return State(self.holdings.copy(), self.registers.copy())

    def encode(self) -> bytes:
        """Encode the state for a snapshot."""
        held, left, fields_ = self.holdings.held, self.holdings.left, self.registers
        return encode(
            (
                *(write(held[lot]) for lot in sorted(held)),
                *(write(left[lot]) for lot in sorted(left)),
                # Keep the order, which determines the next field to fade.
                *map(write, fields_.known.values()),
                *fields_.faded.items(),
            )
        )

    @classmethod
    def decode(cls, data: bytes) -> State:
        """Decode the output of `encode`. Raises FormError."""
        items = array(
            decode(data, size_max=MESSAGE_BYTES_MAX) if data else (), "state", most=STATE_ITEMS_MAX
        )
        found = cls()
        for item in items:
            if isinstance(item, tuple) and len(item) == len(fields(Register)):
                register: Register = read(item, Register)
                check_change(register.ask)
                found.registers.known[register.key] = register
            elif isinstance(item, tuple) and len(item) == len(fields(Left)):
                left: Left = read(item, Left)
                found.holdings.left[left.lot] = left
            elif isinstance(item, tuple) and len(item) == 2:
                key, index = fixed(item[0], WORKNODE_BYTES, "field"), unsigned(item[1], "decision")
                found.registers.faded[key] = index
            else:
                held: Held = read(item, Held)
                found.holdings.held[held.lot] = held
        return found


def _word_of(left: Left) -> Came:
    """Return the outcome that voters sign for a task handed over to other voters."""
    index, keys = left.index, left.keys
    return Came(
        succession_statement(left.lot, index, keys),
        lambda signatures: Succession(index, keys, signatures).encode(),
    )
