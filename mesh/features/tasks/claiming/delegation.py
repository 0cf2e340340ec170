"""
Work stealing across regions: opting a swarm in, and granting access to idle helper nodes.

The rules are in `mesh.swarm.delegation`; this module runs them on a node.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, TypedDict

import trio

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from capability.permissions import CLAIM, DELEGATE
from mesh.core.effects import Log
from mesh.core.errors import Denied, MeshError, UsageError
from mesh.core.writes import SetRegister
from mesh.features.agents.principals import member_refs
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.replica.rights import may_read
from mesh.replica.transient import current_members
from mesh.swarm.delegation import (
    OPT_IN,
    STAGGER_MS,
    STAGGER_STEPS_MAX,
    Delegation,
    HelperGrant,
    HelperRevocation,
    Permissions,
    is_helper_grant,
)
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import WorknodeRef, ancestors_of, reference, short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.syntax.text import id_text
from mesh.worknode.system.node_profile import MemberRef

#: The interval between two steps of the controller.
STEP_S: Final = 1.0
#: How long an idle agent waits for a grant: an early heartbeat, a step, and the delegators' turns.
GRANT_WAIT_MS: Final = 4_000 + STAGGER_STEPS_MAX * STAGGER_MS
_POLL_S: Final = 0.1
#: By how much a helper's grant must outlast a task's `max_duration`.
_MARGIN_MS: Final = 60_000
#: Covers the notice with which `mesh.features.automation.expiry` releases a claim, and its period.
_LAST_MS: Final = 4_000


class OptIn(TypedDict):
    """A swarm, and whether idle nodes of other regions can get a temporary grant for its tasks."""

    swarm: WorknodeRef
    allowed: bool
    #: The members that cannot help, since they may not read the swarm.
    non_readers: list[MemberRef]


def permissions_of(node: Node) -> Permissions:
    """Return an object for querying the grants that the mesh's members have right now."""
    return Permissions(node.replica.store, node.replica.entry_store.ledger, node.now().wall_ms)


def _controller(node: Node) -> Delegation:
    controller = node.services.find(Delegation)
    if controller is None or controller.backlog is not node.tasks:
        controller = node.services.add(Delegation(node.tasks))
    return controller


async def set_opt_in(context: Context, name: str, *, allowed: bool) -> OptIn:
    """Set whether idle nodes of other regions can get a temporary grant for a swarm's tasks."""
    node = context.node
    replica = context.node.replica
    swarm = resolve(replica, name)
    short = short_id(replica, swarm)
    if kind_of(replica.store, swarm) in CLAIMABLE:
        raise UsageError(
            f"{short} is a task, not a swarm",
            hint="list the swarms: mesh list --kind swarm",
        )
    if context.token is not None and "all" not in context.token.may:
        raise Denied(
            "this API token may not change who can work in a swarm",
            hint="create one that may: mesh token create --may all",
        )
    if not permissions_of(node).on(node.node_key, swarm, DELEGATE):
        raise Denied(
            f"changing who can work in {short} needs the permission DELEGATE, which this node "
            "does not have there",
            hint="run this on a node that may invite members",
        )
    await context.submit([SetRegister(swarm, NS_PLAIN, OPT_IN, allowed or None)])
    return {
        "swarm": reference(node.replica, swarm),
        "allowed": allowed,
        "non_readers": member_refs(context, _non_readers(node, swarm) if allowed else ()),
    }


def _non_readers(node: Node, swarm: WorknodeId) -> list[NodeKey]:
    now_ms = node.now().wall_ms
    members = current_members(node.replica, node.peer_names())
    return [it for it in members if not may_read(node.replica, it, swarm, now_ms)]


def grant_lasts(node: Node) -> Callable[[WorknodeId], bool]:
    """
    Return a predicate for whether this node may keep working on a task until it is done.

    An idle node can get a temporary grant to help with another region's swarm. If it has no other
    grant for the task, the predicate is false when the swarm no longer accepts such help, or the
    grant may expire before the result is written. It is also false in the last seconds of any other
    grant, in which the node would at once release the claim.
    """
    permissions = permissions_of(node)
    soon_ms = permissions.wall_ms + _LAST_MS
    own = node.replica.writer.session_grants.candidates(b"", node.now())
    if not any(is_helper_grant(grant) or grant.exp_ms <= soon_ms for grant in own):
        return lambda _: True
    origins = node.replica.store.authorization_origins()

    def lasts(task: WorknodeId) -> bool:
        limit_s = read_fields(node.replica, task).register(NS_PLAIN, "max_duration")
        end_ms = (
            permissions.wall_ms + _MARGIN_MS + (1000 * limit_s if isinstance(limit_s, int) else 0)
        )
        return any(
            grant.exp_ms > end_ms and permissions.opt_in(grant.scopes[0])
            if is_helper_grant(grant)
            else grant.exp_ms > soon_ms
            for grant in own
            if grant.perms & CLAIM and origins.is_within(task, grant.scopes)
        )

    return lasts


async def wait_for_grant(context: Context, name: str | None) -> bool:
    """
    Wait for a peer to permit this idle node to help, for a while, with another region's tasks.

    The node's own permissions may not cover those tasks. Returns whether such a grant was expected.
    The wait ends `GRANT_WAIT_MS` after the calling agent became idle, so a grant that never comes
    delays only the first of its calls.
    """
    node = context.node
    if not node.beats.region:
        return False
    under = resolve(node.replica, name) if name else None

    def expected() -> set[WorknodeId]:
        store = node.replica.store
        swarms = _controller(node).expected(node.replica.entry_store.ledger, node.beats, node.now())
        return {
            swarm
            for swarm in swarms
            if under in {None, swarm, *ancestors_of(store, swarm)}
            or (under is not None and swarm in ancestors_of(store, under))
        }

    remaining_ms = GRANT_WAIT_MS - node.waiting.waited_ms(context.session, node.now().mono_ms)
    if remaining_ms <= 0 or not (swarms := expected()):
        return False
    with trio.move_on_after(remaining_ms / 1000):
        while expected() == swarms:  # noqa: ASYNC110 - grants and heartbeats raise no event
            await trio.sleep(_POLL_S)
    return True


async def serve(node: Node) -> None:
    """
    Issue and revoke temporary grants for idle peers to work on another region's tasks.

    This lets a peer whose own permissions do not cover those tasks help with them (work stealing).
    It runs until cancelled.
    """
    await poll(node, "helpers", partial(_step, node), STEP_S)


async def _step(node: Node) -> None:
    await node.settled()
    if node.replica.entry_store.is_behind or node.replica.writer.blocked or not node.beats.heard:
        return
    await refresh_backlog(node, TimeSlices(node, is_background=True))
    for action in _controller(node).decide(node.replica.entry_store.ledger, node.beats, node.now()):
        await _perform(node, action)


async def _perform(node: Node, action: HelperGrant | HelperRevocation) -> None:
    fields = (("helper", action.helper.hex()), ("swarm", id_text(action.swarm)))
    try:
        if isinstance(action, HelperGrant):
            await node.request(
                lambda number: action.request(number, node.replica.label(action.helper))
            )
            node.log(Log("info", "steal.granted", fields))
        else:
            await node.request(action.request)
            node.log(Log("info", "steal.revoked", fields))
    except MeshError as error:
        node.log(Log("warning", "steal.failed", (*fields, ("error", error.message))))
