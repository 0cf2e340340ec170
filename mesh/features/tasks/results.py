"""What work came to: a line beside the result itself, or a document below the task."""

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

#: A longer text becomes a document. Results stay in memory, documents rest.
LINE_BYTES_MAX: Final = 1_024
#: The longest result. What is larger belongs into a file, whose place the result names.
RESULT_BYTES_MAX: Final = 4 * 1024 * 1024
#: Of one field, in characters, so that four bytes each stay below a field's bound.
_PART_CHARACTERS: Final = 15_000
#: The field that a document's text goes on in: `body`, `body_2`, `body_3` …
BODY: Final = "body"
#: Lines that tell progress on the way name no result.
_PROGRESS: Final = re.compile(r"\s*(?:progress:?\s+)?\d{1,3}\s?%", re.IGNORECASE)


async def account_of(context: Context, task_id: WorknodeId, text: str | None) -> Value:
    """
    The account that a result of *task_id* gives: *text*, or the document that has been made of it.

    Raises:
        UsageError: It is longer than `RESULT_BYTES_MAX`; nothing was written.
    """
    size = len((text or "").encode())
    if size > RESULT_BYTES_MAX:
        raise UsageError(
            f"a result of {size} bytes is longer than {RESULT_BYTES_MAX}",
            hint="keep it in a file, and give its place as the result",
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
    return (text[at : at + _PART_CHARACTERS] for at in range(0, len(text), _PART_CHARACTERS))
