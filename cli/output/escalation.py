"""Text output for escalations."""

from __future__ import annotations

from typing import Any

from cli.output.render import done, known, one_line, short, span


def escalate(data: dict[str, Any]) -> str:
    return done("escalated", data)


def escalation_end(data: dict[str, Any]) -> str:
    return done("ended", data)


def escalation_show(data: dict[str, Any]) -> str:
    """Render the escalation path on one line, then the open escalations."""
    contacts = [
        one_line(one["whom"]) + (f" after {span(one['after_s'])}" if one["after_s"] else "")
        for one in data["path"]
    ]
    lines = [" → ".join(contacts) or "no contacts are set: mesh escalation set WHOM… @PERSON"]
    for one in data["open"]:
        called = ", ".join(map(known, one["called"])) or "nobody yet"
        lines.append(
            f"{short(one)}  {one_line(one['title'])}  since {one['since'][:16]}Z: {called}"
        )
    return "\n".join(lines)


escalation_set = escalation_show
