"""Operation specs for escalation: notifying people when work is stuck."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such item")
_DENIED: Final = (6, "permission denied")
_SHOWN: Final = "`of, said_at, path, open`; `path` is a list of `whom, after_s`, `open` a list of "
_OPEN: Final = "`id, short, title, about, since, called`"

FAMILY: Final = Family(
    "escalation",
    "Escalation",
    (
        Operation(
            "escalate",
            "mesh.features.automation.escalation:escalate",
            (
                Argument("node", required=True, place="TASK", help="The stuck task."),
                Argument("reason", value="TEXT", help="A description of the help that is needed."),
            ),
            effect="write",
            acts=True,
            help=(
                "Ask for help with a stuck task by notifying the escalation contacts one "
                "after another."
            ),
            text="The escalation ends when the task is done, or with `mesh escalation end`.",
            answer="the escalation, an item of kind `alert`",
            needs="CREATE",
            errors=(_MISSING, (5, "no escalation path is set"), _DENIED),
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
                    help=(
                        "The agents, machines or people to notify, in order, named as for `mesh "
                        "tell`. The last must be a person: @anna."
                    ),
                ),
                Argument(
                    "every",
                    value="TIME",
                    default="2h",
                    help=(
                        "How long to wait for help with stuck work before notifying the next "
                        "contact."
                    ),
                ),
                Argument(
                    "on",
                    option="--on/--under",
                    value="ITEM",
                    help=(
                        "The subtree whose stuck work these contacts are notified about. Default: "
                        "the whole tree."
                    ),
                ),
            ),
            effect="write",
            help="Set the contacts to notify, in order, when work is stuck.",
            answer=_SHOWN + _OPEN,
            needs="WRITE",
            errors=(_MISSING, _DENIED),
            may="work",
        ),
        Operation(
            "escalation_show",
            "mesh.features.automation.escalation:show",
            (
                Argument(
                    "node",
                    place="ITEM",
                    help=(
                        "Show who is notified about stuck work in this item's subtree. Default: "
                        "the whole mesh."
                    ),
                ),
            ),
            effect="read",
            help="Show who is notified when work is stuck, and the open escalations.",
            answer=_SHOWN + _OPEN,
            errors=(_MISSING,),
            may="read",
        ),
        Operation(
            "escalation_end",
            "mesh.features.automation.escalation:end",
            (
                Argument(
                    "alert",
                    required=True,
                    place="ALERT",
                    help="The id of the escalation to end, as given in its notification.",
                ),
                Argument("note", value="TEXT", help="A note on how the problem was resolved."),
            ),
            effect="write",
            help="End an escalation, so that no further contact is notified.",
            answer="the escalation",
            needs="WRITE",
            errors=(_MISSING, (5, "the item is not an escalation"), _DENIED),
            may="work",
        ),
    ),
    groups=(("escalation", "Manage who is notified when work is stuck."),),
)
