"""
Waits for what a node has missed: the entries written while it was away, or a new member's log.

A node hands out no tasks while a peer is sending the former (`mesh.gossip.catch_up`), since they
may have ended. After a start, it also gives the first peer a moment to connect.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import trio

from crdt.classes import define
from mesh.core.backoff import Backoff
from mesh.core.errors import Unavailable
from mesh.node.node import Node

#: How long a peer may take to connect after a start. A guess.
CONTACT_S_MAX: Final = 3.0
#: How long one call waits: longer than for a silent peer, and less than its client waits for it.
CALL_WAIT_S_MAX: Final = 25.0
#: By then a peer has had every chance to connect, even if a program has blocked the node a while.
_START_MS: Final = 60_000
_POLL_S_MIN: Final = 0.005
_POLL_S_MAX: Final = 0.2

REASON: Final = "this node hands out no tasks until it has caught up with its peers"


class CatchingUp(Unavailable):
    """No task can be handed out yet, which says nothing about whether any are left."""


@define
class _FirstContact:
    is_over: bool = False
    #: When the first caller began to wait. Later callers share its time limit.
    began_s: float | None = None


def is_catching_up(node: Node) -> bool:
    """Whether claims must wait for news from a peer."""
    if node.prunings.holds_claims() or node.replica.entry_store.rereading is not None:
        return True
    return bool(node.catch_ups.awaited(node.now().mono_ms)) or _awaits_contact(node)


def why_claims_wait(node: Node) -> str:
    attempt = node.prunings.attempt() if node.prunings.holds_claims() else None
    if attempt is None:
        return REASON
    failure = "" if attempt.error is None else f", which has failed: {attempt.error.message}"
    return f"this node hands out no tasks until it has followed a pruning{failure}"


def missing_entries(node: Node) -> int:
    """Count the entries that claims are known to wait for, going by the peer that has the most."""
    awaited = node.catch_ups.awaited(node.now().mono_ms)
    return max(map(node.catch_ups.missing, awaited), default=0)


def _awaits_contact(node: Node) -> bool:
    contact = node.services.get(_FirstContact)
    if not contact.is_over:
        waited_s = 0.0 if contact.began_s is None else trio.current_time() - contact.began_s
        is_late = waited_s >= CONTACT_S_MAX or node.now().mono_ms > node.began_ms + _START_MS
        contact.is_over = is_late or bool(node.link_syncs()) or not node.expects_peer()
    return not contact.is_over


async def catch_up(node: Node, timeout_s: float) -> bool:
    """Wait up to *timeout_s* while the node `is_catching_up`, and return whether that has ended."""
    contact = node.services.get(_FirstContact)
    began_s = trio.current_time()
    if contact.began_s is None:
        contact.began_s = began_s
    return await _wait_while(is_catching_up, node, began_s + timeout_s)


async def receive_log(node: Node, deadline_s: float) -> bool:
    """Wait while a new member is downloading the log, and return whether that has arrived."""
    await _wait_while(_is_receiving_log, node, deadline_s)
    return not node.replica.entry_store.is_behind


def _is_receiving_log(node: Node) -> bool:
    return node.replica.entry_store.is_behind and bool(node.hellos())


async def _wait_while(condition: Callable[[Node], bool], node: Node, deadline_s: float) -> bool:
    backoff = Backoff()
    while condition(node):
        if trio.current_time() >= deadline_s:
            return False
        await trio.sleep(backoff.pause(trio.current_time(), _POLL_S_MIN, _POLL_S_MAX))
        await node.settled()
    return True


async def require_caught_up(node: Node, *, may_wait: bool = True) -> None:
    """Raise CatchingUp unless the node may hand out tasks, now or within `CALL_WAIT_S_MAX`."""
    if not await catch_up(node, CALL_WAIT_S_MAX if may_wait else 0):
        missing = missing_entries(node)
        why = why_claims_wait(node)
        attempt = node.prunings.attempt() if node.prunings.holds_claims() else None
        remedy = attempt.error.hint if attempt and attempt.error else None
        raise CatchingUp(
            f"{why} (entries to come: {missing:,})" if missing else why,
            hint=remedy or "wait for that, and try again: mesh sync --wait",
        )
