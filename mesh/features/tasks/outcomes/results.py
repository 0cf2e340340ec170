"""Task results: a short one is stored inline, a long one as a document below the task."""

from __future__ import annotations

import os
import re
from itertools import batched
from typing import Final

from capability.ids import CLASS_OWN, NONCE_BYTES, WorknodeId, own_key, worknode_id
from capability.ops import NS_PLAIN, NS_WORK
from capability.permissions import CLAIM, WRITE
from capability.values import Value
from mesh.core.errors import Denied, UsageError
from mesh.core.json_values import (
    RESULT_MARK,
    VALUE_BYTES_MAX,
    pieces_of,
    restored_result,
    result_mark,
)
from mesh.core.writes import Append, Create, SetRegister, Write
from mesh.features.agents.authority import is_restricted_to_fields, permission_filter
from mesh.features.agents.claim_views import (
    Caller,
    claim_for_result,
    stored_result,
)
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.view import Views
from mesh.worknode.lookup.reading import log, register
from mesh.worknode.state.task_state import Step
from mesh.worknode.swarms.inputs import joined_text, split_text
from mesh.worknode.syntax.text import node_of, node_value

#: A longer text becomes a document. Inline results stay in memory, while documents are packed.
LINE_BYTES_MAX: Final = 1_024
#: A hidden log of `ATTEMPT MARK` records, where the mark gives the type of a result. A record
#: applies only to an attempt of the node that wrote the record.
_MARKS: Final = "_result_marks"
#: Begins a further record in that log, which has the details of a typed result.
_DETAILS: Final = "details "
#: Begins each further piece of long details.
_MORE: Final = "more "
#: The most records of that log that are written at once, since an entry must hold them.
MARKS_IN_ENTRY_MAX: Final = 4
#: The fields of a document's text: `body`, `body_2`, `body_3` …
BODY: Final = "body"
#: A progress line, which makes a poor title for a result.
_PROGRESS: Final = re.compile(r"\s*(?:progress:?\s+)?\d{1,3}\s?%", re.IGNORECASE)


async def store_result(context: Context, task_id: WorknodeId, text: str | None) -> Value:
    """
    Return the value to store as a task's result: *text*, or a reference to a document.

    A long or multi-line text is first written to a new document below the task.

    Raises:
        UsageError: The text is longer than `VALUE_BYTES_MAX`; nothing was written.
    """
    size = len((text or "").encode())
    if size > VALUE_BYTES_MAX:
        raise UsageError(
            f"a result of {size} bytes is longer than the limit of {VALUE_BYTES_MAX} bytes",
            hint="attach it as a file: mesh attach TASK FILE",
        )
    if not text or _is_inline(text):
        return (text or "").strip() or None
    nonce = os.urandom(NONCE_BYTES)
    document = worknode_id(task_id, CLASS_OWN, own_key(context.node.node_key, nonce))
    lines = [line.strip() for line in text.splitlines() if line.strip()] or ["result"]
    title = next((line for line in lines if not _PROGRESS.match(line)), lines[0])[:80]
    first: list[Write] = [
        Create(task_id, "result", nonce=nonce),
        SetRegister(document, NS_PLAIN, "title", title),
    ]
    for name, part in split_text(BODY, text).items():
        await context.submit([*first, SetRegister(document, NS_PLAIN, name, part)])
        first = []
    return node_value(document)


def _is_inline(text: str) -> bool:
    return len(text.encode()) <= LINE_BYTES_MAX and "\n" not in text.strip()


def mark_writes(
    context: Context,
    task_id: WorknodeId,
    text: str | None,
    result_type: str | None,
    details: str | None,
) -> list[Write]:
    """Return the writes that record the type of the result that the caller is about to report."""
    replica = context.node.replica
    mark = result_mark(text, result_type, is_stripped=_is_inline(text or ""))
    pieces = [(_MORE if at else _DETAILS) + it for at, it in enumerate(pieces_of(details or ""))]
    marks = [*pieces, mark] if mark else pieces
    claim = marks and Caller.of(context).last_claim(replica, replica.store.task_state(task_id))
    if not claim:
        return []
    return [Append(task_id, NS_WORK, _MARKS, f"{claim.attempt} {it}") for it in marks]


def may_mark_with_result(context: Context, task_id: WorknodeId) -> bool:
    """Whether one grant surely covers both a result and its `mark_writes`."""
    if context.token is not None or is_restricted_to_fields(context):
        return False
    return permission_filter(context, CLAIM | WRITE)(task_id)


async def submit_marks(context: Context, marks: list[Write]) -> None:
    """Submit `mark_writes` by themselves, so that their refusal does not cost the result."""
    try:
        for batch in batched(marks, MARKS_IN_ENTRY_MAX, strict=False):
            await context.submit(batch)
    except Denied:
        context.warn("the result will be read back as text, since recording its type needs WRITE")


def _imported_result(replica: Replica, task_id: WorknodeId) -> tuple[str | None, bool]:
    """Return the result of a task from `mesh migrate`, which has a document but no attempts."""
    mark = register(replica, task_id, NS_PLAIN, RESULT_MARK)
    text = None
    for child in replica.store.siblings(task_id):
        found = Views(replica).brief(child)
        is_imported = register(replica, child, NS_PLAIN, "source_id") is not None
        if is_imported and (found["kind"], found["status"]) == ("result", "final"):
            text = joined_text(replica, child, BODY)
    return restored_result(text, mark if isinstance(mark, str) else None)


def result_text(replica: Replica, task_id: WorknodeId, result: Step) -> str | None:
    """Return the whole text of a task's accepted or alternate *result*."""
    value = stored_result(replica, task_id, result)
    if (document := node_of(value)) is not None:
        return joined_text(replica, document, BODY)
    return value if isinstance(value, str) else None


def whole_result(replica: Replica, task_id: WorknodeId) -> tuple[str | None, bool, str]:
    """Return the text of a task's accepted result, whether it is JSON, and its details."""
    if (result := replica.store.task_state(task_id).result) is None:
        return *_imported_result(replica, task_id), ""
    claim = claim_for_result(replica, task_id, result)
    mark = None
    details = ""
    for _, author, record in log(replica, task_id, NS_WORK, _MARKS):
        attempt, rest = str(record).partition(" ")[::2]
        if (author, attempt) == (replica.author_of(claim.at), str(claim.attempt)):
            if rest.startswith(_DETAILS):
                details = rest.removeprefix(_DETAILS)
            elif rest.startswith(_MORE):
                details += rest.removeprefix(_MORE)
            else:
                mark = rest
    return *restored_result(result_text(replica, task_id, result), mark), details
