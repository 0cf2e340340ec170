"""
Effects: the actions that the engine asks its driver to perform.

Their order is the durability contract: an effect that follows a `Persist` runs only after those
records are on disk, and not at all if the commit fails.
"""

from __future__ import annotations

from capability.ids import NodeKey
from crdt.classes import statically_frozen
from mesh.core.errors import MeshError
from mesh.core.events import Event
from mesh.core.inputs import Address
from mesh.core.records import Record


@statically_frozen
class Persist:
    """An instruction to write these records to the database, in the current transaction."""

    records: tuple[Record, ...]


@statically_frozen
class Send:
    """
    Send a message on a link. It is lost if that has closed.

    A message marked `is_ahead` promises nothing about durability. It is sent without waiting for
    the database commit or for other messages, and even if the commit fails.
    """

    link: int
    data: bytes
    is_ahead: bool = False


@statically_frozen
class Connect:
    """An instruction to connect to a peer. `node` is the public key it must have, if known."""

    address: Address
    node: NodeKey | None


@statically_frozen
class Disconnect:
    """Close a link, after sending the peer the reason."""

    link: int
    reason: str


@statically_frozen
class Emit:
    """An instruction to deliver events to subscribers. The events are already stored."""

    events: tuple[Event, ...]


@statically_frozen
class Reply:
    """The response to one local request. Success means that its changes are safely on disk."""

    request: int
    value: object = None
    error: MeshError | None = None


@statically_frozen
class Log:
    """An instruction to write a diagnostic log line with a `logging` level and flat fields."""

    level: str
    event: str
    fields: tuple[tuple[str, object], ...] = ()


@statically_frozen
class ReadRange:
    """An instruction to read part of a local file for a peer. `RangeRead` reports the result."""

    job: int
    subject: bytes
    offset: int
    length: int
    #: The member that gets the data. Those that relay it cannot read it.
    reader: NodeKey


@statically_frozen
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
