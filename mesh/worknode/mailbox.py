"""
A task's mailbox: the messages that `m.send` has added, for `task.receive` to take.

The mailbox is a hidden log of the task, which older nodes store and ignore. A sender only appends,
and nothing marks a message as read. Instead, the step that has taken a message names it. So each
line of steps reads each message once, and a message is unread again if its line is discarded. It
is also unread again if that step has a newer error note, which a cancelled `receive` leaves.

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
from mesh.worknode.reading import Readable, log
from mesh.worknode.steps import Step
from mesh.worknode.store import Store
from mesh.worknode.text import from_json, to_json

MAILBOX: Final[CellKey] = (NS_WORK, "_mailbox", LOG)
_ID_BYTES: Final = 12


class Message(NamedTuple):
    """A message, with its value as JSON, and the time at which its sender's node has stored it."""

    id: str
    text: str
    hlc: int


def message_id(key: str) -> str:
    return hashlib.blake2b(key.encode(), digest_size=_ID_BYTES).hexdigest()


def message_write(task: WorknodeId, key: str, text: str) -> Write:
    return Append(task, *MAILBOX[:2], from_json({"id": message_id(key), "text": text}))


def has_messages(store: Store, task: WorknodeId) -> bool:
    return store.cell(task, MAILBOX) is not None


def messages_of(replica: Readable, task: WorknodeId) -> dict[str, Message]:
    """Return a task's messages by id, the oldest first. Cost: O(the task's messages)."""
    messages: dict[str, Message] = {}
    for hlc, _, value in log(replica, task, *MAILBOX[:2]):
        match to_json(value):
            case {"id": str(name), "text": str(text)} if _is_id(name):
                messages.setdefault(name, Message(name, text, hlc))
    return messages


def _is_id(name: str) -> bool:
    return len(name) == 2 * _ID_BYTES and name.isascii() and name.isalnum()


def unread_by(replica: Readable, task: WorknodeId, line: Iterable[Step]) -> list[Message]:
    """Return the messages that no step of *line* has taken, the oldest first."""
    by_step: dict[str, str | None] = {}
    for step in line:
        if step_keys.is_error(step.key):
            by_step.pop(step_keys.step_key_of(step.key), None)
        else:
            by_step[step.key] = step_keys.taken_message(step.arguments)
    taken = set(by_step.values())
    return [it for it in messages_of(replica, task).values() if it.id not in taken]
