"""
Clean-up after revoked and expired permissions.

An agent whose token or grant has ended can neither finish nor release its tasks, and its node keeps
sending heartbeats for it. So this service releases those claims. It also pauses the triggers of an
ended token, since other nodes know nothing of this node's tokens, and records its revocation.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from capability.ids import WorknodeId, session_id
from capability.limits import NEVER_MS
from capability.ops import MODE_CONSENSUS, NS_PLAIN
from capability.permissions import CLAIM
from crdt.cells import dot_entry
from crdt.classes import define, field
from mesh.core.effects import Log
from mesh.core.errors import Conflict, Denied
from mesh.core.writes import ReleaseTask, SetRegister, Write
from mesh.engine.majority import STOPPED_MS
from mesh.features.access.rights import grant_end_ms, has_lost_permission
from mesh.features.agents.registry import agent_writes
from mesh.features.automation.ownership import was_set_with
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.operations.context import Context
from mesh.operations.revoked_tokens import revocation_writes, revoked_among
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.operations.token_scope import tokens_of
from mesh.operations.tokens import Token
from mesh.triggers.trigger import read_trigger
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.store import STATUS
from mesh.worknode.syntax.text import id_text, instant_value
lazy from mesh.features.automation.triggers import all_triggers
lazy from mesh.features.splits.majority import standing_for
lazy from mesh.worknode.lifecycle.writer import HistoryWriter

_INTERVAL_S: Final = 1.0
#: A node releases its own claims this long before its grant expires, while it still may.
_NOTICE_MS: Final = 3_000


async def watch_expiry(node: Node) -> None:
    """
    Every second, release claims and pause triggers whose permissions have expired or been revoked.

    This runs until it is cancelled.
    """

    async def step() -> None:
        await refresh_backlog(node, TimeSlices(node, is_background=True))
        await clean_up(node)

    await poll(node, "expiry", step, _INTERVAL_S)


@define(eq=False)
class _GrantEnds:
    """
    An index of the claimed tasks whose claimant's grant expires or is revoked, with the time.

    It avoids examining claims under permanent grants at every check.
    """

    _feed: ChangeFeed = field(factory=ChangeFeed)
    #: The digest of all grants and revocations when the index was last updated.
    _authority: bytes = b""
    _ends_ms: dict[WorknodeId, int] = field(factory=dict)
    #: When each orphaned claim of another node was found, in monotonic time.
    _found_ms: dict[WorknodeId, int] = field(factory=dict)

    def may_still_run(self, node: Node, task_id: WorknodeId) -> bool:
        """Whether a majority must leave another node more time to stop its orphaned run."""
        if task_id in node.tasks.claims_of(node.node_key) or not standing_for(node, task_id):
            return False
        now_ms = node.now().mono_ms
        return now_ms < self._found_ms.setdefault(task_id, now_ms) + STOPPED_MS

    def ended(self, node: Node, now_ms: int) -> list[WorknodeId]:
        """
        Return the claimed tasks whose claimant's grant has expired or been revoked.

        Only changed tasks are read, or all claimed ones after a new grant or revocation.
        """
        replica = node.replica
        backlog = node.tasks
        backlog.refresh()
        if self._feed.attach(replica.store):
            self._authority = b""
        if (authority := replica.port.roots()[0]) != self._authority:
            self._authority = authority
            self._ends_ms = {}
            self._feed.changed.update(backlog.claims.tasks(None))
        for task_id in self._feed.changed:
            self._ends_ms.pop(task_id, None)
            row = backlog.indexed_row(task_id)
            if row is not None and row.holder is not None:
                end_ms = grant_end_ms(replica, dot_entry(row.holder.at))
                if end_ms < NEVER_MS:
                    self._ends_ms[task_id] = end_ms
        self._feed.changed.clear()
        self._found_ms = {it: ms for it, ms in self._found_ms.items() if it in self._ends_ms}
        return [task_id for task_id, end_ms in self._ends_ms.items() if end_ms <= now_ms]


async def clean_up(node: Node) -> None:
    """
    Release task claims and pause triggers whose API token or grant has expired or been revoked.

    Cost: O(changed tasks + tokens + claims under expiring grants), and O(this node's claims) while
    a token that has ended or is confined to a subtree holds one.
    """
    await node.settled()
    tokens = tokens_of(node)
    now_ms = node.now().wall_ms
    for restored in revoked_among(node, tokens.valid(now_ms)):
        tokens.revoke(restored.name, now_ms)
    valid = tokens.valid(now_ms)
    ended = tokens.ended(now_ms)
    grant_ends = node.services.get(_GrantEnds)
    ending = grant_ends.ended(node, now_ms + _NOTICE_MS)
    limited = [*ended, *(token for token in valid if token.under)]
    for task_id in sorted({*ending, *_claimed_with(node, limited)}):
        cause = _why_orphaned(node, task_id, valid, ended)
        if cause and not grant_ends.may_still_run(node, task_id):
            await _release(node, task_id, cause)
    for token in ended:
        if not token.is_browser:
            await _pause_triggers(node, token)
        await _record_revocation(node, token)
        tokens.forget(token)


async def _record_revocation(node: Node, token: Token) -> None:
    # Each sign-in revokes a code, which would have lasted only minutes.
    if not token.is_revoked or token.is_code or revoked_among(node, [token]):
        return
    profile = agent_writes(node.replica, "", "", node_name=node.name, region="")
    with suppress(Denied):
        await node.submit([*profile, *revocation_writes(node, token)])


def _claimed_with(node: Node, tokens: list[Token]) -> list[WorknodeId]:
    sessions = {session_id(token.session) for token in tokens if not token.is_browser}
    if not sessions or node.tasks.claims.sessions(node.node_key).keys().isdisjoint(sessions):
        return []
    claims = node.tasks.claims_of(node.node_key)
    return [task_id for task_id, claim in claims.items() if claim.session in sessions]


def _why_orphaned(node: Node, task_id: WorknodeId, valid: list[Token], ended: list[Token]) -> str:
    """Explain why the agent that claimed a task no longer has access to it; "" if it still does."""
    replica = node.replica
    claim = node.tasks.current_claim(task_id)
    if claim is None:
        return ""
    is_own = replica.author_of(claim.at) == node.node_key
    at_ms = node.now().wall_ms + (_NOTICE_MS if is_own else 0)
    if has_lost_permission(replica, dot_entry(claim.at), task_id, CLAIM, at_ms=at_ms):
        return "its grant has ended"

    def of_holder(tokens: list[Token]) -> list[Token]:
        # A browser's token shares the session of its user, whose claims outlive it.
        return [
            token
            for token in tokens
            if not token.is_browser and session_id(token.session) == claim.session
        ]

    if not is_own:
        return ""
    if holder_tokens := of_holder(valid):
        is_visible = any(
            Context(node, True, token=token).can_see(task_id) for token in holder_tokens
        )
        return "" if is_visible else "it was moved out of its token's subtree"
    return "its token has ended" if of_holder(ended) else ""


async def _release(node: Node, task_id: WorknodeId, cause: str) -> None:
    writes: list[Write] = [ReleaseTask(task_id, by_right=True)]
    creation = node.replica.store.creation(task_id)
    if creation is not None and creation[1].mode == MODE_CONSENSUS:
        # The outcome of an exclusive task is unknown now, so a person decides whether to rerun it.
        writes += HistoryWriter(node.replica.store, node.node_key, task_id).marked("blocked")
    elif task_id in node.tasks.claims_of(node.node_key) and standing_for(node, task_id):
        # The run hears of the release no sooner than the other machines do.
        stopped = instant_value(node.now().wall_ms + STOPPED_MS)
        writes.append(SetRegister(task_id, NS_PLAIN, "not_before", stopped))
    # Another node's claim is left to a member that has the permission APPROVE.
    with suppress(Denied, Conflict):
        await node.submit(writes)
        node.log(Log("info", "claim.orphaned", (("task", id_text(task_id)), ("cause", cause))))


async def _pause_triggers(node: Node, token: Token) -> None:
    context = Context(node, is_running=True)
    for trigger_id in all_triggers(context):
        if not was_set_with(node.replica, trigger_id, token):
            continue
        trigger = read_trigger(node.replica, trigger_id, is_any=True)
        if trigger is not None and not trigger.starts_only_hooks:
            with suppress(Denied):
                await context.submit([SetRegister(trigger_id, *STATUS, "disabled")])
