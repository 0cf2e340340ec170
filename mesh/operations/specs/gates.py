"""Operation specs for gates, the checks that a task must pass before it is completed."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such item")
_DENIED: Final = (6, "permission denied")
_ON: Final = Argument(
    "on",
    option="--on/--under",
    value="ITEM",
    help="The subtree whose tasks must pass the gate. Default: all tasks.",
)
_NAME: Final = Argument("name", required=True, place="NAME", help="The name of the gate.")
_GATE: Final = "`name, of` and the gate's requirements"

FAMILY: Final = Family(
    "gates",
    "Gates",
    (
        Operation(
            "gate_add",
            "mesh.features.policy.gates:add",
            (
                _NAME,
                Argument("run", value="COMMAND", help="A command that must succeed: 'make test'."),
                Argument(
                    "coverage",
                    "int",
                    least=1,
                    most=100,
                    value="N",
                    help="Minimum line coverage, in percent.",
                ),
                Argument(
                    "report",
                    value="FILE",
                    bytes_max=1_024,
                    help="The path of the test coverage report, in lcov format.",
                ),
                Argument(
                    "complexity",
                    "int",
                    least=1,
                    value="N",
                    help="Maximum cyclomatic complexity of a function.",
                ),
                Argument("lines", "int", least=1, value="N", help="Maximum lines in a function."),
                Argument(
                    "documented",
                    "flag",
                    default=False,
                    help="Require documentation of public functions.",
                ),
                Argument(
                    "review",
                    value="PROMPT",
                    bytes_max=16_000,
                    help="Require an agent's review with these instructions; see `mesh work "
                    "--checks --agent`.",
                ),
                Argument(
                    "human",
                    "flag",
                    default=False,
                    help="Require a person's approval with `mesh review`.",
                ),
                Argument(
                    "where",
                    value="CONDITION",
                    help="Apply the gate only to tasks that match this condition.",
                ),
                _ON,
            ),
            effect="write",
            help="Add a gate: a check that tasks must pass before they are completed.",
            answer=_GATE,
            needs="PLAN",
            errors=(_MISSING, _DENIED),
        ),
        Operation(
            "gate_list",
            "mesh.features.policy.gates:list_",
            (_ON._replace(help=("List the gates that apply in this subtree. Default: all.")),),
            effect="read",
            help="List the gates, and the tasks completed without passing them.",
            answer="`gates`, a list of " + _GATE + "; `unattested`, a list of `id, short, title`",
            errors=(_MISSING,),
        ),
        Operation(
            "gate_remove",
            "mesh.features.policy.gates:remove",
            (_NAME, _ON),
            effect="write",
            help="Remove a gate, so that tasks no longer have to pass it.",
            answer="the removed gate",
            needs="PLAN",
            errors=((3, "no such gate"), _DENIED),
        ),
        Operation(
            "gate_check",
            "mesh.features.tasks.review:gate_check",
            (
                Argument(
                    "node",
                    place="TASK",
                    help=(
                        "The task whose checks to run. Default: the task that `mesh work` started "
                        "this command for."
                    ),
                ),
                Argument(
                    "all",
                    "flag",
                    default=False,
                    help="Run the checks on all files, not only on those that the task changed.",
                ),
            ),
            acts=True,
            effect="read",
            help="Run a task's gates in the current folder.",
            text=(
                "If the task's work was submitted with `mesh done`, this checks its commit and "
                "records the outcome: the task is accepted, or sent back with the findings. "
                "Otherwise nothing is recorded. It executes the gates' commands, and with them "
                "any tests that agents wrote."
            ),
            answer="`id, title, is_check, commit, findings, status`",
            errors=(_MISSING, (5, "a gate failed"), (7, "the commit has not arrived yet")),
        ),
        Operation(
            "gate_verdict",
            "mesh.features.tasks.review:gate_verdict",
            (
                Argument(
                    "node",
                    required=True,
                    help=(
                        "The verification task, which was created to run the gates on another "
                        "task's work."
                    ),
                ),
                Argument(
                    "findings",
                    "texts",
                    default=(),
                    help=(
                        "The problems that the gates found in a task's delivery. Omit this if it "
                        "passed."
                    ),
                ),
                Argument(
                    "reviewed", "texts", default=(), help="The gates that an agent has reviewed."
                ),
                Argument(
                    "commit",
                    bytes_max=64,
                    help="The delivery's git commit on which the gates were run.",
                ),
            ),
            acts=True,
            effect="write",
            is_command=False,
            help="Record whether a task's delivery passed its gates.",
            answer="the task that was checked",
            needs="APPROVE and CLAIM",
            errors=(_MISSING, (5, "the task is not a check"), _DENIED),
        ),
    ),
    groups=(("gate", "Manage the checks that tasks must pass."),),
)
