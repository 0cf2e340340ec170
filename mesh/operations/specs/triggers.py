"""Rows: operations on what starts work by itself."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such Worknode")
_DENIED: Final = (6, "no capability covers it")
_NODE: Final = Argument("node", required=True, place="TRIGGER", help="As `trigger list` shows it.")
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
            help="What makes it fire: cron, event, deadline or idle.",
        ),
        Argument(
            "when",
            place="WHEN",
            help="A line of cron, a condition, or a time: before the date, or without any work. "
            "For a deadline also percent beyond the estimate: 15%.",
        ),
        Argument("create", value="TITLE", help="Create a task with this title."),
        Argument("set", "pairs", default=(), value="F=V", help="A field of that task. Repeatable."),
        Argument(
            "notify",
            "texts",
            default=(),
            value="WHOM",
            help="Send a message, as `mesh tell`; also to `assignees`. Repeatable.",
        ),
        Argument("text", value="TEXT", help="What the message says."),
        Argument(
            "escalate", "flag", default=False, help="Call people, as `mesh escalation` says whom."
        ),
        Argument(
            "spawn",
            value="COMMAND",
            help="Start a program on this machine, if `mesh config` has it among `programs`.",
        ),
        Argument("time", value="TIME", bytes_max=64, help="End that program after this time."),
        Argument("where", value="CONDITION", help="Only of Worknodes of which this is true."),
        Argument("for", value="TIME", help="Only if nothing has changed there for so long."),
        Argument(
            "under",
            value="NODE",
            help="Where it stands: what it creates is there, what it looks at is below.",
        ),
        Argument(
            "zone",
            value="ZONE",
            bytes_max=64,
            help="Time zone, such as Europe/Berlin. Default: the shell's, or else the node's.",
        ),
        Argument("name", value="TEXT", help="What it is called."),
        Argument(
            "template",
            value="NAME",
            bytes_max=64,
            help="In place of all that: review, debugger, deadlines, stuck, late, audit or report.",
        ),
    ),
    effect="write",
    help="Have something done at a time, or when something happens.",
    text="TYPE is cron, event, deadline or idle; WHEN a line of cron, a condition or a time, in "
    "quotes: mesh trigger add cron '0 9 * * 1-5' --create 'Review the code'. However many nodes "
    "run, each firing has one effect.",
    answer=f"{_SHOWN}, and `existed` for an identical trigger; a list for a template",
    needs="CREATE",
    errors=(_MISSING, _DENIED, (7, "there are too many")),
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
        errors=(_MISSING, (5, "it is no trigger"), *(() if name == "test" else (_DENIED,))),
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
            help="Which triggers there are, and when they fire next.",
            answer=f"a list of {_SHOWN}",
        ),
        _of_one("test", "Say what a trigger would do, and do nothing."),
        _of_one("pause", "Let a trigger rest."),
        _of_one("resume", "Let it fire again.", "What it has missed meanwhile is not made up for."),
        _of_one("remove", "Take a trigger out.", "What it has created stays."),
    ),
    groups=(("trigger", "What starts work by itself."),),
)
