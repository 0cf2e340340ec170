"""Text output for shared memory and messages."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.output.render import done, one_line, or_dash, short
from mesh.features.coding_agents.briefing import text_of

if TYPE_CHECKING:
    from mesh.features.coding_agents.prime import Briefing
    from mesh.features.landing.telling import Told
    from mesh.features.memory.handlers import RecordedError, RememberedView, SimilarError
    from mesh.features.memory.messages import MessageView
    from mesh.worknode.items.view import WorknodeSummary


def prime(data: Briefing) -> str:
    return text_of(data)


continue_ = prime


def decide(data: RememberedView) -> str:
    return f"{done('decided', data)}  {one_line(data['choice'])}"


def remember(data: RememberedView) -> str:
    return done("remembered", data)


def recall(found: list[RememberedView] | list[SimilarError]) -> str:
    return "\n".join(map(_remembered, found)) or "nothing found"


error_find = recall


def error_add(data: RecordedError) -> str:
    """Render the confirmation that an error was recorded, and the known fixes of similar errors."""
    return "\n".join([done("recorded", data), *known_fixes(data["known"])])


def known_fixes(found: list[RememberedView]) -> list[str]:
    """Render one line for each fix that was recorded for a similar error."""
    return [f"  solved before: {one_line(error['fix'])}  ({short(error)})" for error in found]


def _remembered(item: RememberedView) -> str:
    lines = [f"{short(item)}  {one_line(item['title'])}  [{item['status'] or 'note'}]"]
    labels = (
        ("choice", "choice"),
        ("because", "rationale"),
        ("solved by", "fix"),
        ("cause", "root_cause"),
        ("", "body"),
    )
    for label, name in labels:
        if text := item.get(name):
            shown = f"{label} {text}".strip()
            lines += (f"  {line}" for line in shown.splitlines())
    return "\n".join([*lines, f"  by {or_dash(item['by'])} at {or_dash(item['at'])}"])


def tell(data: Told) -> str:
    outlook = f"\n  {one_line(data['outlook'])}" if data.get("outlook") else ""
    recipients = one_line(", ".join(data["to"]))
    if data.get("effect"):
        # The task may have no holder. The outlook says who reads the message.
        recipients = f"the task {recipients.removeprefix('the holder of ')}"
    return f"✓ sent to {recipients}{outlook}"


def emit(data: WorknodeSummary) -> str:
    return done("emitted", data)


def inbox(found: list[MessageView]) -> str:
    return "\n".join(map(_message, found)) or "no messages"


def _message(message: MessageView) -> str:
    read = f", read by {', '.join(message['read_by'])}" if message["read_by"] else ""
    at = f" at {message['at']}" if message["at"] else ""
    head = f"{message['from']} to {', '.join(message['to'])}{at}{read}"
    return "\n".join([one_line(head), *(f"  {line}" for line in message["text"].splitlines())])
