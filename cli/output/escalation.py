"""Text output for escalations."""

from __future__ import annotations

from typing import Any

from cli.output.render import done, one_line, or_dash, short
from mesh.core.durations import span


def escalate(data: dict[str, Any]) -> str:
    return done("escalated", data)


def escalation_end(data: dict[str, Any]) -> str:
    return done("ended", data)


def escalation_show(data: dict[str, Any]) -> str:
    """Render who is alerted, in order, when a task needs help, and then the unresolved alerts."""
    contacts = [
        one_line(contact["whom"])
        + (f" after {span(contact['after_s'])}" if contact["after_s"] else "")
        for contact in data["path"]
    ]
    lines = [" → ".join(contacts) or "no contacts are set: mesh escalation set WHOM… @PERSON"]
    for alert in data["open"]:
        notified = ", ".join(map(or_dash, alert["called"])) or "nobody yet"
        lines.append(
            f"{short(alert)}  {one_line(alert['title'])}  since {alert['since'][:16]}Z: {notified}"
        )
    return "\n".join(lines)


escalation_set = escalation_show
