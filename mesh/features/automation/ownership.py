"""
Ownership of triggers: who may change one, and whose permissions keep it firing.

A trigger that starts a program runs it as the machine's user, so only that user controls it. Any
other trigger lasts as long as the token and the grant with which it was last changed.

A trigger that starts a program fires by a copy of its settings that only its owner can write.
Suspending it after another member's edit would let every member pause it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_PLAIN, NS_SELF
from capability.values import Value
from crdt.hlc import milliseconds
from mesh.core.errors import Denied
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.writes import AddToSet, Create, Move, SetRegister, Write
from mesh.operations.context import Context
from mesh.operations.specs import OPERATIONS
from mesh.operations.tokens import Token
from mesh.triggers.trigger import (
    APPROVED,
    CHANGED_AT,
    KIND,
    OWED,
    PROGRAM,
    SETTINGS,
    STAGES_SINCE,
    WITH_STAGE_WORDS,
    Trigger,
    approval_of,
    names_stage,
    owed_value,
    read_trigger,
    settings_of,
)
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.reading import Readable, read_fields
lazy from mesh.features.policy.trigger_suspension import TOKEN_EXPIRY, has_lost_grant, why_suspended
lazy from mesh.triggers.due import Hold, hold_of

#: The token with which a trigger was last changed.
_TOKEN: Final = "_token"  # noqa: S105 - a field name
_TAG_CHARACTERS: Final = 16


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """
    Reject *writes* that change a trigger that the caller may not change.

    Return additional writes that record the API token used for a permitted change, the owner's
    approval if the trigger starts a program, the wall-clock time if the change's timestamp lies in
    the future, the time that a held schedule owes, and that a new condition reads stages.
    """
    store = context.node.replica.store
    token = context.token
    is_creating = any(isinstance(write, Create) and write.kind == KIND for write in writes)
    if is_creating:
        _reject_scoped_token(token)
    changes: defaultdict[WorknodeId, dict[str, Value]] = defaultdict(dict)
    for write in writes:
        if isinstance(write, Move) and kind_of(store, write.node) == KIND:
            _check_move(context, write)
        elif isinstance(write, SetRegister) and SETTINGS.get(write.name) == write.ns:
            is_new = is_creating and not store.exists(write.node)
            if is_new or kind_of(store, write.node) == KIND:
                changes[write.node][write.name] = write.value
    return [write for item in changes.items() for write in _check_change(context, *item)]


def _check_change(
    context: Context, trigger_id: WorknodeId, changed: dict[str, Value]
) -> Iterator[Write]:
    replica = context.node.replica
    token = context.token
    _reject_scoped_token(token)
    before = settings_of(replica, trigger_id)
    approval = None
    if before[PROGRAM] is not None or changed.get(PROGRAM) is not None:
        _require_owner(context, read_trigger(replica, trigger_id, is_any=True))
        after = {**before, **changed}
        approval = None if after[PROGRAM] is None else approval_of(after)
        yield SetRegister(trigger_id, NS_SELF, APPROVED, approval)
    now_ms = context.node.now().wall_ms
    own_ns = NS_PLAIN if approval is None else NS_SELF
    # Timestamps never go back, so they stay in the future after a clock has been corrected.
    if milliseconds(replica.entry_store.clock.last) > now_ms + SKEW_MS_MAX:
        yield SetRegister(trigger_id, own_ns, CHANGED_AT, now_ms)
    if (hold := _hold_before_change(context, trigger_id)) is not None:
        yield SetRegister(trigger_id, own_ns, OWED, owed_value(hold.firing))
    if names_stage(str(changed.get("condition"))):
        yield AddToSet(trigger_id, NS_PLAIN, STAGES_SINCE, WITH_STAGE_WORDS)
    if token is not None and not token.is_browser:
        yield SetRegister(trigger_id, NS_PLAIN, _TOKEN, token.digest[:_TAG_CHARACTERS])
        yield SetRegister(trigger_id, NS_PLAIN, TOKEN_EXPIRY, token.expires_ms)
    elif read_fields(replica, trigger_id).register(NS_PLAIN, _TOKEN) is not None:
        yield SetRegister(trigger_id, NS_PLAIN, _TOKEN, None)
        yield SetRegister(trigger_id, NS_PLAIN, TOKEN_EXPIRY, None)


def _hold_before_change(context: Context, trigger_id: WorknodeId) -> Hold | None:
    """Return what a schedule owes. A paused or suspended one skips its times, and owes none."""
    node = context.node
    trigger = read_trigger(node.replica, trigger_id)
    if trigger is None or why_suspended(node, trigger):
        return None
    return hold_of(node.tasks, trigger, node.now().wall_ms)


def _check_move(context: Context, move: Move) -> None:
    _reject_scoped_token(context.token)
    trigger = read_trigger(context.node.replica, move.node, is_any=True)
    if trigger is None or not trigger.program:
        return
    # What a former member left behind cannot run any more, and may be removed.
    if move.parent != TRASH or not has_lost_grant(context.node, trigger):
        _require_owner(context, trigger)


def _reject_scoped_token(token: Token | None) -> None:
    if token is not None and token.under:
        raise Denied(
            f"the API token {token.name!r} is confined to a subtree, so it cannot change triggers",
            hint=(
                "triggers act with the node's permissions; use `mesh trigger` on the node's machine"
            ),
        )


def _require_owner(context: Context, trigger: Trigger | None) -> None:
    """
    Raise `Denied` unless the caller may change a trigger that starts a program.

    Only the user of the machine that runs the program may. *trigger* is None for a new one.
    """
    token = context.token
    owner = context.node.node_key
    if trigger is not None and trigger.owner is not None:
        owner = trigger.owner
    # A token that may start programs directly may also do so with the trigger commands.
    is_trusted = token is None or (
        token.allows(OPERATIONS["spawn"], {}) and context.operation.startswith("trigger_")
    )
    if owner != context.node.node_key or context.outer_operation or not is_trusted:
        machine = context.labels()(owner) or owner.hex()[:8]
        raise Denied(
            f"only the owner of {machine} may change a trigger that starts a program there",
            hint=f"use `mesh trigger` in a terminal on {machine}",
        )


def was_set_with(replica: Readable, trigger_id: WorknodeId, token: Token) -> bool:
    """Whether a trigger was last changed using this API token."""
    return (
        read_fields(replica, trigger_id).register(NS_PLAIN, _TOKEN)
        == token.digest[:_TAG_CHARACTERS]
    )
