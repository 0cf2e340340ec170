"""The option `emit`: a model's text and its calls of tools become items of the request's step."""

from __future__ import annotations

from typing import Final

from mesh.api.sdk.handler_context import HANDLING
from mesh.api.sdk.journal import Journal
from mesh.core.emitted import VALUE_BYTES_MAX
from mesh.core.errors import UsageError
from mesh.core.json_values import value_or_text

#: A character takes at most six bytes in JSON, so a piece of this length fits into one value.
_PIECE_CHARACTERS: Final = VALUE_BYTES_MAX // 8


def emit_text(request: object, text: str) -> None:
    """Emit a piece of the reply to *request*, which is any value that tells the requests apart."""
    if (handling := HANDLING.get()) is not None:
        journal = Journal(handling.task)
        for at in range(0, len(text), _PIECE_CHARACTERS):
            journal.emit(text[at : at + _PIECE_CHARACTERS], request)


def emit_tool_call(request: object, tool: str, call_id: str | None, arguments: object) -> None:
    """Emit a call that the reply asks for. *arguments* may be JSON text."""
    if (handling := HANDLING.get()) is None:
        return
    journal = Journal(handling.task)
    parsed = value_or_text(arguments or "{}") if isinstance(arguments, str | None) else arguments
    try:
        journal.emit({"tool": tool, "id": call_id, "arguments": parsed}, request)
    except UsageError:
        # The arguments are too large, or have no JSON form. That must not fail a paid request.
        journal.emit({"tool": tool, "id": call_id, "arguments": None}, request)


def withdraw_reply(request: object) -> None:
    """Withdraw what has been emitted of a reply that has broken off."""
    if (handling := HANDLING.get()) is not None:
        Journal(handling.task).withdraw_reply(request)
