"""The original parents of items, read from all entries on a disk, valid or not."""

from __future__ import annotations

from typing import TYPE_CHECKING

from capability.entry import KIND_DATA
from capability.ids import WorknodeId
from capability.ops import Create

if TYPE_CHECKING:
    from simulations.host import Host


def parents(host: Host) -> dict[WorknodeId, WorknodeId]:
    """Map each item to its original parent. Cost: O(operations on the disk)."""
    found: dict[WorknodeId, WorknodeId] = {}
    for stored in host.disk.store.entries():
        if stored.entry.header.kind == KIND_DATA:
            for op in host.world.decoder.operations(stored.entry):
                if op is not None and isinstance(op.payload, Create):
                    found[op.node] = op.payload.parent
    return found
