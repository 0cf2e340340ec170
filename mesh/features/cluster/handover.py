"""The hand-over: a node that is about to vanish waits until a permanent member has its work."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import Final, TypedDict

import trio

from capability.entry import LANE_DATA
from crdt.classes import define
from mesh.core.errors import MeshError
from mesh.core.inputs import Confirm
from mesh.core.workers import HANDOVER_S
from mesh.features.files.log_publisher import LogPublisher
from mesh.features.files.replication import sole_copies
from mesh.features.files.retention import is_permanent, readers_among
from mesh.node.node import Node
from mesh.observe.processes import is_running
from mesh.operations.args import HandoverArgs
from mesh.operations.context import Context
from mesh.replica.pruning.safeguards import PruningRefused
from mesh.replica.transient import is_ephemeral
from mesh.storage.worker_registry import registrations
from mesh.worknode.outputs.files import FileRecord

_POLL_S: Final = 0.1
#: Permanent members to which a link is opened, since a node of a large mesh may have none.
_DIALLED_MAX: Final = 2


class Handover(TypedDict):
    """
    What only this node has.

    Attributes:
        done: Nothing is left.
        writes: No permanent member is known to have its latest writes.
        files: The names of its files and logs of which no permanent member has confirmed a copy.
    """

    done: bool
    writes: bool
    files: list[str]


@define
class _Acknowledged:
    """The lengths of this node's lanes that a permanent member is known to have."""

    heads: tuple[int, int] = (0, 0)


async def hand_over(node: Node, timeout_s: float = HANDOVER_S, *, stays: bool = False) -> Handover:
    """
    Wait up to *timeout_s* until permanent members have this node's writes, files and logs.

    A timeout is no error: the result says what is left. A revoked node does not wait. One that
    *stays* a member keeps the files that no other member may read.
    """
    deadline_s = trio.current_time() + timeout_s
    compared_s = -math.inf
    while True:
        with suppress(MeshError):  # What is in the log can be handed over even with a full disk.
            await LogPublisher.of(node).step(may_wait=False)
            if len(node.replica.pending):
                await node.seal()
        with trio.move_on_at(deadline_s), suppress(MeshError):
            if _has_sole_writes(node):
                await _ask_peers(node)
            if _has_sole_writes(node) and trio.current_time() > compared_s + 1:
                compared_s = trio.current_time()
                await node.sync_now()
        sole = await sole_copies(node)
        files = [record.name for record in sole if not stays or _has_reader(node, record)]
        writes = _has_sole_writes(node)
        is_done = not (writes or files)
        is_revoked = node.replica.writer.session_grants.revocation_reason()
        if is_done or is_revoked or trio.current_time() >= deadline_s:
            return {"done": is_done, "writes": writes, "files": files}
        await trio.sleep(_POLL_S)


def _has_reader(node: Node, record: FileRecord) -> bool:
    """Whether another member may ever take a file, which those of other subtrees may not."""
    ledger = node.replica.entry_store.ledger
    if not ledger.links.has_restricted:
        return True
    return bool(readers_among(node, frozenset(ledger.members()) - {node.node_key}, record.id))


async def has_taker(node: Node, left: Handover) -> bool:
    """Whether a linked permanent member may take some of what is *left*."""
    peers = frozenset(it for it in node.hellos() if not is_ephemeral(node.replica, it))
    if left["writes"] or not peers:
        return bool(peers)
    return any(readers_among(node, peers, record.id) for record in await sole_copies(node))


async def _ask_peers(node: Node) -> None:
    alive = node.beats.alive(node.now())
    linked = node.hellos()
    keepers = [key for key in {*alive, *linked} - {node.node_key} if is_permanent(node, key)]
    keepers.sort(key=lambda key: key not in linked)
    await node.request(lambda number: Confirm(number, tuple(keepers[:_DIALLED_MAX])))


def _has_sole_writes(node: Node) -> bool:
    known = node.services.get(_Acknowledged)
    heads = node.replica.port.own_heads(node.node_key)
    is_stored = any(is_permanent(node, key) for key in node.peers_with_own_log())
    if is_stored and not _may_owe_stubs(node):
        known.heads = heads
    return known.heads != heads or len(node.replica.pending) > 0


def _may_owe_stubs(node: Node) -> bool:
    """Whether this node's writes may have no effect on its peers until it has pruned, too."""
    attempt = node.prunings.attempt()
    if attempt is None or isinstance(attempt.error, PruningRefused):
        return False
    lane = node.replica.entry_store.ledger.lane(node.node_key, LANE_DATA)
    floor = attempt.pruning.manifest.floor(node.node_key, LANE_DATA) if attempt.pruning else 0
    return lane is not None and len(lane) > floor


async def handover(context: Context, args: HandoverArgs) -> Handover:
    node = context.node
    if args["if_ephemeral"] and not is_ephemeral(node.replica, node.node_key):
        return {"done": True, "writes": False, "files": []}
    return await hand_over(node, args["timeout"] if context.is_running else 0)


async def outlast_workers(node: Node) -> None:
    """
    Wait up to `HANDOVER_S` for this machine's workers to exit, and hand over what is left.

    Slurm and systemd signal all processes of a job at once, and a worker needs its node to the end.
    """
    workers = [registration.process for registration in registrations(node.home.path)]
    with trio.move_on_after(HANDOVER_S):
        while any(map(is_running, workers)):  # noqa: ASYNC110 - they are not its children
            await trio.sleep(_POLL_S)
        await hand_over(node)
