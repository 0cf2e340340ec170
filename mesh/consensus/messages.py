"""Messages between voters, and between requesting nodes and voters."""

from __future__ import annotations

from typing import Final, get_args

from capability.form import Value, array
from capability.ids import NodeKey, WorknodeId
from capability.succession import read_voters
from crdt.classes import frozen
from mesh.consensus.codec import read_tagged, write_tagged
from mesh.consensus.effects import RaftMessage
from mesh.consensus.log import NO_KEY

#: Messages per `VoterBatch`, which bounds the receiver's work. More are split up. An estimate.
BATCH_MAX: Final = 16


@frozen
class ClaimRequest:
    """
    A request to the voters that *session* may claim the exclusive task *node*.

    If `wants` is false, it withdraws the earlier request with this *number*.
    """

    number: int
    lot: bytes
    node: WorknodeId
    session: bytes
    #: No other session of the sender holds the task or may still get it.
    is_alone: bool
    wants: bool = True


@frozen
class ChangeRequest:
    """
    A request to set the field *name* of *node* to the encoded *value*.

    It succeeds only if decision *after*, or 0 for none, is the field's last. *is_retry* marks a
    repeat of an unanswered request.
    """

    number: int
    lot: bytes
    node: WorknodeId
    ns: int
    name: bytes
    after: int
    value: bytes
    is_retry: bool = False


@frozen
class HandoverRequest:
    """A request to hand the task *node* over to the voters *keys*."""

    number: int
    lot: bytes
    node: WorknodeId
    keys: tuple[NodeKey, ...]


@frozen
class Response:
    """
    The voters' response to a request to claim a task or write a field.

    For a task, *permit* is a majority-signed proof that the requester got it, or that it was handed
    over; on refusal, *holder* is the node that has it. For a field, *permit* is the signed current
    value, and *holder* is its writer if the request lost. If both are empty, retry, at *leader* if
    known.
    """

    number: int
    permit: bytes = b""
    holder: NodeKey = NO_KEY
    leader: NodeKey = NO_KEY


@frozen
class OutcomeSignature:
    """The sender's signature on the outcome of entry *index*, as persisted in *term*."""

    index: int
    term: int
    signature: bytes


@frozen
class Suspend:
    """A message by which the leader suspends an idle Raft group. The next request resumes it."""


@frozen
class Forwarded:
    """A message that a voter relays because *origin* and *to* have no link."""

    origin: NodeKey
    to: NodeKey
    payload: bytes


Request = ClaimRequest | ChangeRequest | HandoverRequest
VoterMessage = Request | Response | OutcomeSignature | Suspend | RaftMessage | Forwarded
#: A class's position is its number on the wire.
KINDS: Final[tuple[type, ...]] = (
    *(ClaimRequest, Response, OutcomeSignature, Suspend),
    *get_args(RaftMessage),
    *(ChangeRequest, Forwarded, HandoverRequest),
)


@frozen
class VoterBatch:
    """A batch of consensus messages for, or from, the group of *voters*."""

    voters: tuple[NodeKey, ...]
    messages: tuple[VoterMessage, ...]


def write_voter_batch(batch: VoterBatch) -> tuple[Value, ...]:
    """Return the message's wire fields."""
    return batch.voters, *(write_tagged(message, KINDS) for message in batch.messages)


def read_voter_batch(fields: tuple[Value, ...]) -> VoterBatch:
    """Rebuild a batch of consensus messages from the fields a peer sent. Raises FormError."""
    keys, *messages = array(fields, "ballot", least=2, most=1 + BATCH_MAX)
    return VoterBatch(read_voters(keys), tuple(read_tagged(item, KINDS) for item in messages))
