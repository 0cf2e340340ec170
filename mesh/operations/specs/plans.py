"""Rows: operations on plans, which say what files may be changed."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such Worknode")
_DENIED: Final = (6, "no capability covers it")
_SHOWN: Final = "`id, short, title, of, phase, phases, agents, files_max`"
_ON: Final = Argument("on", value="NODE", help="For the tasks below it. Default: all tasks.")

FAMILY: Final = Family(
    "plans",
    "Plans",
    (
        Operation(
            "plan_add",
            "mesh.features.policy.plans:add",
            (
                Argument("title", place="TITLE", help="What it is called."),
                Argument(
                    "phase",
                    "texts",
                    default=(),
                    value="NAME:FILES",
                    help="What may be changed in a phase: 'build: src/**, *.md'. Repeatable.",
                ),
                Argument(
                    "agent",
                    "texts",
                    default=(),
                    value="NAME:FILES",
                    help="What one agent may change: 'ada*: src/ui/**'. Repeatable.",
                ),
                Argument(
                    "files", "int", least=1, value="N", help="Files that one task may change."
                ),
                _ON,
            ),
            effect="write",
            help="Say which files may be changed for the tasks below a place.",
            text="It begins with the first phase, and takes the place of the plan that is there.",
            answer=_SHOWN,
            needs="PLAN",
            errors=(_MISSING, _DENIED),
        ),
        Operation(
            "plan_show",
            "mesh.features.policy.plans:show",
            (_ON._replace(help="What holds for this. Default: for the whole mesh."),),
            effect="read",
            help="Which plans hold, the nearest first.",
            answer=f"a list of {_SHOWN}",
            errors=(_MISSING,),
        ),
        Operation(
            "plan_phase",
            "mesh.features.policy.plans:phase",
            (Argument("phase", required=True, place="PHASE", help="The phase, or `end`."), _ON),
            effect="write",
            help="Go to another phase of a plan, or end it.",
            answer=_SHOWN,
            needs="PLAN",
            errors=((3, "there is no plan"), _DENIED),
        ),
        Operation(
            "plan_check",
            "mesh.features.policy.plans:check",
            (
                Argument("paths", "texts", required=True, place="PATH", help="Files."),
                _ON._replace(help="The task. Default: those that you hold."),
                Argument("folder", bytes_max=4_096, is_typed=False, help="Where PATH begins."),
            ),
            effect="write",
            acts=True,
            help="Whether you may change these files now.",
            text="A refusal is told to who plans, as it is where coding agents and git ask.",
            answer="a list of `path, file`: its place in the repository",
            errors=(_MISSING, (5, "plan_violation: the plan does not allow it")),
        ),
    ),
    groups=(("plan", "Which files may be changed, in which phase and by whom."),),
)
