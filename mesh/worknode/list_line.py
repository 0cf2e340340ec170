"""List lines: the few columns of an item that a short listing shows."""

from __future__ import annotations

from capability.ids import WorknodeId
from crdt.classes import frozen
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.names import title_of
from mesh.worknode.reading import Readable, read_fields
from mesh.worknode.text import Json, to_json
from mesh.worknode.view import kind_of, status_of


@frozen
class Line:
    """The columns that a short listing shows for one item."""

    kind: str
    title: str
    status: Json
    priority: Json


def line_of(replica: Readable, node: WorknodeId, kinds: KindRegistry) -> Line:
    """Return an item's kind, title, status and priority. Cost: a fifth of a view."""
    reader, name = read_fields(replica, node), kind_of(replica.store, node)
    kind = kinds.get(name)
    priority = kind.field("priority")
    return Line(
        kind=name,
        title=title_of(replica, node, reader),
        status=status_of(reader, kind),
        priority=None if priority is None else to_json(reader.register(*priority.cell[:2])),
    )
