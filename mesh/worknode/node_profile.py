"""
What a node says of itself: a Worknode of its own below the folder of agents.

Its id follows from the node's key, so that nobody else can make one for it or write there; it is
made when the node first has something to say.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from capability.ids import CLASS_OWN, CLASS_SHARED, NodeKey, WorknodeId, own_key, worknode_id
from capability.ops import NS_SELF
from crdt.cells import REGISTER, RegisterCell
from mesh.worknode.store import Store

#: The folder of agents.
FOLDER: Final = "agents"
#: The node itself, as whoever works without a session: a nonce of zeros.
NO_SESSION: Final = bytes(16)
#: The name that a node has been given since it joined.
NAME: Final = "_name"
#: When a node has left the mesh for good.
LEFT: Final = "_left"
#: Ids that are remembered, since lists name their authors over and over. A guess.
_CARDS_MAX: Final = 1_024


def folder_of(root: WorknodeId) -> WorknodeId:
    """The folder of agents, whether it exists or not."""
    return worknode_id(root, CLASS_SHARED, FOLDER.encode())


@lru_cache(maxsize=_CARDS_MAX)
def card_of(root: WorknodeId, author: NodeKey) -> WorknodeId:
    """A node's own Worknode, whether it exists or not."""
    return worknode_id(folder_of(root), CLASS_OWN, own_key(author, NO_SESSION))


def name_on_card(store: Store, author: NodeKey) -> str:
    """The name that a node has given itself since it joined, empty if it has not."""
    cell = store.cell(card_of(store.root, author), (NS_SELF, NAME, REGISTER))
    return cell.value if isinstance(cell, RegisterCell) and isinstance(cell.value, str) else ""


def has_left(store: Store, author: NodeKey) -> bool:
    """Whether a node has said that it leaves for good."""
    cell = store.cell(card_of(store.root, author), (NS_SELF, LEFT, REGISTER))
    return isinstance(cell, RegisterCell) and cell.value is not None
