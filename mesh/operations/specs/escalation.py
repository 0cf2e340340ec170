"""Rows: operations that call people when work is stuck."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such Worknode")
_DENIED: Final = (6, "no capability covers it")
_SHOWN: Final = "`of, said_at, path, open`; `path` is a list of `whom, after_s`, `open` one of "
_OPEN: Final = "`id, short, title, about, since, called`"

FAMILY: Final = Family(
    "escalation",
    "Calling people",
    (
        Operation(
            "escalate",
            "mesh.features.automation.escalation:escalate",
            (
                Argument("node", required=True, place="NODE", help="What is stuck."),
                Argument("reason", value="TEXT", help="What is needed."),
            ),
            effect="write",
            acts=True,
            help="Call people for a task that is stuck, one after the other.",
            text="It ends when the task is done, or by `mesh escalation end`.",
            answer="the escalation: a Worknode of kind `alert`",
            needs="CREATE",
            errors=(_MISSING, (5, "nobody has said whom to call"), _DENIED),
            may="work",
        ),
        Operation(
            "escalation_set",
            "mesh.features.automation.escalation:set_",
            (
                Argument(
                    "whom",
                    "texts",
                    required=True,
                    place="WHOM",
                    help="As for `mesh tell`; the last one is a person: @anna.",
                ),
                Argument("every", value="TIME", default="2h", help="From one to the next."),
                Argument("on", value="NODE", help="For what is below it. Default: everything."),
            ),
            effect="write",
            help="Say whom to call when work is stuck, in which order.",
            answer=_SHOWN + _OPEN,
            needs="WRITE",
            errors=(_MISSING, _DENIED),
            may="work",
        ),
        Operation(
            "escalation_show",
            "mesh.features.automation.escalation:show",
            (Argument("node", place="NODE", help="Default: the whole mesh."),),
            effect="read",
            help="Who is called, and what for now.",
            answer=_SHOWN + _OPEN,
            errors=(_MISSING,),
            may="read",
        ),
        Operation(
            "escalation_end",
            "mesh.features.automation.escalation:end",
            (
                Argument("alert", required=True, place="ALERT", help="As the message names it."),
                Argument("note", value="TEXT", help="What was done."),
            ),
            effect="write",
            help="Say that somebody sees to it, so that nobody else is called.",
            answer="the escalation",
            needs="WRITE",
            errors=(_MISSING, (5, "it is none"), _DENIED),
            may="work",
        ),
    ),
    groups=(("escalation", "Whom to call when work is stuck."),),
)
