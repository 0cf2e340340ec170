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
    A request to the Raft group to set the field *name* of the item *node* to *value*.

    It is a compare-and-set: *after* is the index of the field's last decision that the sender has
    seen, or 0. *is_retry* marks a repeat of an unanswered request.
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
    """A request that the Raft group transfer the vote on the task *node* to the nodes *keys*."""

    number: int
    lot: bytes
    node: WorknodeId
    keys: tuple[NodeKey, ...]


@frozen
class Response:
    """
    The Raft group's response to a request: a quorum certificate, a refusal or a redirect.

    For a task, *permit* is the certificate, or the signed transfer if other nodes now vote on it;
    *holder* is the node that has already claimed it. For a field, *permit* is the current signed
    value, and *holder* is its author if the change was not made. If both are empty, retry the
    request, at *leader* if known.
    """

    number: int
    permit: bytes = b""
    holder: NodeKey = NO_KEY
    leader: NodeKey = NO_KEY


@frozen
class OutcomeSignature:
    """A voting node's signature on the outcome of Raft entry *index*, as stored in *term*."""

    index: int
    term: int
    signature: bytes


@frozen
class Suspend:
    """A message by which the leader suspends an idle Raft group. The next request resumes it."""


@frozen
class Forwarded:
    """A consensus message relayed by a voting node because *origin* and *to* are not connected."""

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
