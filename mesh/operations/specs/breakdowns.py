"""Operation specs for goals, which an agent breaks down into subtasks."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such item")
SUBTASKS: Final = Argument(
    "subtasks",
    value="JSON",
    bytes_max=500_000,
    help="Propose these subtasks for a goal, instead of completing it.",
)

FAMILY: Final = Family(
    "breakdowns",
    "Goals",
    (
        Operation(
            "breakdown_approval",
            "mesh.features.tasks.breakdown:set_approval",
            (
                Argument(
                    "setting",
                    place="SETTING",
                    choices=("on", "off"),
                    help="Turn the approval on or off. Without it, the setting is shown.",
                ),
                Argument(
                    "on",
                    option="--on/--under",
                    value="ITEM",
                    help="The project or goal. Default: all.",
                ),
                Argument("person", "flag", default=False, is_cli_argument=False),
            ),
            effect="write",
            acts=True,
            help="Show or set whether the breakdown of a goal waits for a person.",
            text="The nearest setting applies, and the default is `on`. With `off`, the first node "
            "that has the permission PLAN approves a valid breakdown.",
            answer="`id, short, title, required`",
            needs="PLAN and WRITE to set it",
            errors=(_MISSING, (6, "permission denied")),
        ),
        Operation(
            "breakdown_check",
            "mesh.features.tasks.breakdown:check",
            (
                Argument("node", required=True, place="TASK", help="The goal."),
                SUBTASKS._replace(required=True, help="The subtasks to validate."),
            ),
            effect="read",
            is_command=False,
            help="Validate a breakdown of a goal, without proposing it.",
            answer="a list of errors",
            errors=(_MISSING,),
        ),
    ),
    groups=(("breakdown", "Control how goals are broken down into subtasks."),),
)
