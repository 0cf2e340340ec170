"""The background work that a mesh needs once it has a restricted member."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

import trio

from mesh.core.errors import Denied
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.replica.rights import reads_all
lazy from mesh.features.cluster.profile_copies import update_copies
lazy from mesh.features.runs.referred_tasks import decide_referrals
lazy from mesh.features.runs.renewals import RENEWAL_S, renew
lazy from mesh.features.runs.running_tasks import RunningTasks
lazy from mesh.features.tasks.claiming.referrals import LACKS_READER, Decisions

_WAIT_S: Final = 1.0
#: Far below the time in which the other side of a split is assumed to learn of a share.
_COPY_S: Final = 0.2
#: A member may go away without any write.
_COPY_QUIET_S: Final = 5.0
_LINKS_S: Final = 5.0


async def serve_restricted_members(node: Node) -> None:
    """Copy profiles, decide referrals, and renew this node's own, until cancelled."""
    while not _is_needed(node):  # noqa: ASYNC110 - cheaper than a look at each commit
        await trio.sleep(_WAIT_S)
    copying = partial(poll, starts_now=True, quiet_s=_COPY_QUIET_S)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(decide_referrals, node)
        nursery.start_soon(copying, node, "profile copies", partial(update_copies, node), _COPY_S)
        nursery.start_soon(poll, node, "renewals", partial(_renew, node), RENEWAL_S)
        nursery.start_soon(poll, node, "full readers", partial(_publish_lack, node), _LINKS_S)


def _is_needed(node: Node) -> bool:
    # A later restricted member would read the history of a profile that was not divided.
    replica = node.replica
    return replica.entry_store.ledger.links.has_restricted or bool(replica.store.undivided)


async def _renew(node: Node) -> None:
    for task in await renew(node):
        node.services.get(RunningTasks).wake(task)


async def _publish_lack(node: Node) -> None:
    """Say whether this node hears full readers only through other restricted members."""
    await node.settled()
    now = node.now()
    is_reader = partial(reads_all, node.replica, wall_ms=now.wall_ms)
    is_linked = is_reader(node.node_key) or node.services.get(Decisions).readers(node)
    lacks = not is_linked and any(map(is_reader, node.heard_through_others()))
    if lacks != bool(profile_field(node.replica, node.node_key, LACKS_READER)):
        writes = profile_writes(node.replica, LACKS_READER, lacks or None, node_name=node.name)
        with suppress(Denied):  # A member that may only read has no profile, and no worker.
            await node.submit(writes)
