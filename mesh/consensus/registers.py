"""
What stands in the fields about which a group of voters decides.

A change names the decision that its author has seen there. Of several that name the same one the
first is let through; the others learn what stands now. All voters apply the same changes in the
same order, so all of them come to the same answer.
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

#: Fields of which a group remembers the values: those that were changed last, and what is not in
#: the mesh's log yet. With `HELD_MAX` tasks and `FADED_MAX` others they fit into one snapshot.
REGISTERS_MAX: Final = 512
#: Fields of which it remembers the last decision alone. Of others the log is asked.
FADED_MAX: Final = 7_168
#: The last changes of a field of which it is known whose they were. A change is sent again while
#: no answer has come; a guess of how many others come in between.
MARKS_MAX: Final = 8
_MARK: Final = b"worknode-mesh change of a register"
_MARK_BYTES: Final = 8


@frozen
class Mark:
    """Decision *index* was the change that has this *digest*."""

    index: int
    digest: bytes


@frozen
class Register:
    """What stands in a field since decision *index*: what *author* has asked for."""

    index: int
    author: NodeKey
    ask: AskChange
    marks: tuple[Mark, ...] = ()

    @property
    def key(self) -> bytes:
        """What the voters call it."""
        return key_of(self.ask)


@frozen
class Change:
    """
    What *author* has asked for.

    With `is_last` the decision that he has seen is the last in the mesh's log, as far as the one
    knows who proposes it. `ended` are fields whose decisions are there, and need not be remembered.
    """

    author: NodeKey
    ask: AskChange
    is_last: bool = False
    ended: tuple[Ended, ...] = ()

    @property
    def digest(self) -> bytes:
        """What tells it from all others, however often it is sent."""
        # A clock that was set back may give a number again, and hardly for the same.
        said = encode((self.author, write(evolve(self.ask, is_again=False))))
        return digest(_MARK, said, _MARK_BYTES)


@frozen
class Outcome:
    """What stands after a change, and whether that change was made; now, or when first sent."""

    stands: Register
    is_made: bool


@define
class Registers:
    """
    All of one group, the one that was changed last at the end.

    Of `faded` ones only the decision is remembered; its value is in the mesh's log.
    """

    known: dict[bytes, Register] = field(factory=dict)
    faded: dict[bytes, int] = field(factory=dict)

    def apply(self, index: int, change: Change) -> Outcome | None:
        """Decision *index*; None if there is no room, or nobody can tell."""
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
        """Another one, which may come to something else."""
        return Registers(dict(self.known), dict(self.faded))

    @staticmethod
    def _is_forgotten(known: Register, after: int) -> bool:
        """Whether a change that saw *after* may have been made so long ago that it has no mark."""
        return len(known.marks) == MARKS_MAX and after < known.marks[0].index


def key_of(ask: AskChange) -> bytes:
    """The register that is meant."""
    return register_id(ask.lot, ask.node, ask.ns, ask.name.decode())


def command_of(change: Change) -> bytes:
    """A change as it stands in the group's log."""
    return encode(write(change))


def change_of(value: Value) -> Change:
    """
    Read a command that is decoded already.

    Raises:
        FormError: It is none, or no field can hold that value.
    """
    found: Change = read(value, Change)
    check_change(found.ask)
    fixed(found.author, PUBLIC_BYTES, "author")
    return found


def check_change(ask: AskChange) -> None:
    """Refuse what no field can be asked to hold. Raises FormError."""
    fixed(ask.lot, WORKNODE_BYTES, "lot")
    fixed(ask.node, WORKNODE_BYTES, "node")
    unsigned(ask.ns, "namespace", most=NS_MAX)
    try:
        ask.name.decode()
        check_value(decode(ask.value, size_max=VALUE_BYTES_MAX))
    except (UnicodeDecodeError, CodecError) as error:
        raise FormError(f"a change of a field: {error}") from error
