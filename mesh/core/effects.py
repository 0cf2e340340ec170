"""
Effects: the actions that the engine asks its driver to perform.

Their order is the durability contract: an effect that follows a `Persist` runs only after those
records are on disk, and not at all if the commit fails.
"""

from __future__ import annotations

from capability.ids import NodeKey
from crdt.classes import frozen
from mesh.core.errors import MeshError
from mesh.core.events import Event
from mesh.core.inputs import Address
from mesh.core.records import Record


@frozen
class Persist:
    """Write these records in the batch's transaction."""

    records: tuple[Record, ...]


@frozen
class Send:
    """
    Queue one encoded message on a link. It is lost if the link has closed.

    A message marked `is_ahead` promises nothing about durability. It is sent without waiting for
    the batch's commit or for other messages, and even if the commit fails.
    """

    link: int
    data: bytes
    is_ahead: bool = False


@frozen
class Connect:
    """Dial an address. `node` is the key that must answer, if known."""

    address: Address
    node: NodeKey | None


@frozen
class Disconnect:
    """Close the connection to a peer, and send it the reason over the encrypted channel."""

    link: int
    reason: str


@frozen
class Emit:
    """Notify subscribers. The events are already persisted and carry their cursors."""

    events: tuple[Event, ...]


@frozen
class Reply:
    """The response to one request. A successful response implies durability."""

    request: int
    value: object = None
    error: MeshError | None = None


@frozen
class Log:
    """A log record for the operator. `level` is a `logging` level; `fields` are flat."""

    level: str
    event: str
    fields: tuple[tuple[str, object], ...] = ()


@frozen
class ReadRange:
    """Read from a file for a peer, and answer with `RangeRead`."""

    job: int
    subject: bytes
    offset: int
    length: int


@frozen
class StoreRange:
    """
    Append to a download if it ends at *offset*, and answer with `RangeStored`.

    Once it has *size* bytes, it is checked against *digest* and either stored or discarded.
    """

    job: int
    digest: bytes
    size: int
    offset: int
    data: bytes


FileJob = ReadRange | StoreRange
Effect = Persist | Send | Connect | Disconnect | Emit | Reply | Log | FileJob
