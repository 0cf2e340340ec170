"""Operation specs for plans, which restrict the files that tasks may change."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such item")
_DENIED: Final = (6, "permission denied")
_SHOWN: Final = "`id, short, title, of, phase, phases, agents, files_max, auto`"
_ON: Final = Argument(
    "on",
    option="--on/--under",
    value="ITEM",
    help="The subtree whose tasks the plan applies to. Default: all tasks.",
)

FAMILY: Final = Family(
    "plans",
    "Plans",
    (
        Operation(
            "plan_add",
            "mesh.features.policy.plans:add",
            (
                Argument(
                    "title",
                    place="TITLE",
                    help="The plan's title.",
                ),
                Argument(
                    "phase",
                    "texts",
                    default=(),
                    value="NAME:FILES",
                    help=(
                        "A phase of the work and the files that may be changed in it: 'build: "
                        "src/**, *.md'. Repeatable."
                    ),
                ),
                Argument(
                    "agent",
                    "texts",
                    default=(),
                    value="NAME:FILES",
                    help="An agent and the files it may change: 'ada*: src/ui/**'. Repeatable.",
                ),
                Argument(
                    "files",
                    "int",
                    least=1,
                    value="N",
                    help="The maximum number of files that one task may change.",
                ),
                Argument(
                    "no_delete", "flag", default=False, help="Forbid deleting or renaming files."
                ),
                Argument(
                    "keep",
                    "texts",
                    default=(),
                    value="FILES",
                    help="Forbid deleting or renaming these files: 'tests/**'. Repeatable.",
                ),
                Argument(
                    "auto",
                    "flag",
                    default=False,
                    help=(
                        "Advance to the next --phase when all tasks labelled with the current one "
                        "are finished."
                    ),
                ),
                _ON,
            ),
            effect="write",
            help="Restrict which files the tasks in a subtree may change.",
            text="The plan starts in its first phase and replaces any existing plan on that item.",
            answer=_SHOWN,
            needs="PLAN",
            errors=(_MISSING, _DENIED),
        ),
        Operation(
            "plan_show",
            "mesh.features.policy.plans:show",
            (_ON._replace(help=("Show the plans that apply to this item. Default: the root.")),),
            effect="read",
            help="Show the plans of an item and its ancestors, nearest first.",
            answer=f"a list of {_SHOWN}",
            errors=(_MISSING,),
        ),
        Operation(
            "plan_phase",
            "mesh.features.policy.plans:phase",
            (
                Argument(
                    "phase",
                    required=True,
                    place="PHASE",
                    help=(
                        "The phase of the project to switch to, such as design or build, which "
                        "decides the files that tasks may change; `end` lifts the restrictions."
                    ),
                ),
                _ON,
            ),
            effect="write",
            help=(
                "Switch to another phase of the project, such as design or build, in "
                "which tasks may change other files."
            ),
            answer=_SHOWN,
            needs="PLAN",
            errors=((3, "there is no plan"), _DENIED),
        ),
        Operation(
            "plan_check",
            "mesh.features.policy.plans:check",
            (
                Argument("paths", "texts", required=True, place="PATH", help="The files to check."),
                Argument(
                    "deleted",
                    "texts",
                    default=(),
                    value="PATH",
                    help="A file that the change deletes or renames. Repeatable.",
                ),
                _ON._replace(
                    help=(
                        "The task whose plans to check against. Default: the tasks that you have "
                        "claimed."
                    )
                ),
                Argument(
                    "folder",
                    bytes_max=4_096,
                    is_cli_argument=False,
                    help="The base of relative paths.",
                ),
            ),
            effect="write",
            acts=True,
            help="Check whether your task's plan lets you change these files.",
            text="A violation is reported to the planner, as it is by the coding agent and git "
            "hooks.",
            answer="a list of `path, file`; `file` is the path within the repository",
            errors=(_MISSING, (5, "plan_violation: the plan does not allow it")),
        ),
    ),
    groups=(("plan", "Restrict which files may be changed, by phase and agent."),),
)
