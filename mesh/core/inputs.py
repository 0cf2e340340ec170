"""Engine inputs. They are plain values, so that a run can be recorded and replayed."""

from __future__ import annotations

from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen
from mesh.core.writes import Write

LOCAL = "local"
#: As LOCAL, but a progress value is gossiped and reaches the log later; see `mesh.swarm.progress`.
SOFT = "soft"
EVENTUAL = "eventual"

#: Source of addresses announced on the local network, which anyone there can do.
MDNS = "mdns"
#: Source of addresses that the user configured for this node.
USER = "user"

Address = tuple[str, int]


@frozen
class Now:
    """Both clocks at one instant, in ms: monotonic for deadlines, wall for timestamps."""

    mono_ms: int
    wall_ms: int


@frozen
class LinkOpened:
    """
    A channel to *peer* is open. Its key is authenticated, but not yet its membership.

    *listen* is where this node can now be dialled, or None if unchanged since start-up.
    """

    link: int
    peer: NodeKey
    outbound: bool
    address: Address | None
    handshake_hash: bytes
    listen: tuple[Address, ...] | None = None


@frozen
class LinkClosed:
    """A connection to a peer was closed by either side."""

    link: int
    reason: str


@frozen
class Received:
    """One complete, unvalidated message from the link's peer."""

    link: int
    data: bytes


@frozen
class Measured:
    """A peer answered a keepalive; carries the measured round-trip time."""

    link: int
    rtt_ms: float


@frozen
class OutboxFull:
    """A message for the link was dropped, because its send buffer is full."""

    link: int


@frozen
class OutboxDrained:
    """The link's send buffer fell below half of its limit, so anti-entropy can resume."""

    link: int


@frozen
class DialFailed:
    """
    Dialling *address* or the handshake failed.

    *is_other* means that an unexpected node answered, and *is_own* that this node itself did.
    """

    address: Address
    reason: str
    is_other: bool = False
    is_own: bool = False


@frozen
class Found:
    """An unverified address of a possible member, from discovery, a ticket or the user."""

    address: Address
    source: str
    node: NodeKey | None = None


@frozen
class Forget:
    """Remove a departed peer from this node's list. It is added again if it reconnects."""

    request: int
    node: NodeKey


@frozen
class Submit:
    """A request to apply a local agent's writes atomically, in one batch."""

    request: int
    writes: tuple[Write, ...]
    level: str = EVENTUAL
    session: str = ""


@frozen
class IssueGrant:
    """Grant *perms* over *scopes* (Worknode ids) to *audience*, under a grant of this node."""

    request: int
    audience: NodeKey
    akind: int
    scopes: tuple[WorknodeId, ...]
    perms: int
    max_depth: int
    exp_ms: int
    caveats: tuple[tuple[int, object], ...] = ()
    label: str = ""


@frozen
class Revoke:
    """
    Revoke *grants*. Only the entries under them that this node has seen remain valid.

    With *since_ms*, entries timestamped at or after that time become invalid too.
    """

    request: int
    grants: tuple[bytes, ...]
    since_ms: int | None = None
    reason: str = ""


@frozen
class Adopt:
    """A request to make an author's invalid log *entries* valid under this node's authority."""

    request: int
    author: NodeKey
    entries: tuple[int, ...]


@frozen
class TakeIn:
    """Store and broadcast *entries* that were signed locally with a key other than the node's."""

    request: int
    entries: tuple[bytes, ...]


@frozen
class SyncNow:
    """Start anti-entropy with every connected peer. The reply is immediate."""

    request: int


@frozen
class Seal:
    """A request to append all buffered local writes to the log now, and to save a snapshot."""

    request: int
    #: Only save the snapshot, and leave the buffered writes until they are due.
    is_snapshot_only: bool = False


@frozen
class Leave:
    """This node is about to stop; hand its exclusive duties over to other nodes."""

    request: int


@frozen
class Idle:
    """The number of local agents waiting for work, to be announced in the next heartbeat."""

    agents: int


@frozen
class Confirm:
    """A request that waits, briefly, until the connected peers have seen this node's claims."""

    request: int


@frozen
class Decide:
    """
    Ask *voters* to give *session* the exclusive task *node*, identified to them by *lot*.

    With *is_alone*, no other session of this node holds the task.
    """

    request: int
    voters: tuple[NodeKey, ...]
    lot: bytes
    node: WorknodeId
    session: bytes
    is_alone: bool


@frozen
class DecideValue:
    """
    Ask *voters* to set the field *name* of *node* to the encoded *value*.

    *after* is the last decision seen for the field, or 0; *lot* identifies the field to the voters.
    The reply is `Stands`.
    """

    request: int
    voters: tuple[NodeKey, ...]
    lot: bytes
    node: WorknodeId
    ns: int
    name: str
    after: int
    value: bytes


@frozen
class PassOn:
    """
    Ask *voters* to hand decisions about the task *node* (with this *lot*) over to *keys*.

    The reply is a certificate that any node can verify, or a `Conflict` while the task is held.
    """

    request: int
    voters: tuple[NodeKey, ...]
    lot: bytes
    node: WorknodeId
    keys: tuple[NodeKey, ...]


@frozen
class Stands:
    """The voters' current *decision* on a field. *by* is its author, or empty if ours won."""

    decision: bytes
    by: NodeKey


@frozen
class FetchFile:
    """Download *subject* into the blob store. *holders* are known to have it; others may, too."""

    request: int
    subject: bytes
    holders: tuple[NodeKey, ...]
    digest: bytes
    size: int


@frozen
class ReadRemote:
    """Read a range of *subject* from another node. The reply is (total size, bytes)."""

    request: int
    subject: bytes
    holders: tuple[NodeKey, ...]
    offset: int
    length: int


@frozen
class RangeRead:
    """The result of a `ReadRange` job. *size* is None if the subject is not here."""

    job: int
    size: int | None
    data: bytes


@frozen
class RangeStored:
    """
    The result of a `StoreRange` job.

    Attributes:
        stored: How many bytes of the file are on disk.
        is_complete: The file matches its hash and is durable.
        is_corrupt: The file was whole but did not match, and has been discarded.
        error: Why the disk failed; empty if it did not.
    """

    job: int
    stored: int
    is_complete: bool = False
    is_corrupt: bool = False
    error: str = ""


FileInput = FetchFile | ReadRemote | RangeRead | RangeStored


@frozen
class Tick:
    """A deadline has passed."""


#: Local requests other than writes.
Requested = (
    IssueGrant
    | Revoke
    | Adopt
    | TakeIn
    | SyncNow
    | Seal
    | Leave
    | Idle
    | Confirm
    | Decide
    | DecideValue
    | PassOn
    | FileInput
)

Input = (
    LinkOpened
    | LinkClosed
    | Received
    | Measured
    | OutboxFull
    | OutboxDrained
    | DialFailed
    | Found
    | Forget
    | Submit
    | Requested
    | Tick
)
