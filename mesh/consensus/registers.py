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
from mesh.consensus.messages import AskChange

#: Fields whose values a group keeps: the most recently changed, and those not yet in the mesh's
#: log. They fit one snapshot together with `HELD_MAX` tasks and `FADED_MAX` other fields.
REGISTERS_MAX: Final = 512
#: Fields for which only the last decision number is kept. Others are looked up in the mesh's log.
FADED_MAX: Final = 7_168
#: Recent changes per field whose identity is kept, to recognize retries. An estimate of how many
#: other changes can intervene.
MARKS_MAX: Final = 8
_MARK: Final = b"worknode-mesh change of a register"
_MARK_BYTES: Final = 8


@frozen
class Mark:
    """Identifies the change that decision *index* applied, so that its retry is recognized."""

    index: int
    digest: bytes


@frozen
class Register:
    """A field's value since decision *index*, as requested by *author*."""

    index: int
    author: NodeKey
    ask: AskChange
    marks: tuple[Mark, ...] = ()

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
    ask: AskChange
    is_last: bool = False
    ended: tuple[Ended, ...] = ()

    @property
    def digest(self) -> bytes:
        """A hash that identifies the change across retries."""
        # Hash the content too: a clock that was set back may repeat a request number.
        said = encode((self.author, write(evolve(self.ask, is_again=False))))
        return digest(_MARK, said, _MARK_BYTES)


@frozen
class Outcome:
    """The value after a change, and whether the change was made, now or on an earlier try."""

    stands: Register
    is_made: bool


@define
class Registers:
    """
    All registers of one group, most recently changed last.

    For `faded` ones only the decision number is kept; the value is in the mesh's log.
    """

    known: dict[bytes, Register] = field(factory=dict)
    faded: dict[bytes, int] = field(factory=dict)

    def apply(self, index: int, change: Change) -> Outcome | None:
        """Apply decision *index*. Return None if there is no room or the outcome is unknown."""
        for one in change.ended:
            if one.lot in self.known and self.known[one.lot].index == one.index:
                del self.known[one.lot]
                self.faded[one.lot] = one.index
        while len(self.faded) > FADED_MAX:
            del self.faded[next(iter(self.faded))]
        key, mark, ask = key_of(change.ask), change.digest, change.ask
        known = self.known.get(key)
        if known is None:
            is_last = change.is_last if key not in self.faded else self.faded[key] == ask.after
            if not is_last or len(self.known) >= REGISTERS_MAX:
                return None
            marks: tuple[Mark, ...] = ()
        elif any(one.digest == mark for one in known.marks):
            return Outcome(known, is_made=True)
        elif ask.after != known.index:
            is_lost = ask.is_again and self._is_forgotten(known, ask.after)
            return None if is_lost else Outcome(known, is_made=False)
        else:
            marks = known.marks[1 - MARKS_MAX :]
            del self.known[key]
        self.faded.pop(key, None)
        made = Register(index, change.author, ask, (*marks, Mark(index, mark)))
        self.known[key] = made
        return Outcome(made, is_made=True)

    def copy(self) -> Registers:
        """Return an independent copy."""
        return Registers(dict(self.known), dict(self.faded))

    @staticmethod
    def _is_forgotten(known: Register, after: int) -> bool:
        """Whether a retried change is too old to tell if it was already applied."""
        return len(known.marks) == MARKS_MAX and after < known.marks[0].index


def key_of(ask: AskChange) -> bytes:
    """Return the key of the register that *ask* names."""
    return register_id(ask.lot, ask.node, ask.ns, ask.name.decode())


def command_of(change: Change) -> bytes:
    """Encode a change as a command for the group's log."""
    return encode(write(change))


def change_of(value: Value) -> Change:
    """
    Parse a decoded command.

    Raises:
        FormError: It is not a change, or its value is not valid for any field.
    """
    found: Change = read(value, Change)
    check_change(found.ask)
    fixed(found.author, PUBLIC_BYTES, "author")
    return found


def check_change(ask: AskChange) -> None:
    """Raise FormError if the requested value is not valid for any field."""
    fixed(ask.lot, WORKNODE_BYTES, "lot")
    fixed(ask.node, WORKNODE_BYTES, "node")
    unsigned(ask.ns, "namespace", most=NS_MAX)
    try:
        ask.name.decode()
        check_value(decode(ask.value, size_max=VALUE_BYTES_MAX))
    except (UnicodeDecodeError, CodecError) as error:
        raise FormError(f"a change of a field: {error}") from error
