"""Checks what a member's grants let it read, and whether they cover an operation."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from capability.authority import Authority
from capability.ids import NodeKey, WorknodeId
from capability.ops import OP_CLAIM, Claim, Op
from capability.verdict import Verdict
from mesh.core.ports import MayRead
from mesh.replica.replica import Replica
from mesh.replica.state.authorize import VALID, authorize_op


def may_read(replica: Replica, member: NodeKey, item: WorknodeId, wall_ms: int) -> bool:
    """
    Whether *member* may read *item* with its subtree. The item's ancestors do not count.

    A member is chosen, counted or awaited for an item only if this holds. In a mesh that restricts
    nobody, it holds for any key.
    """
    entry_store = replica.entry_store
    if not entry_store.ledger.links.has_restricted:
        return True
    store = entry_store.store
    subtrees = entry_store.readers.of(member, wall_ms)
    return store.root in subtrees or store.authorization_origins().is_within(item, (*subtrees,))


def reads_all(replica: Replica, member: NodeKey, wall_ms: int) -> bool:
    """Whether *member* is a full reader. A duty that concerns the whole mesh needs that."""
    return may_read(replica, member, replica.store.root, wall_ms)


def reading(replica: Replica, wall_ms: int) -> MayRead | None:
    """Return `may_read` for many tests at one time; None if it always holds."""
    if not replica.entry_store.ledger.links.has_restricted:
        return None
    return partial(may_read, replica, wall_ms=wall_ms)


def would_be_valid(replica: Replica, author: NodeKey, op: Op) -> bool:
    """Whether *op* would be valid if the default session of *author* wrote it."""
    grants = replica.entry_store.ledger.grants_to(author)
    return _is_covered(replica, author, op, [granted for _, granted in grants])


def _is_covered(replica: Replica, author: NodeKey, op: Op, grants: Sequence[Authority]) -> bool:
    origins = replica.store.authorization_origins()
    ledger = replica.entry_store.ledger
    # The founder has no grant.
    root = ledger.authority(b"", author) if ledger.is_current_root(author) else None
    return any(
        authorize_op(op, authority=authority, author=author, session=b"", seq=1, origins=origins)
        == VALID
        for authority in (root, *grants)
        if authority is not None
    )


def _claim(task: WorknodeId) -> Op:
    return Op(OP_CLAIM, 0, task, (), Claim(1, 0))


def may_claim(replica: Replica, author: NodeKey, task: WorknodeId) -> bool:
    return would_be_valid(replica, author, _claim(task))


def is_revoked_from(replica: Replica, author: NodeKey, task: WorknodeId) -> bool:
    """Whether *author* is or was a member, and has no unrevoked grant to claim *task*."""
    ledger = replica.entry_store.ledger
    # A member whose grant has not arrived yet has lost nothing.
    if not (ledger.grants_held(author) or ledger.is_retired_root(author)):
        return False
    unrevoked = [granted for leaf, granted in ledger.grants_to(author) if not ledger.cuts_of(leaf)]
    return not _is_covered(replica, author, _claim(task), unrevoked)


def parked_claimant(replica: Replica, task: WorknodeId, wall_ms: int) -> NodeKey | None:
    """Return a node that may claim *task*, and whose claim, step or result is parked and due."""
    table = replica.table
    for n in replica.entry_store.parked_runs.of(task, wall_ms):
        if table.verdicts[n] == Verdict.COUNTS and may_claim(replica, table.authors[n], task):
            return table.authors[n]
    return None
