"""
Consensus registers: the fields whose values a group of voters decides.

A change is a compare-and-set: it names the decision that its author last saw. The first change to
name a decision succeeds, and the others are told the current value. All voters apply the same
changes in the same order, and so reach the same result.
"""

from __future__ import annotations

from typing import Final

from attrs import evolve

from capability.decision import NS_MAX, VALUE_BYTES_MAX, register_id
from capability.errors import FormError
from capability.form import Value, fixed, unsigned
from capability.ids import WORKNODE_BYTES, NodeKey, digest
from capability.keys import PUBLIC_BYTES
from capability.values import check_value
from crdt.classes import define, field, frozen
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.consensus.codec import read, write
from mesh.consensus.holdings import Ended
from mesh.consensus.messages import ChangeRequest

#: Fields whose values a group keeps: the most recently changed, and those not yet in the mesh's
#: log. They fit one snapshot together with `CLAIMS_MAX` tasks and `EVICTED_MAX` other fields.
REGISTERS_MAX: Final = 512
#: Fields for which only the last decision number is kept. Others are looked up in the mesh's log.
EVICTED_MAX: Final = 7_168
#: Recent changes per field whose identity is kept, to recognize retries. An estimate of how many
#: other changes can intervene.
CHANGE_IDS_MAX: Final = 8
_CHANGE_DOMAIN: Final = b"worknode-mesh change of a register"
_CHANGE_ID_BYTES: Final = 8


@frozen
class ChangeId:
    """Identifies the change that decision *index* applied, so that its retry is recognized."""

    index: int
    digest: bytes


@frozen
class Register:
    """A field's value since decision *index*, as requested by *author*."""

    index: int
    author: NodeKey
    ask: ChangeRequest
    change_ids: tuple[ChangeId, ...] = ()

    @property
    def key(self) -> bytes:
        """The key by which the voters identify this field."""
        return key_of(self.ask)


@frozen
class Change:
    """
    A change requested by *author*.

    `is_last` means that, as far as the proposer knows, the author has seen the latest decision in
    the mesh's log. `ended` lists fields whose decisions are in that log and can be forgotten.
    """

    author: NodeKey
    ask: ChangeRequest
    is_last: bool = False
    ended: tuple[Ended, ...] = ()

    @property
    def digest(self) -> bytes:
        """A hash that identifies the change across retries."""
        # Hash the content too: a clock that was set back may repeat a request number.
        content = encode((self.author, write(evolve(self.ask, is_retry=False))))
        return digest(_CHANGE_DOMAIN, content, _CHANGE_ID_BYTES)


@frozen
class Outcome:
    """The value after a change, and whether the change was made, now or on an earlier try."""

    current: Register
    is_applied: bool


@define
class Registers:
    """
    All registers of one group, most recently changed last.

    For `evicted` ones only the decision number is kept; the value is in the mesh's log.
    """

    known: dict[bytes, Register] = field(factory=dict)
    evicted: dict[bytes, int] = field(factory=dict)

    def apply(self, index: int, change: Change) -> Outcome | None:
        """Apply decision *index*. Return None if there is no room or the outcome is unknown."""
        for item in change.ended:
            if item.lot in self.known and self.known[item.lot].index == item.index:
                del self.known[item.lot]
                self.evicted[item.lot] = item.index
        while len(self.evicted) > EVICTED_MAX:
            del self.evicted[next(iter(self.evicted))]
        key, change_id, request = key_of(change.ask), change.digest, change.ask
        current = self.known.get(key)
        if current is None:
            is_last = (
                change.is_last if key not in self.evicted else self.evicted[key] == request.after
            )
            if not is_last or len(self.known) >= REGISTERS_MAX:
                return None
            change_ids: tuple[ChangeId, ...] = ()
        elif any(item.digest == change_id for item in current.change_ids):
            return Outcome(current, is_applied=True)
        elif request.after != current.index:
            is_lost = request.is_retry and self._is_forgotten(current, request.after)
            return None if is_lost else Outcome(current, is_applied=False)
        else:
            change_ids = current.change_ids[1 - CHANGE_IDS_MAX :]
            del self.known[key]
        self.evicted.pop(key, None)
        register = Register(
            index, change.author, request, (*change_ids, ChangeId(index, change_id))
        )
        self.known[key] = register
        return Outcome(register, is_applied=True)

    def copy(self) -> Registers:
        """Return an independent copy."""
        return Registers(dict(self.known), dict(self.evicted))

    @staticmethod
    def _is_forgotten(current: Register, after: int) -> bool:
        """Whether a retried change is too old to tell if it was already applied."""
        return len(current.change_ids) == CHANGE_IDS_MAX and after < current.change_ids[0].index


def key_of(request: ChangeRequest) -> bytes:
    """Return the key of the register that *request* names."""
    return register_id(request.lot, request.node, request.ns, request.name.decode())


def command_of(change: Change) -> bytes:
    """Encode a change as a command for the group's log."""
    return encode(write(change))


def change_of(value: Value) -> Change:
    """
    Parse a decoded command.

    Raises:
        FormError: It is not a change, or its value is not valid for any field.
    """
    change: Change = read(value, Change)
    check_change(change.ask)
    fixed(change.author, PUBLIC_BYTES, "author")
    return change


def check_change(request: ChangeRequest) -> None:
    """Raise FormError if the requested value is not valid for any field."""
    fixed(request.lot, WORKNODE_BYTES, "lot")
    fixed(request.node, WORKNODE_BYTES, "node")
    unsigned(request.ns, "namespace", most=NS_MAX)
    try:
        request.name.decode()
        check_value(decode(request.value, size_max=VALUE_BYTES_MAX))
    except (UnicodeDecodeError, CodecError) as error:
        raise FormError(f"a change of a field: {error}") from error
