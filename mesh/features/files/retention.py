"""
File retention. Expiry is derived on read, so each node drops bytes without writing anything.

An attached file stays as long as its task, unless a person has set a period. The mesh's own files,
such as logs, always have a period. It starts when the task has ended. A file does not expire while
it is pinned, or while its task or a task that depends on it is open.
"""

from __future__ import annotations

from typing import Final

from capability.ids import TRASH, NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.hlc import milliseconds
from mesh.engine.hello import is_member
from mesh.node import pruned_files
from mesh.node.node import Node
from mesh.replica.rights import may_read
from mesh.replica.transient import is_ephemeral
from mesh.worknode.lookup.names import ancestors_of, is_archived
from mesh.worknode.lookup.reading import register
from mesh.worknode.outputs.files import INTERNAL_ROLES, FileRecord
from mesh.worknode.system.node_profile import has_left

#: The register, on any item, that sets the retention period of its subtree in seconds.
KEEP: Final = "_files_keep"
DAY_S: Final = 86_400
#: The period of the mesh's own files, where none is set.
KEEP_S_DEFAULT: Final = 30 * DAY_S
#: The shortest period: it leaves time to reopen a task, and tolerates a wrong clock.
KEEP_S_MIN: Final = DAY_S
#: Files of failed tasks are kept this many times as long.
FAILED_FACTOR: Final = 3
_FAILED: Final = frozenset({"failed", "expired"})


def chosen_keep_s(node: Node, worknode_id: WorknodeId) -> int | None:
    """Return the period in seconds that is set on the item or its nearest ancestor, if any."""
    store = node.replica.store
    ancestor: WorknodeId | None = worknode_id
    seen = set()
    while ancestor is not None and ancestor not in seen:
        seen.add(ancestor)
        value = register(node.replica, ancestor, NS_PLAIN, KEEP)
        if type(value) is int:
            return max(value, KEEP_S_MIN)
        # An archived item keeps the setting of the place where it was created.
        parent = store.parent(ancestor)
        ancestor = store.origins[ancestor].parent if parent == TRASH else parent
    return None


def _keep_s(node: Node, record: FileRecord) -> int | None:
    """Return a file's period in seconds; None if it stays as long as its task."""
    default_s = KEEP_S_DEFAULT if record.role in INTERNAL_ROLES else None
    return chosen_keep_s(node, record.owner) or default_s


def expires_ms(node: Node, record: FileRecord) -> int | None:
    """
    Return when an attached file expires (Unix ms), or None if it has no expiry time.

    A file that is pinned or has no period has none. Others get one only once they are archived, or
    their task has ended or failed and no other task still needs it.
    """
    store = node.replica.store
    backlog = node.tasks
    keep_s = _keep_s(node, record)
    if record.is_pinned or keep_s is None:
        return None
    backlog.refresh()
    row = backlog.row(record.owner)
    has_failed = row is not None and row.is_task and row.status in _FAILED
    if not is_archived(store, record.id):
        if row is None or not row.is_task or (row.is_open and not has_failed):
            return None
        if any(_is_waiting(node, other) for other in backlog.links.needed_by(record.owner)):
            return None
    # The period starts with the last change to the task, or when something above it was archived.
    archived = [
        item for item in (record.id, *ancestors_of(store, record.id)) if store.parent(item) == TRASH
    ]
    changed = filter(None, map(store.worknodes.get, (record.owner, *archived)))
    ended_ms = max(
        [
            record.created_ms,
            *(milliseconds(changed_record.updated[0]) for changed_record in changed),
        ]
    )
    return ended_ms + 1000 * keep_s * (FAILED_FACTOR if has_failed else 1)


def is_live(node: Node, record: FileRecord) -> bool:
    """Whether an attached file is neither deleted nor expired, so its content must be kept."""
    if record.is_deleted:
        return False
    now_ms = node.now().wall_ms
    # The period starts no earlier than the file, so most files need no look at their task's state.
    age_s = (now_ms - record.created_ms) / 1000
    if age_s < KEEP_S_MIN:
        return True
    keep_s = _keep_s(node, record)
    if keep_s is None or age_s < keep_s:
        return True
    expires = expires_ms(node, record)
    return expires is None or expires > now_ms


def may_discard(node: Node) -> bool:
    """
    Whether this node's state is complete enough to conclude that a stored file is not needed.

    During a first download, a repair or a key change, a record or its pin may be yet to come. A
    revoked node has lost records that a new key can write again.
    """
    return pruned_files.may_discard(node.replica)


def is_present(node: Node, key: NodeKey) -> bool:
    """Whether the node with this key is still a member of the cluster, even if it is offline."""
    return is_member(node.replica, key, node.now()) and not has_left(node.replica.store, key)


def is_permanent(node: Node, key: NodeKey) -> bool:
    """Whether a copy under this key counts: it is a member's, and not ephemeral or replaced."""
    replica = node.replica
    return (
        is_present(node, key)
        and key not in replica.reissue.former_keys
        and not is_ephemeral(replica, key)
    )


def readers_among(node: Node, members: frozenset[NodeKey], item: WorknodeId) -> frozenset[NodeKey]:
    """Return those of *members* that may read *item*. Only they take and keep its files."""
    replica = node.replica
    if not replica.entry_store.ledger.links.has_restricted:
        return members
    now_ms = node.now().wall_ms
    return frozenset(key for key in members if may_read(replica, key, item, now_ms))


def is_kept_elsewhere(node: Node, record: FileRecord) -> bool:
    """Whether another permanent member has confirmed a copy."""
    holders = readers_among(node, record.holders, record.id)
    return any(key != node.node_key and is_permanent(node, key) for key in holders)


def _is_waiting(node: Node, task: WorknodeId) -> bool:
    row = node.tasks.row(task)
    return row is not None and row.is_open and not is_archived(node.replica.store, task)
