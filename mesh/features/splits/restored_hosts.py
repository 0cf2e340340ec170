"""A restored or copied node notes where it was the only host; see `tickets.lost_tickets`."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from capability.ids import WorknodeId
from mesh.core.errors import Denied
from mesh.features.splits.host_lists import deciding
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.worknode.tickets.host_lists import LISTS, quorums
from mesh.worknode.tickets.lost_tickets import Loss, loss_write, lost_ms

_PERIOD_S: Final = 0.2
_QUIET_S: Final = 3_600.0
#: How long after its start a copied node waits for its peers before it writes. A guess.
_PEERS_MS: Final = 5_000


async def keep_noting(node: Node) -> None:
    """Note the loss as soon as this node may write. Until then, it passes no barrier."""

    async def step() -> float:
        await node.settled()
        if not (at_ms := node.replica.recovery.unnoted_loss_ms):
            return _QUIET_S
        if node.replica.writer.blocked or _awaits_peers(node):
            return _PERIOD_S
        store = node.replica.store
        swarms = [it for it in store.unfinished_with(LISTS[1]) if store.cell(it, LISTS) is not None]
        for item in dict.fromkeys((store.root, *swarms)):
            if _is_only_host(node, item) and lost_ms(node.replica.store, item) < at_ms:
                # A host without WRITE must not keep every barrier from passing.
                with suppress(Denied):
                    await node.submit([loss_write(Loss(item, at_ms))])
        node.replica.recovery.note_loss()
        return _QUIET_S

    await poll(node, "restored host", step, _PERIOD_S, starts_now=True)


def _awaits_peers(node: Node) -> bool:
    """Whether a peer may be about to report later entries of this log, which a write would fork."""
    recovery = node.replica.recovery
    is_early = node.now().mono_ms - node.began_ms < _PEERS_MS
    return is_early and not (recovery.has_no_peers or recovery.restored_ms)


def _is_only_host(node: Node, item: WorknodeId) -> bool:
    return quorums([it.hosts for it in deciding(node, item)], node.node_key, ()) is not None
