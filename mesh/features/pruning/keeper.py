"""The keeper's prunings, for the command and the background service alike."""

from __future__ import annotations

from collections.abc import Callable

from attrs import evolve

from capability.ids import NodeKey, WorknodeId
from mesh.features.pruning import erasures, held_back
from mesh.features.pruning.plan import Plan, composed_with_notes, plan
from mesh.features.pruning.readiness import require_no_offer, require_ready
from mesh.node.node import Node
from mesh.replica.pruning.policy import empty_choice
from mesh.worknode.syntax.redaction import secrets_of


async def prune(
    node: Node, before_ms: int | None, subtree: WorknodeId | None = None
) -> tuple[Plan, bool]:
    """Prune unless that would achieve nothing. Return the plan, and whether it was carried out."""
    await require_ready(node)
    async with node.pruner.lock:
        planned = await node.pruner.work(plan(node, before_ms, subtree))
        if subtree is None and before_ms is not None:
            held_back.remember(node, planned.selection.held_back)
        if planned.is_empty and not needs_new_order(node):
            return planned, False
        require_no_offer(node)
        await node.pruner.issue(planned.composed)
        await node.settled()
        erasures.forget_ended(node)
    return planned, True


def needs_new_order(node: Node) -> bool:
    """Whether some member cannot follow this node's order."""
    return has_inherited_order(node) or bool(twins(node))


def twins(node: Node) -> list[NodeKey]:
    """Return the peers with another order of the same keeper and generation as this node's."""
    prunings = node.prunings
    if (own := prunings.own) is None:
        return []
    return [
        prunings.peers[link]
        for link, order in prunings.offers.items()
        if order != own and (order.keeper, order.generation) == (own.keeper, own.generation)
    ]


def has_inherited_order(node: Node) -> bool:
    """Whether this node is the keeper, but the mesh has a former keeper's order."""
    own = node.prunings.own
    ledger = node.replica.entry_store.ledger
    if not ledger.is_keeper(node.node_key):
        return False
    if own is None:
        # It refused a thief's order. Those that followed get their data back with the new one.
        return any(ledger.is_retired_root(it.keeper) for it in node.prunings.offers.values())
    return not ledger.is_keeper(own.keeper)


async def renew_order(node: Node) -> None:
    """After a recovery, sign a pruning that removes nothing, so that newcomers can follow one."""
    await prune_nothing(node, lambda: has_inherited_order(node))


async def prune_nothing(node: Node, is_needed: Callable[[], bool]) -> None:
    """Sign a pruning that removes no item, if that *is_needed* once no other is under way."""
    if not is_needed():
        return
    async with node.pruner.lock:
        await node.durable()
        if is_needed():
            require_no_offer(node)
            choice = empty_choice(node.replica)
            if node.replica.entry_store.keychain.is_on:
                # A redaction may be unable to find its text in a body that is encrypted later.
                choice = evolve(choice, secrets=tuple(secrets_of(node.replica)))
            composing = composed_with_notes(node, choice, only_encrypts=True)
            await node.pruner.issue(await node.pruner.work(composing))
