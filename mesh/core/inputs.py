"""What the engine is told. Inputs are plain values, so that a run can be recorded and replayed."""

from __future__ import annotations

from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen
from mesh.core.writes import Write

LOCAL = "local"
#: As LOCAL, but a progress value is gossiped and reaches the log later; see `mesh.swarm.progress`.
SOFT = "soft"
EVENTUAL = "eventual"

#: The source of addresses that anybody in the same network may have announced.
MDNS = "mdns"
#: The source of those that a person named for this node.
USER = "user"

Address = tuple[str, int]


@frozen
class Now:
    """The two clocks at one instant: monotonic for deadlines, wall for stamps. Both in ms."""

    mono_ms: int
    wall_ms: int


@frozen
class LinkOpened:
    """
    A channel to *peer* is up: authenticated as a key, not yet as a member.

    *listen* is where this node may be dialled now, None if that is as it was at the start.
    """

    link: int
    peer: NodeKey
    outbound: bool
    address: Address | None
    handshake_hash: bytes
    listen: tuple[Address, ...] | None = None


@frozen
class LinkClosed:
    """The link is gone, whoever closed it."""

    link: int
    reason: str


@frozen
class Received:
    """One whole message from the link's peer; nothing about it has been checked."""

    link: int
    data: bytes


@frozen
class Measured:
    """A heart-beat came back."""

    link: int
    rtt_ms: float


@frozen
class OutboxFull:
    """A message for the link was dropped, because its send buffer is full."""

    link: int


@frozen
class OutboxDrained:
    """The link's send buffer fell below half of its bound: repair may go on."""

    link: int


@frozen
class DialFailed:
    """
    Nobody answered at *address*, or the handshake failed there.

    Or who answered is another node than was called (*is_other*), or this one itself (*is_own*).
    """

    address: Address
    reason: str
    is_other: bool = False
    is_own: bool = False


@frozen
class Found:
    """Discovery, a ticket or the user names an address where a member may listen. A hint only."""

    address: Address
    source: str
    node: NodeKey | None = None


@frozen
class Forget:
    """A person takes a peer that is gone off this node's list; who calls again is back on it."""

    request: int
    node: NodeKey


@frozen
class Submit:
    """A local session's writes: all of them or none, in one group."""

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
    Take back *grants*: what is made under them counts no further than this node has seen.

    With *since_ms* not even that which was stamped from then on.
    """

    request: int
    grants: tuple[bytes, ...]
    since_ms: int | None = None
    reason: str = ""


@frozen
class Adopt:
    """Take in these *entries* of an author, by local number and ascending, that do not count."""

    request: int
    author: NodeKey
    entries: tuple[int, ...]


@frozen
class TakeIn:
    """Hold *entries* that another key than this node's has signed here, and pass them on."""

    request: int
    entries: tuple[bytes, ...]


@frozen
class SyncNow:
    """Compare with every connected peer now. The reply comes at once."""

    request: int


@frozen
class Seal:
    """Seal all pending rows now (shutdown, `mesh sync`)."""

    request: int


@frozen
class Leave:
    """This node stops in a moment, and others are to do what only it does now."""

    request: int


@frozen
class Idle:
    """So many agents at this node wait for work; the others are told with its next beat."""

    agents: int


@frozen
class Confirm:
    """Reply when the connected peers have seen this node's claims, or after a short timeout."""

    request: int


@frozen
class Decide:
    """
    Have *voters* decide that *session* may hold the exclusive task *node*, which has this *lot*.

    With *is_alone* no other session of this node holds it.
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
    Have *voters* decide that the field *name* of *node* holds the encoded *value* from now on.

    *after* is the decision that was seen there, 0 if there was none; the *lot* is that of the
    voters. The reply is `Stands`.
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
    Have *voters* leave it to *keys* to decide about the task *node*, which has this *lot*.

    The reply is their word for it, which all can check, or a `Conflict` while somebody holds it.
    """

    request: int
    voters: tuple[NodeKey, ...]
    lot: bytes
    node: WorknodeId
    keys: tuple[NodeKey, ...]


@frozen
class Stands:
    """The *decision* that stands in a field; *by* is who made it, empty if it is what was asked."""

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


#: What this node's own doors want beside writes.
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
