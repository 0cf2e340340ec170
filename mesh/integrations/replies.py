"""The option `emit`: a model's text and its calls of tools become items of the request's step."""

from __future__ import annotations

from collections.abc import Sequence

from crdt.classes import frozen
from mesh.api.sdk.journal import Journal
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.runs.handler_context import HANDLING
from mesh.core.errors import UsageError
from mesh.core.json_values import value_or_text


@frozen
class Reply:
    """A reply that *step* has stored, and on which the agent has yet to decide."""

    journal: Journal
    step: Scope
    text: str

    def settle(self, accepted: str | None) -> None:
        """Let the stream have the text that the agent has *accepted*; None rejects the reply."""
        self.journal.settle_reply(self.step, self.text, accepted)


def settle_together(parts: Sequence[Reply], accepted: str | None) -> None:
    """Settle one reply that has taken several requests, as after a pause of the provider."""
    is_unchanged = accepted == "".join(it.text for it in parts)
    for part in parts:
        if is_unchanged:
            part.settle(part.text)
        else:
            part.settle(accepted if part is parts[-1] else None)


def emit_text(request: object, text: str) -> None:
    """Emit a piece of the reply to *request*, which is any value that tells the requests apart."""
    if (handling := HANDLING.get()) is not None:
        Journal(handling.task).emit_text(text, request)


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
    """Withdraw what has been emitted of a reply whose step is not stored yet."""
    if (handling := HANDLING.get()) is not None:
        Journal(handling.task).withdraw_reply(request)
