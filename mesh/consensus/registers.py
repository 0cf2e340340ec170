"""
Consensus registers: the fields whose values a group of voters decides.

A change is a compare-and-set: it names the decision that its author last saw. The first change to
name a decision succeeds, and the others are told the current value. All voters apply the same
changes in the same order, and so reach the same result.

Anyone may publish a decision's certificate. So unlike a lock, a field cannot be left stuck by a
writer that dies.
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
from mesh.core.bounded import drop_oldest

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
    """The hash of the field change that Raft entry *index* applied, to recognize its retries."""

    index: int
    digest: bytes


@frozen
class Register:
    """A field's value since decision *index*; *ask* is the request by *author* that contains it."""

    index: int
    author: NodeKey
    ask: ChangeRequest
    change_ids: tuple[ChangeId, ...] = ()

    @property
    def key(self) -> bytes:
        """The key under which the Raft group stores this field."""
        return key_of(self.ask)


@frozen
class Change:
    """
    A Raft command: a compare-and-set of a field, requested by *author*.

    For a field of which the group has no record, not even the index of its last write, `is_last`
    replaces the comparison: the leader's replica shows that the author saw the latest value.
    `ended` lists fields whose decisions are in the mesh's log and can be forgotten.
    """

    author: NodeKey
    ask: ChangeRequest
    is_last: bool = False
    ended: tuple[Ended, ...] = ()

    @property
    def digest(self) -> bytes:
        """A hash that identifies this field change, and is the same for each retry of it."""
        # Hash the content too: a clock that was set back may repeat a request number.
        content = encode((self.author, write(evolve(self.ask, is_retry=False))))
        return digest(_CHANGE_DOMAIN, content, _CHANGE_ID_BYTES)


@frozen
class ChangeResult:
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

    def apply(self, index: int, change: Change) -> ChangeResult | None:
        """Apply decision *index*. Return None if there is no room or the outcome is unknown."""
        for item in change.ended:
            if item.lot in self.known and self.known[item.lot].index == item.index:
                del self.known[item.lot]
                self.evicted[item.lot] = item.index
        drop_oldest(self.evicted, EVICTED_MAX)
        key = key_of(change.ask)
        change_id = change.digest
        request = change.ask
        current = self.known.get(key)
        if current is None:
            is_last = (
                change.is_last if key not in self.evicted else self.evicted[key] == request.after
            )
            if not is_last or len(self.known) >= REGISTERS_MAX:
                return None
            change_ids: tuple[ChangeId, ...] = ()
        elif any(item.digest == change_id for item in current.change_ids):
            return ChangeResult(current, is_applied=True)
        elif request.after != current.index:
            is_lost = request.is_retry and self._is_forgotten(current, request.after)
            return None if is_lost else ChangeResult(current, is_applied=False)
        else:
            change_ids = current.change_ids[1 - CHANGE_IDS_MAX :]
            del self.known[key]
        self.evicted.pop(key, None)
        register = Register(
            index, change.author, request, (*change_ids, ChangeId(index, change_id))
        )
        self.known[key] = register
        return ChangeResult(register, is_applied=True)

    def copy(self) -> Registers:
        """Return an independent copy."""
        return Registers(dict(self.known), dict(self.evicted))

    @staticmethod
    def _is_forgotten(current: Register, after: int) -> bool:
        """Whether a retried field change is too old to tell if it was already applied."""
        return len(current.change_ids) == CHANGE_IDS_MAX and after < current.change_ids[0].index


def key_of(request: ChangeRequest) -> bytes:
    """Return the key under which the Raft group stores the field that *request* changes."""
    return register_id(request.lot, request.node, request.ns, request.name.decode())


def command_of(change: Change) -> bytes:
    """Serialize a field change as a command for the Raft log."""
    return encode(write(change))


def change_of(value: Value) -> Change:
    """
    Build a field change from a decoded Raft log command.

    Raises:
        FormError: The command is not a field change, or its value is malformed.
    """
    change: Change = read(value, Change)
    check_change(change.ask)
    fixed(change.author, PUBLIC_BYTES, "author")
    return change


def check_change(request: ChangeRequest) -> None:
    """Raise FormError if a request to change a field has a malformed id, name or value."""
    fixed(request.lot, WORKNODE_BYTES, "lot")
    fixed(request.node, WORKNODE_BYTES, "node")
    unsigned(request.ns, "namespace", most=NS_MAX)
    try:
        request.name.decode()
        check_value(decode(request.value, size_max=VALUE_BYTES_MAX))
    except (UnicodeDecodeError, CodecError) as error:
        raise FormError(f"the field change has a malformed name or value: {error}") from error
