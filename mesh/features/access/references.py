"""Short references to members and items, for use in results."""

from __future__ import annotations

from typing import TypedDict

from capability.ids import WorknodeId
from mesh.replica.replica import Replica
from mesh.worknode.names import short_id, title_of
from mesh.worknode.text import id_text


class MemberRef(TypedDict):
    """A reference to a node of the mesh in a command's result: its public key and name."""

    node_id: str
    name: str


class WorknodeRef(TypedDict):
    """A reference to an item in a command's result: id, short id and title."""

    id: str
    short: str
    title: str


def worknode_ref(replica: Replica, worknode_id: WorknodeId) -> WorknodeRef:
    """Return the id, short id and title of an existing item, for a command's result."""
    return {
        "id": id_text(worknode_id),
        "short": short_id(replica, worknode_id),
        "title": title_of(replica, worknode_id),
    }
