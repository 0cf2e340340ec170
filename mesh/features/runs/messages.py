"""The node's side of `m.send`. `mesh.worknode.resumption.mailbox` has the rules."""

from __future__ import annotations

import os
from collections.abc import Collection
from typing import Final, TypedDict
from weakref import WeakValueDictionary

import trio

from capability.ids import WorknodeId
from capability.permissions import WRITE
from crdt.classes import define, field
from mesh.core.errors import Denied, NotFound, Precondition, UsageError
from mesh.core.json_values import MESSAGE_BYTES_MAX, checked_input, is_same_input
from mesh.features.agents.authority import permission_filter
from mesh.operations.args import SendArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import differs_in_case, resolve
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.stage import END_STAGES
from mesh.worknode.lookup.names import path_of, short_id
from mesh.worknode.resumption.mailbox import MailboxMessage, message_id
from mesh.worknode.resumption.part_mailboxes import KeyCache, Mailboxes, positions_of
from mesh.worknode.resumption.parts import address_of, current_part
from mesh.worknode.resumption.pruned import require_unpruned
from mesh.worknode.syntax.text import id_text

#: The limits on the number and total size of one task's messages, apart from those that it has read
#: before a restart. Each run replays the messages that the task has taken. They are stored as
#: steps, and these limits leave half of the room for other steps. Guesses.
MESSAGES_MAX: Final = 1_000
MAILBOX_CHARACTERS_MAX: Final = 8 * 1024 * 1024


class Sent(TypedDict):
    """The recipient of a message. `is_new` is false if it already had a message with that key."""

    id: str
    short: str
    is_new: bool


@define
class _Locks:
    by_task: WeakValueDictionary[WorknodeId, trio.Lock] = field(factory=WeakValueDictionary)


def lock_of(context: Context, task: WorknodeId) -> trio.Lock:
    """Return the lock under which one call at a time reads a task's messages, and then writes."""
    address = address_of(context.node.replica.store, task)
    return context.services.get(_Locks).by_task.setdefault(address, trio.Lock())


def mailboxes_of(context: Context, task: WorknodeId) -> Mailboxes:
    return Mailboxes.of(context.node.replica, task, context.services.get(KeyCache))


async def send(context: Context, args: SendArgs) -> Sent:
    node = context.node
    text = _checked_message(args["value"])
    key = _checked_key(args["key"])
    task = _recipient(context, args["node"])
    async with lock_of(context, task):
        await node.settled()
        mailboxes = mailboxes_of(context, task)
        known = mailboxes.find(message_id(key))
        if known is None:
            _require_open(context, task)
            position = positions_of(node.replica, current_part(node.replica.store, task))[0]
            _require_room(context, task, mailboxes.after(position).values(), text)
            await context.submit(mailboxes.writes(key, text, args["traceparent"]))
        elif not _is_same(known.text, text):
            context.warn(f"the task has another value under the key {key!r:.60}, and keeps that")
    return {"id": id_text(task), "short": short_id(node.replica, task), "is_new": known is None}


def _checked_message(text: str) -> str:
    if (size := len(text.encode())) > MESSAGE_BYTES_MAX:
        raise UsageError(
            f"the message has {size:,} bytes, and the limit is {MESSAGE_BYTES_MAX:,}",
            hint="send only the fields that the handler needs, or attach a file and send its name",
        )
    return checked_input(text, "message")


def _checked_key(key: str | None) -> str:
    if key is None:
        return os.urandom(16).hex()
    if not key.strip():
        # A missing header often becomes "". All messages after the first would then be dropped.
        raise UsageError("the message's key is empty", hint="pass the event's id, or no key")
    return key


def _is_same(known: str, text: str) -> bool:
    try:
        return is_same_input(known, text)
    except ValueError, RecursionError:  # A peer can have stored any text.
        return False


def _recipient(context: Context, name: str) -> WorknodeId:
    replica = context.node.replica
    named = resolve(replica, name)
    task = address_of(replica.store, named)
    require_unpruned(replica.store, task)
    short = short_id(replica, task)
    if context.node.tasks.stage(task, context.node.now().wall_ms) is None:
        raise Precondition(
            f"{short} is a {kind_of(replica.store, task)}, and only a task can receive a message",
            hint="name the task whose handler calls task.receive",
        )
    if not permission_filter(context, WRITE)(task):
        raise Denied(
            f"you may not send messages to task {short}",
            hint="ask an administrator of the mesh for the permission WRITE there",
        )
    # Providers' ids can differ in case alone, so the message may be meant for another task.
    if differs_in_case(replica, name, named):
        raise NotFound(
            f"no task has the path {name!r:.200}",
            hint=f"{path_of(replica, task)} differs in letter case; if you mean it, write it so",
        )
    return task


def _require_open(context: Context, task: WorknodeId) -> None:
    stage = context.node.tasks.stage(task, context.node.now().wall_ms)
    if stage in END_STAGES.values():
        short = short_id(context.node.replica, task)
        raise Precondition(
            f"task {short} has ended as {stage}, so no handler would read the message",
            hint=f"send it to a new task, or run this one again first; see: mesh show {short}",
        )


def _require_room(
    context: Context, task: WorknodeId, messages: Collection[MailboxMessage], text: str
) -> None:
    if len(messages) >= MESSAGES_MAX:
        limit = f"{MESSAGES_MAX:,} messages"
    elif sum(len(it.text) for it in messages) + len(text) > MAILBOX_CHARACTERS_MAX:
        limit = f"{MAILBOX_CHARACTERS_MAX:,} characters of messages"
    else:
        return
    raise Precondition(
        f"task {short_id(context.node.replica, task)} has reached the limit of {limit}",
        hint="let its handler call task.restart, after which read messages no longer count",
    )
