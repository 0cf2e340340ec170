"""Checks whether a member's grants cover an operation before it is written."""

from __future__ import annotations

from capability.ids import NodeKey
from capability.ops import Op
from mesh.replica.replica import Replica
from mesh.replica.state.authorize import VALID, authorize_op


def would_be_valid(replica: Replica, author: NodeKey, op: Op) -> bool:
    """Whether *op* would be valid if the default session of *author* wrote it."""
    origins = replica.store.authorization_origins()
    ledger = replica.entry_store.ledger
    # The founder has no grant.
    root = ledger.authority(b"", author) if ledger.is_current_root(author) else None
    authorities = [root, *(granted for _, granted in ledger.grants_to(author))]
    return any(
        authorize_op(op, authority=authority, author=author, session=b"", seq=1, origins=origins)
        == VALID
        for authority in authorities
        if authority is not None
    )
