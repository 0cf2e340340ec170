"""Messages between voters, and between requesting nodes and voters."""

from __future__ import annotations

from typing import Final, TypeAlias, get_args

from capability.form import Value, array
from capability.ids import NodeKey, WorknodeId
from capability.succession import read_voters
from crdt.classes import frozen
from mesh.consensus.codec import read_one, write_one
from mesh.consensus.effects import RaftMessage
from mesh.consensus.log import NO_KEY

#: Messages per `Ballot`, which bounds the receiver's work. More are split up. An estimate.
SAID_MAX: Final = 16


@frozen
class Ask:
    """A request to the voters for the exclusive task *node*; without `wants`, a withdrawal."""

    number: int
    lot: bytes
    node: WorknodeId
    session: bytes
    #: No other session of the sender holds the task or may still get it.
    is_alone: bool
    wants: bool = True


@frozen
class AskChange:
    """
    A request to set the field *name* of *node* to the encoded *value*.

    *after* is the last decision that the sender has seen for it, or 0. *is_again* marks a retry of
    an unanswered request.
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
    """A request to hand decisions about the task *node* over to the voters *keys*."""

    number: int
    lot: bytes
    node: WorknodeId
    keys: tuple[NodeKey, ...]


@frozen
class Answer:
    """
    The response to a numbered request: the certificate, or the node that holds the task.

    If other voters now decide the task, the succession replaces the certificate. With neither
    certificate nor holder, the request should be retried, at *leader* if known. For a field, the
    certificate is the current decision, and *holder* is its author if the change was not made.
    """

    number: int
    permit: bytes = b""
    holder: NodeKey = NO_KEY
    leader: NodeKey = NO_KEY


@frozen
class Vouched:
    """The sender's signature on the outcome of entry *index*, as persisted in *term*."""

    index: int
    term: int
    signature: bytes


@frozen
class Rest:
    """A message by which the leader suspends an idle Raft group. The next request resumes it."""


@frozen
class Passed:
    """A message from *origin* to *to*, forwarded by a voter because the two have no link."""

    origin: NodeKey
    to: NodeKey
    said: bytes


Question: TypeAlias = Ask | AskChange | AskSuccession
Said: TypeAlias = Question | Answer | Vouched | Rest | RaftMessage | Passed
#: A class's position is its number on the wire.
KINDS: Final[tuple[type, ...]] = (
    *(Ask, Answer, Vouched, Rest),
    *get_args(RaftMessage),
    *(AskChange, Passed, AskSuccession),
)


@frozen
class Ballot:
    """A batch of messages within, or addressed to, the group of these voters."""

    voters: tuple[NodeKey, ...]
    said: tuple[Said, ...]


def write_ballot(ballot: Ballot) -> tuple[Value, ...]:
    """Return the message's wire fields."""
    return ballot.voters, *(write_one(said, KINDS) for said in ballot.said)


def read_ballot(fields: tuple[Value, ...]) -> Ballot:
    """Decode the output of `write_ballot`. Raises FormError."""
    keys, *said = array(fields, "ballot", least=2, most=1 + SAID_MAX)
    return Ballot(read_voters(keys), tuple(read_one(each, KINDS) for each in said))
