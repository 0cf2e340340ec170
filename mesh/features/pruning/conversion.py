"""
The conversion of a plain mesh, which its first restricted grant needs.

The keeper begins an epoch, from which on members write encrypted. It then signs a pruning that
removes nothing, and encrypts what stays. Each step is whole by itself, and a later call goes on.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

import trio

from capability.entry import LANE_DATA
from capability.ids import NodeKey
from mesh.core.inputs import BeginEpoch
from mesh.core.version import OLDEST_ENCRYPTED
from mesh.features.pruning.keeper import prune_nothing
from mesh.features.pruning.readiness import CONFIRM_S_MAX, require_no_offer
from mesh.node.first_sync import catch_up
from mesh.node.node import Node
from mesh.node.peer_versions import require_peers
from mesh.replica.pruning.choice import Floors
from mesh.replica.pruning.rewrite import require_keeper
from mesh.replica.replica import Replica
from mesh.replica.state import pruned_notes

#: How long the keeper waits for the last plain entries of its peers. Later ones cost a pruning.
_SETTLE_S_MAX: Final = 3.0
_POLL_S: Final = 0.05


def is_converted(replica: Replica) -> bool:
    return pruned_notes.is_converted(replica.store)


async def convert(node: Node) -> None:
    """As the keeper, encrypt the mesh, unless that is done."""
    if is_converted(node.replica):
        return
    require_keeper(node.replica)
    require_peers(node, OLDEST_ENCRYPTED, "a member that reads only a subtree", "--reads-all")
    await catch_up(node, CONFIRM_S_MAX)
    require_no_offer(node)
    await node.seal()
    await node.request(BeginEpoch)
    await encrypt_rest(node)


async def encrypt_rest(node: Node) -> None:
    """As the keeper of an encrypted mesh, encrypt the plain entries that it has."""
    if not _has_plain_rest(node.replica):
        return
    with trio.move_on_after(_SETTLE_S_MAX):
        while _awaits_full_reader(node):
            await node.sync_now()
            await trio.sleep(_POLL_S)
    await prune_nothing(node, lambda: _has_plain_rest(node.replica))


def _awaits_full_reader(node: Node) -> bool:
    readers = node.replica.entry_store.readers
    behind = (it.peer for it in node.link_syncs() if not it.in_sync)
    return any(readers.reads_all(peer, node.now().wall_ms) for peer in behind)


def _has_plain_rest(replica: Replica) -> bool:
    if not replica.entry_store.keychain.is_on:
        return False
    if not is_converted(replica):
        return True
    if not (authors := _late_counts(replica)):
        return False
    # No pruning reaches beyond a fork or a parked entry.
    floors = Floors.of(replica.entry_store)
    ledger = replica.entry_store.ledger
    return any(floors.seq((it, LANE_DATA)) > ledger.floor((it, LANE_DATA)) for it in authors)


def unencrypted(replica: Replica) -> int:
    """Count the plain entries that restricted members cannot get until the keeper prunes."""
    return sum(_late_counts(replica).values()) if replica.entry_store.keychain.is_on else 0


def _late_counts(replica: Replica) -> dict[NodeKey, int]:
    """A node that has begun to encrypt goes on, so plain entries directly follow a floor."""
    entry_store = replica.entry_store
    counts = {}
    for author, number in () if entry_store.is_behind else entry_store.ledger.lanes():
        if number != LANE_DATA or (lane := entry_store.ledger.lane(author, number)) is None:
            continue

        def is_encrypted(seq: int) -> bool:
            entry_id = lane.at(seq)
            return not entry_store.is_exposed(entry_store.read(replica.table.number[entry_id]))

        seqs = range(lane.floor + 1, len(lane) + 1)
        if seqs and not is_encrypted(seqs[0]):
            counts[author] = bisect_left(seqs, True, key=is_encrypted)
    return counts
