"""Built-in trigger templates for the usual needs of agents that work unattended."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, cast

from mesh.core.errors import UsageError
from mesh.operations.args import TriggerAddArgs
from mesh.worknode.decisions.oversight import CREATE_OVERSIGHT
from mesh.worknode.syntax.fuzzy_match import alternatives

_DEBUG_STEPS: Final = (
    "1. Run `mesh show {id}` to see what was tried and how it failed.\n"
    "2. Pass that error to `mesh error find`: it may have a known fix.\n"
    "3. Fix it, record the fix with `mesh error add`, then run `mesh redrive {id}`."
)

_EMERGENCY: Final = "Due in 6 hours, and not done: {title}"

#: Texts that earlier versions stored in triggers, and their current wording.
_REWORDED: Final = {
    "call people": "escalate",
    "Failed for good: {title}": "Failed permanently: {title}",
    (
        "1. `mesh show {id}` says what was tried and how it failed.\n"
        "2. `mesh error find` with that message: somebody may have solved it.\n"
        "3. Mend it, keep the fix with `mesh error add`, and then `mesh redrive {id}`."
    ): _DEBUG_STEPS,
}

#: The `mesh trigger add` arguments of each template; the caller's own arguments override them.
#: `CREATE_OVERSIGHT` is no argument, so only a template can give it.
TEMPLATES: Final[Mapping[str, tuple[Mapping[str, Any], ...]]] = {
    "review": (
        {
            "type": "cron",
            "when": "0 9 * * *",
            "create": "Review what was changed until {date}",
            "set": (("skills", "review"), ("max_duration", "30m"), ("expires_after", "1d")),
        },
    ),
    "debugger": (
        {
            "type": "event",
            "when": "kind in (task, subtask) and failures >= 2",
            "create": "Find out why {title} fails",
            "set": (("skills", "debug"), ("priority", "high"), ("description", _DEBUG_STEPS)),
        },
    ),
    "deadlines": (
        {
            "type": "deadline",
            "when": "24h",
            "notify": ("assignees",),
            "text": "{id} is due in 24 hours: {title}",
        },
        {"type": "deadline", "when": "12h", "escalate": True, "text": "Due in 12 hours: {title}"},
        {
            "type": "deadline",
            "when": "6h",
            "create": _EMERGENCY,
            "set": (
                ("skills", "emergency"),
                ("priority", "critical"),
                ("expires_after", "6h"),
                ("rung", "top"),
            ),
        },
    ),
    "stuck": (
        {
            "type": "event",
            "when": "kind in (task, subtask) and status = failed",
            "escalate": True,
            "text": "Failed permanently: {title}",
        },
        {
            "type": "event",
            "when": "kind in (task, subtask) and status = blocked",
            "for": "4h",
            "escalate": True,
            "text": "Blocked for 4 hours: {title}",
        },
        {
            "type": "idle",
            "when": "4h",
            "escalate": True,
            "text": "Nothing was done for 4 hours, though there are open tasks",
        },
    ),
    "late": (
        {
            "type": "deadline",
            "when": "15%",
            "escalate": True,
            "text": "Takes 15 % longer than estimated: {title}",
        },
    ),
    "executive": (
        {
            "type": "cron",
            "when": "0 * * * *",
            "create": "Oversee: {title}",
            CREATE_OVERSIGHT: True,
        },
    ),
    "audit": (
        {
            "type": "cron",
            "when": "0 9 * * 1",
            "create": "Audit of the week until {date}",
            "set": (("skills", "validate"), ("expires_after", "7d")),
        },
    ),
    "report": (
        {
            "type": "cron",
            "when": "0 17 * * *",
            "create": "Report of {date}",
            "set": (("skills", "report"), ("expires_after", "1d")),
        },
    ),
}


def in_current_wording(stored: Any) -> Any:
    """
    Update the built-in titles and messages in a stored trigger to today's wording.

    Triggers can be created from built-in templates, whose texts were reworded between versions.
    Comparing triggers in this form avoids creating the same one again after an upgrade.
    """
    if isinstance(stored, dict):
        return {key: in_current_wording(value) for key, value in stored.items()}
    return _REWORDED.get(stored, stored) if isinstance(stored, str) else stored


def earlier_action(action: Any) -> Any:
    """Return what 0.12.0 has stored in place of a template's *action*; None if it is the same."""
    match action:
        case {"create": {"title": title, "fields": {"rung": _, **fields}}} if title == _EMERGENCY:
            return {**action, "create": {"title": title, "fields": fields}}
    return None


def expand_template(name: str, args: TriggerAddArgs) -> list[TriggerAddArgs]:
    """
    Expand a built-in template of triggers into `mesh trigger add` arguments for each.

    Raises:
        UsageError: The template is unknown, or it has several triggers and the user overrode an
            argument.
    """
    rows = TEMPLATES.get(name)
    if rows is None:
        raise UsageError(
            f"no trigger template is named {name!r:.60}", hint=alternatives(name, list(TEMPLATES))
        )
    overrides = {key: value for key, value in args.items() if value not in (None, (), False)}
    for_all = {"template", "under", "project", "zone", "is_local_zone"}
    if len(rows) > 1 and set(overrides) - for_all:
        raise UsageError(
            f"the template {name} adds {len(rows)} triggers, so its options cannot be overridden",
            hint="add the template without options, then change each trigger",
        )
    return [cast("TriggerAddArgs", {**args, **row, **overrides, "template": None}) for row in rows]
