"""
A task's mailbox: the messages that `m.send` has added, for `task.receive` to take.

The mailbox is a hidden log of the task. A sender only appends, and nothing marks a message as read.
Instead, the step that has taken a message names it. So each line of steps reads each message once,
and a message is unread again if its line is discarded. It is also unread again if that step has a
newer error note, which a cancelled `receive` leaves.

A message's id follows from its key. Two machines that are apart may both append one key, and
readers then keep the first record.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_WORK
from crdt.cells import LOG, CellKey
from mesh.core import step_keys
from mesh.core.writes import Append, Write
from mesh.worknode.lookup.reading import Readable, log
from mesh.worknode.resumption.steps import Step
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import Json, from_json, id_text, to_json

MAILBOX: Final[CellKey] = (NS_WORK, "_mailbox", LOG)
_ID_BYTES: Final = 12


class MailboxMessage(NamedTuple):
    """
    A message, with its value as JSON, and the time at which its sender's node has stored it.

    *traceparent* is the context of its sender's span, in the W3C's format, or else empty.
    """

    id: str
    text: str
    hlc: int
    traceparent: str = ""


def message_id(key: str) -> str:
    return hashlib.blake2b(key.encode(), digest_size=_ID_BYTES).hexdigest()


def message_write(
    task: WorknodeId, key: str, text: str, before: WorknodeId | None = None, traceparent: str = ""
) -> Write:
    """Return the write that adds a message. For *before*, see `part_mailboxes`."""
    record: dict[str, Json] = {"id": message_id(key), "text": text}
    if before is not None:
        record["before"] = id_text(before)
    if traceparent:
        record["traceparent"] = traceparent
    return Append(task, *MAILBOX[:2], from_json(record))


def is_message_change(changed_fields: object) -> bool:
    """Whether an update of a task has added a message."""
    return isinstance(changed_fields, tuple) and MAILBOX[1] in changed_fields


def has_messages(store: Store, task: WorknodeId) -> bool:
    return store.cell(task, MAILBOX) is not None


def messages_of(replica: Readable, task: WorknodeId) -> dict[str, MailboxMessage]:
    """Return a task's messages by id, the oldest first. Cost: O(the task's messages)."""
    messages: dict[str, MailboxMessage] = {}
    for hlc, _, value in log(replica, task, *MAILBOX[:2]):
        if (message := message_in(to_json(value), hlc)) is not None:
            messages.setdefault(message.id, message)
    return messages


def message_in(record: Json, hlc: int) -> MailboxMessage | None:
    """Return the message in a record of a mailbox; None if the record is malformed."""
    match record:
        case {"id": str(name), "text": str(text), **more} if _is_id(name):
            return MailboxMessage(name, text, hlc, str(more.get("traceparent", "")))
    return None


def _is_id(name: str) -> bool:
    return len(name) == 2 * _ID_BYTES and name.isascii() and name.isalnum()


def taken_by(line: Iterable[Step]) -> set[str]:
    """Return the ids of the messages that the steps of *line* have taken, and not given back."""
    by_step: dict[str, str | None] = {}
    for step in line:
        if step_keys.is_error(step.key):
            by_step.pop(step_keys.step_key_of(step.key), None)
        else:
            by_step[step.key] = step_keys.taken_message(step.arguments)
    return set(filter(None, by_step.values()))
