"""
Members whose absence is expected: ephemeral machines, and those forgotten mesh-wide.

Neither loses any right.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from capability.bodies import JOIN
from capability.ids import NodeKey
from capability.limits import LABEL_BYTES_MAX
from capability.ops import NS_CONFIG
from crdt.cells import SET, DotCell
from crdt.hlc import milliseconds
from mesh.core.writes import AddToSet, Write
from mesh.worknode.system.node_profile import has_left

if TYPE_CHECKING:
    from capability.ledger import Ledger
    from mesh.replica.replica import Replica
    from mesh.replica.state.entry_store import EntryStore

#: Ends the label of an ephemeral machine's ticket, which the inviter signs.
EPHEMERAL: Final = " (ephemeral)"
#: The root's set of node keys; its namespace requires ADMIN.
_FORGOTTEN: Final = (NS_CONFIG, "_forgotten")
#: By ledger: its members when they were last read, and the permanent ones among them.
_PERMANENT: Final[WeakKeyDictionary[Ledger, tuple[object, tuple[NodeKey, ...]]]] = (
    WeakKeyDictionary()
)


def ephemeral_label(role: str) -> str:
    """Return the label that marks a ticket as being for a short-lived machine."""
    return role.encode()[: LABEL_BYTES_MAX - len(EPHEMERAL)].decode(errors="ignore") + EPHEMERAL


def is_ephemeral(replica: Replica, member: NodeKey) -> bool:
    """Whether the member joined with an ephemeral ticket."""
    return _is_ephemeral(replica.entry_store, member)


def permanent_members(entry_store: EntryStore) -> tuple[NodeKey, ...]:
    """Return the members that are not ephemeral, sorted. Cost: O(1) until a grant changes."""
    members = entry_store.ledger.members()
    read_from, permanent = _PERMANENT.get(entry_store.ledger, (None, ()))
    if read_from is not members:
        permanent = tuple(key for key in members if not _is_ephemeral(entry_store, key))
        _PERMANENT[entry_store.ledger] = members, permanent
    return permanent


def lasting_members(entry_store: EntryStore) -> list[NodeKey]:
    """Return the members that are worth waiting for: they are not ephemeral, and have not left."""
    return [key for key in permanent_members(entry_store) if not has_left(entry_store.store, key)]


def _is_ephemeral(entry_store: EntryStore, member: NodeKey) -> bool:
    tickets = (authority.parent for _, authority in entry_store.ledger.grants_to(member))
    return any(
        ticket and ticket.akind == JOIN and ticket.grant and ticket.grant.label.endswith(EPHEMERAL)
        for ticket in tickets
    )


def forget_write(replica: Replica, member: NodeKey) -> Write:
    """Return the write that marks a member's machine as permanently gone. It keeps its grants."""
    return AddToSet(replica.store.root, *_FORGOTTEN, member)


def forgotten(replica: Replica) -> dict[bytes, int]:
    """
    Return when each forgotten member was last marked as gone, in wall ms, by key.

    The mark revokes nothing.
    """
    cell = replica.store.cell(replica.store.root, (*_FORGOTTEN, SET))
    forgotten_ms: dict[bytes, int] = {}
    for hlc, key in cell.dots.values() if isinstance(cell, DotCell) else ():
        if isinstance(key, bytes):
            forgotten_ms[key] = max(forgotten_ms.get(key, 0), milliseconds(hlc))
    return forgotten_ms


def current_members(replica: Replica, listed: Collection[NodeKey]) -> list[NodeKey]:
    """
    Return the keys of the members that have not left the mesh.

    Ephemeral and forgotten members are left out too, except this node and those in *listed*.
    """
    marks = forgotten(replica)
    entry_store = replica.entry_store
    members = {key for key in permanent_members(entry_store) if key not in marks}
    members.update(filter(entry_store.ledger.is_member, (replica.author, *listed)))
    return sorted(key for key in members if not has_left(replica.store, key))
