"""What voters say to each other, and nodes to voters."""

from __future__ import annotations

from typing import Final, TypeAlias, get_args

from capability.form import Value, array
from capability.ids import NodeKey, WorknodeId
from capability.succession import read_voters
from crdt.classes import frozen
from mesh.consensus.codec import read_one, write_one
from mesh.consensus.effects import RaftMessage
from mesh.consensus.log import NO_KEY

#: Of one `Ballot`; more go in several. Each is work for whoever hears it. A guess.
SAID_MAX: Final = 16


@frozen
class Ask:
    """*session* of the node that says it wants the task *node*, or, without `wants`, no more."""

    number: int
    lot: bytes
    node: WorknodeId
    session: bytes
    #: No other session of its node has the task, or may still get it.
    is_alone: bool
    wants: bool = True


@frozen
class AskChange:
    """
    The node that says it wants the field *name* of *node* to hold the encoded *value*.

    *after* is the decision that it has seen there, 0 if none; *is_again*: it has asked before, and
    heard nothing.
    """

    number: int
    lot: bytes
    node: WorknodeId
    ns: int
    name: bytes
    after: int
    value: bytes
    is_again: bool = False


@frozen
class AskSuccession:
    """The node that says it wants the voters *keys* to decide about the task *node* from now on."""

    number: int
    lot: bytes
    node: WorknodeId
    keys: tuple[NodeKey, ...]


@frozen
class Answer:
    """
    To the request of this number: the permit, or the node that holds the task.

    In place of the permit stands the succession, if others decide about the task now.
    With neither it is to be asked again, of *leader* if that is known. Of a field the permit is the
    decision that stands; *holder* is whose that is if the change was not made.
    """

    number: int
    permit: bytes = b""
    holder: NodeKey = NO_KEY
    leader: NodeKey = NO_KEY


@frozen
class Vouched:
    """The speaker's signature under what entry *index* comes to, as it has kept it in *term*."""

    index: int
    term: int
    signature: bytes


@frozen
class Rest:
    """The leader stops: nobody has asked for long. The next request wakes the group."""


@frozen
class Passed:
    """What *origin* has *said* to *to*: a voter passes it on, where these two have no link."""

    origin: NodeKey
    to: NodeKey
    said: bytes


Question: TypeAlias = Ask | AskChange | AskSuccession
Said: TypeAlias = Question | Answer | Vouched | Rest | RaftMessage | Passed
#: Their places are their numbers on the wire.
KINDS: Final[tuple[type, ...]] = (
    *(Ask, Answer, Vouched, Rest),
    *get_args(RaftMessage),
    *(AskChange, Passed, AskSuccession),
)


@frozen
class Ballot:
    """All that is said at once within, or to, the group of these voters."""

    voters: tuple[NodeKey, ...]
    said: tuple[Said, ...]


def write_ballot(ballot: Ballot) -> tuple[Value, ...]:
    """Its fields on the wire."""
    return ballot.voters, *(write_one(said, KINDS) for said in ballot.said)


def read_ballot(fields: tuple[Value, ...]) -> Ballot:
    """Read what `write_ballot` wrote. Raises FormError."""
    keys, *said = array(fields, "ballot", least=2, most=1 + SAID_MAX)
    return Ballot(read_voters(keys), tuple(read_one(each, KINDS) for each in said))
