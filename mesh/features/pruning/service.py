"""The background service: the daily pruning, and what a node does after any pruning."""

from __future__ import annotations

from functools import partial
from typing import Final

from attrs import evolve

from crdt.classes import define
from mesh.core.errors import MeshError
from mesh.features.pruning import keeper, keeper_file, members
from mesh.node.node import Node
from mesh.node.polling import poll

DAY_MS: Final = 86_400_000
#: The pause after a failure, since each try may read the whole log. A guess.
RETRY_MS: Final = 600_000
_PERIOD_S: Final = 1.0
_QUIET_S: Final = 10.0


@define
class LastFailure:
    """Why the keeper's last automatic pruning failed, and when it tries again."""

    error: MeshError | None = None
    retry_ms: int = 0


async def keep_pruned(node: Node) -> None:
    await poll(node, "pruning", partial(tend, node), _PERIOD_S, quiet_s=_QUIET_S)


async def tend(node: Node) -> None:
    """Make one pass."""
    await node.settled()
    await members.record_followed(node)
    if not node.replica.entry_store.ledger.is_keeper(node.node_key):
        return
    members.note_versions(node)
    failure = node.services.get(LastFailure)
    if node.now().mono_ms < failure.retry_ms:
        return
    try:
        await keeper.renew_order(node)
        await _prune_if_due(node)
    except MeshError as error:
        failure.error, failure.retry_ms = error, node.now().mono_ms + RETRY_MS
        raise
    failure.error = None


async def _prune_if_due(node: Node) -> None:
    noted, now_ms = keeper_file.load(node), node.now().wall_ms
    # A clock that was set back must not postpone it.
    if noted.daily_s is None or abs(now_ms - noted.ran_ms) < DAY_MS:
        return
    await keeper.prune(node, max(0, now_ms - noted.daily_s * 1000))
    keeper_file.save(node, evolve(keeper_file.load(node), ran_ms=now_ms))
