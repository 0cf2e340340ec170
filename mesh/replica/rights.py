"""Checks whether a member's grants cover an operation before it is written."""

from __future__ import annotations

from capability.ids import NodeKey
from capability.ops import Op
from mesh.replica.replica import Replica
from mesh.replica.state.authorize import COUNTS, judge


def would_count(replica: Replica, author: NodeKey, op: Op) -> bool:
    """Whether *op* would be valid if the default session of *author* wrote it."""
    births, ledger = replica.store.judging_births(), replica.held.ledger
    # The founder has no grant.
    root = ledger.authority(b"", author) if ledger.leads(author) else None
    held = [root, *(each for _, each in ledger.grants_to(author))]
    return any(
        judge(op, authority=one, author=author, session=b"", seq=1, births=births) == COUNTS
        for one in held
        if one is not None
    )
