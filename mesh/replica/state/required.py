"""
Origins stated by entries, which are learned and forgotten with the required set.

An operation can be valid only if its item's origin path is known. An origin is a fact regardless of
who states it, but the origins that a replica *knows* must depend only on the required set.
Otherwise an entry on a branch that only some replicas have would make an operation valid there
while it waits on the others.
"""

from __future__ import annotations

from collections.abc import Iterator

from capability.data_body import Data, parse_op
from capability.ids import WorknodeId
from capability.ops import OP_CREATE, Create

__all__ = ["origins_in"]


def origins_in(data: Data | None) -> Iterator[tuple[WorknodeId, Create]]:
    """Yield (item id, payload) for each create operation in an entry, valid or not."""
    if data is None or (data.registers is not None and data.registers.are_all):
        return
    for index, fields in enumerate(data.ops):
        # Skip other operations without parsing them, which is the expensive part.
        if isinstance(fields, tuple) and fields and fields[0] == OP_CREATE:
            op = parse_op(data, index)
            if op is not None and isinstance(op.payload, Create):
                yield op.node, op.payload
