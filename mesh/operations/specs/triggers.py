"""Operation specs for triggers, which act on a schedule or an event."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such item")
_DENIED: Final = (6, "permission denied")
_NODE: Final = Argument(
    "node", required=True, place="TRIGGER", help="The trigger's id, from `mesh trigger list`."
)
_SHOWN: Final = (
    "`id, short, title, status, path, type, when, span_s, zone, action, program, next, problem`"
)

_ADD: Final = Operation(
    "trigger_add",
    "mesh.features.automation.triggers:add",
    (
        Argument(
            "type",
            place="TYPE",
            choices=("cron", "event", "deadline", "idle"),
            help=(
                "What fires the trigger: a schedule (cron), an event, an approaching "
                "deadline, or inactivity (idle)."
            ),
        ),
        Argument(
            "when",
            place="WHEN",
            help=(
                "When to fire, by trigger type: a cron expression, an event condition, "
                "the time left before a due date, or the time without activity. A "
                "deadline trigger also accepts how far a task has overrun its time "
                "estimate: 15%."
            ),
        ),
        Argument(
            "create", value="TITLE", help="When the trigger fires, create a task with this title."
        ),
        Argument(
            "set",
            "pairs",
            default=(),
            value="F=V",
            help="Set a field of the task that the trigger creates. Repeatable.",
        ),
        Argument(
            "notify",
            "texts",
            default=(),
            value="WHOM",
            help=(
                "When the trigger fires, send a message to this agent, machine or person, "
                "or to the task's `assignees`. Repeatable."
            ),
        ),
        Argument("text", value="TEXT", help="The text of the message that the trigger sends."),
        Argument(
            "escalate",
            "flag",
            default=False,
            help=(
                "When the trigger fires, notify the escalation contacts; see `mesh escalation set`."
            ),
        ),
        Argument(
            "spawn",
            value="COMMAND",
            help=(
                "When the trigger fires, start this program on this machine. The "
                "`programs` setting must allow it."
            ),
        ),
        Argument(
            "time",
            value="TIME",
            bytes_max=64,
            help="Stop the program that the trigger starts after this long.",
        ),
        Argument("where", value="CONDITION", help="Fire only for items that match this condition."),
        Argument(
            "for",
            value="TIME",
            help=(
                "Fire only after an item has matched the trigger's condition for this "
                "long without changing."
            ),
        ),
        Argument(
            "under",
            value="ITEM",
            help="The subtree that the trigger watches and creates tasks in.",
        ),
        Argument(
            "zone",
            value="ZONE",
            bytes_max=64,
            help=(
                "The schedule's time zone, such as Europe/Berlin. Default: your local "
                "zone, or else the node's."
            ),
        ),
        Argument("name", value="TEXT", help="The trigger's name."),
        Argument(
            "template",
            value="NAME",
            bytes_max=64,
            help=(
                "Start from a predefined trigger: review, debugger, deadlines, stuck, "
                "late, audit or report."
            ),
        ),
    ),
    effect="write",
    help="Add a trigger that acts on a schedule or an event.",
    text="TYPE is cron, event, deadline or idle. WHEN is a quoted cron expression, condition or "
    "duration. Each firing takes effect once, however many nodes are running. Example: `mesh "
    "trigger add cron '0 9 * * 1-5' --create 'Review the code'`.",
    answer=f"{_SHOWN}, and `existed` for an identical trigger; a list for a template",
    needs="CREATE",
    errors=(_MISSING, _DENIED, (7, "there are too many triggers")),
)


def _of_one(name: str, help_: str, text: str = "") -> Operation:
    return Operation(
        f"trigger_{name}",
        f"mesh.features.automation.triggers:{name}",
        (_NODE,),
        effect="read" if name == "test" else "write",
        help=help_,
        text=text,
        answer="the trigger" + (", with `firings`: `at, about, makes`" if name == "test" else ""),
        needs="" if name == "test" else "WRITE",
        errors=(
            _MISSING,
            (5, "the item is not a trigger"),
            *(() if name == "test" else (_DENIED,)),
        ),
    )


FAMILY: Final = Family(
    "triggers",
    "Triggers",
    (
        _ADD,
        Operation(
            "trigger_list",
            "mesh.features.automation.triggers:list_",
            effect="read",
            help="List the triggers and when they fire next.",
            answer=f"a list of {_SHOWN}",
        ),
        _of_one("test", "Show what a trigger would do, without doing it."),
        _of_one("pause", "Pause a trigger."),
        _of_one(
            "resume", "Resume a paused trigger.", "Firings missed during the pause are skipped."
        ),
        _of_one("remove", "Remove a trigger.", "The items that it created are kept."),
    ),
    groups=(("trigger", "Start work on a schedule or an event."),),
)
