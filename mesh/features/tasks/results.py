"""Task results: a short one is stored inline, a long one as a document below the task."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from typing import Final

from capability.ids import CLASS_OWN, NONCE_BYTES, WorknodeId, own_key, worknode_id
from capability.ops import NS_PLAIN
from capability.values import Value
from mesh.core.errors import UsageError
from mesh.core.writes import Create, SetRegister, Write
from mesh.operations.context import Context
from mesh.worknode.text import node_value

#: A longer text becomes a document. Inline results stay in memory, while documents are packed.
LINE_BYTES_MAX: Final = 1_024
#: The longest result. Anything larger belongs in an attached file.
RESULT_BYTES_MAX: Final = 4 * 1024 * 1024
#: Characters per field, so that four bytes each stay below a field's limit.
_PART_CHARACTERS: Final = 15_000
#: The fields of a document's text: `body`, `body_2`, `body_3` …
BODY: Final = "body"
#: A progress line, which makes a poor title for a result.
_PROGRESS: Final = re.compile(r"\s*(?:progress:?\s+)?\d{1,3}\s?%", re.IGNORECASE)


async def store_result(context: Context, task_id: WorknodeId, text: str | None) -> Value:
    """
    Return the value to store as a task's result: *text*, or a reference to a document.

    A long or multi-line text is first written to a new document below the task.

    Raises:
        UsageError: The text is longer than `RESULT_BYTES_MAX`; nothing was written.
    """
    size = len((text or "").encode())
    if size > RESULT_BYTES_MAX:
        raise UsageError(
            f"a result of {size} bytes is longer than the limit of {RESULT_BYTES_MAX} bytes",
            hint="attach it as a file: mesh attach TASK FILE",
        )
    if not text or (size <= LINE_BYTES_MAX and "\n" not in text.strip()):
        return (text or "").strip() or None
    nonce = os.urandom(NONCE_BYTES)
    document = worknode_id(task_id, CLASS_OWN, own_key(context.node.node_key, nonce))
    lines = [line.strip() for line in text.splitlines() if line.strip()] or ["result"]
    title = next((line for line in lines if not _PROGRESS.match(line)), lines[0])[:80]
    first: list[Write] = [
        Create(task_id, "result", nonce=nonce),
        SetRegister(document, NS_PLAIN, "title", title),
    ]
    for number, part in enumerate(_parts(text), 1):
        name = BODY if number == 1 else f"{BODY}_{number}"
        await context.submit([*first, SetRegister(document, NS_PLAIN, name, part)])
        first = []
    return node_value(document)


def _parts(text: str) -> Iterator[str]:
    return (
        text[offset : offset + _PART_CHARACTERS] for offset in range(0, len(text), _PART_CHARACTERS)
    )
