"""The open tasks that were archived by someone who had not seen the latest work on them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.core.waits import Wait, new_wait
from mesh.operations.context import Context
from mesh.worknode.lookup.names import short_id
from mesh.worknode.syntax.text import iso

CODE: Final = "archived_unseen"
#: The heading and the next step.
KIND: Final = (
    "archived by someone who had not seen the latest work on it",
    "to keep it: mesh move {task} --under ITEM; to give it up: mesh archive {task}",
)
_NAMED_MAX: Final = 8


def archived_unseen(context: Context) -> Iterator[tuple[WorknodeId, Wait]]:
    replica = context.node.replica
    table = replica.table
    label = context.labels()
    for task, missed in context.node.astray.open_tasks().items():
        acts = " and ".join(dict.fromkeys(write.act for write in missed))
        authors = {table.authors[write.entry] for write in missed}
        machines = sorted(label(key) or key.hex()[:8] for key in authors)
        message = f"{acts} on {', '.join(machines[:_NAMED_MAX])}, and archived meanwhile"
        since_ms = milliseconds(min(table.hlcs[write.entry] for write in missed))
        hint = KIND[1].format(task=short_id(replica, task))
        yield task, new_wait(CODE, message, hint, since=iso(since_ms))
