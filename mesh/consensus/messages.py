"""Messages between voters, and between requesting nodes and voters."""

from __future__ import annotations

from typing import Final, TypeAlias, get_args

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
    A request to the Raft group to let the agent *session* claim the task *node*.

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
    A request to the Raft group to set the field *name* of the tree item *node* to *value*.

    It is a compare-and-set, which succeeds only if the field was last written at Raft log position
    *after* (0 for never). *value* is encoded. *is_retry* marks a repeat of an unanswered request.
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
    """A request that a Raft group let the nodes *keys* decide which agent gets the task *node*."""

    number: int
    lot: bytes
    node: WorknodeId
    keys: tuple[NodeKey, ...]


@frozen
class Response:
    """
    A Raft group's response to a request to claim a task or write a field.

    For a task, *permit* is a majority-signed proof that the requester got it, or that other nodes
    now decide who gets it; on refusal, *holder* is the node that has it. For a field, *permit* is
    the signed current value, and *holder* is its writer if the request lost. If both are empty,
    retry, at *leader* if known.
    """

    number: int
    permit: bytes = b""
    holder: NodeKey = NO_KEY
    leader: NodeKey = NO_KEY


@frozen
class OutcomeSignature:
    """
    A Raft member's signature on the result of the command at log position *index* in *term*.

    A majority of these proves the result, such as who got a task, to nodes outside the group.
    """

    index: int
    term: int
    signature: bytes


@frozen
class Suspend:
    """A message by which the leader suspends an idle Raft group. The next request resumes it."""


@frozen
class Forwarded:
    """A message that a Raft group's member relays because *origin* and *to* are not connected."""

    origin: NodeKey
    to: NodeKey
    payload: bytes


Request: TypeAlias = ClaimRequest | ChangeRequest | HandoverRequest
VoterMessage: TypeAlias = Request | Response | OutcomeSignature | Suspend | RaftMessage | Forwarded
#: A class's position is its number on the wire.
KINDS: Final[tuple[type, ...]] = (
    *(ClaimRequest, Response, OutcomeSignature, Suspend),
    *get_args(RaftMessage),
    *(ChangeRequest, Forwarded, HandoverRequest),
)


@frozen
class VoterBatch:
    """A batch of consensus messages for, or from, the Raft group made up of the nodes *voters*."""

    voters: tuple[NodeKey, ...]
    messages: tuple[VoterMessage, ...]


def write_voter_batch(batch: VoterBatch) -> tuple[Value, ...]:
    """Convert a batch of consensus messages to the tuple of fields that is sent to a peer."""
    return batch.voters, *(write_tagged(message, KINDS) for message in batch.messages)


def read_voter_batch(fields: tuple[Value, ...]) -> VoterBatch:
    """Rebuild a batch of consensus messages from the fields a peer sent. Raises FormError."""
    keys, *messages = array(fields, "ballot", least=2, most=1 + BATCH_MAX)
    return VoterBatch(read_voters(keys), tuple(read_tagged(item, KINDS) for item in messages))
