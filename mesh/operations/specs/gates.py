"""Rows: operations on gates, which say what must hold before a task counts as completed."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such Worknode")
_DENIED: Final = (6, "no capability covers it")
_ON: Final = Argument("on", value="NODE", help="For the tasks below it. Default: all tasks.")
_NAME: Final = Argument("name", required=True, place="NAME", help="What it is called.")
_GATE: Final = "`name, of`, and what it asks for"

FAMILY: Final = Family(
    "gates",
    "Gates",
    (
        Operation(
            "gate_add",
            "mesh.features.policy.gates:add",
            (
                _NAME,
                Argument("run", value="COMMAND", help="This must end well: 'make test'."),
                Argument(
                    "coverage", "int", least=1, most=100, value="N", help="Percent of the lines."
                ),
                Argument(
                    "report", value="FILE", bytes_max=1_024, help="Where they are counted, as lcov."
                ),
                Argument(
                    "complexity", "int", least=1, value="N", help="Of each function, at most."
                ),
                Argument("lines", "int", least=1, value="N", help="Of each function, at most."),
                Argument(
                    "documented", "flag", default=False, help="Each public function says what for."
                ),
                Argument("human", "flag", default=False, help="Require a person's `mesh review`."),
                Argument("where", value="CONDITION", help="Only for tasks of which this is true."),
                _ON,
            ),
            effect="write",
            help="Say what must hold before a task counts as completed.",
            answer=_GATE,
            needs="PLAN",
            errors=(_MISSING, _DENIED),
        ),
        Operation(
            "gate_list",
            "mesh.features.policy.gates:list_",
            (_ON._replace(help="What holds for this and below it. Default: all."),),
            effect="read",
            help="Which gates there are, and what was completed without passing them.",
            answer="`gates`, a list of " + _GATE + "; `unattested`, a list of `id, short, title`",
            errors=(_MISSING,),
        ),
        Operation(
            "gate_remove",
            "mesh.features.policy.gates:remove",
            (_NAME, _ON),
            effect="write",
            help="Take a gate out.",
            answer="what it was",
            needs="PLAN",
            errors=((3, "no such gate"), _DENIED),
        ),
        Operation(
            "gate_check",
            "mesh.features.tasks.review:gate_check",
            (
                Argument("node", place="NODE", help="The task. Default: that of `mesh work`."),
                Argument(
                    "all", "flag", default=False, help="All files, and not only changed ones."
                ),
            ),
            acts=True,
            effect="read",
            help="Measure what a task has to fulfil, in this folder.",
            text="Of a task that was delivered its commit is measured, and the outcome is written: "
            "it is completed, or goes back with the findings. Else nothing is written. It runs "
            "what the gates say, and the tests that agents wrote.",
            answer="`id, title, is_check, commit, findings, status`",
            errors=(_MISSING, (5, "something does not hold"), (7, "its commit is not here yet")),
        ),
        Operation(
            "gate_verdict",
            "mesh.features.tasks.review:gate_verdict",
            (
                Argument("node", required=True, help="The task that checks another."),
                Argument("findings", "texts", default=(), help="What does not hold."),
                Argument("commit", bytes_max=64, help="The commit that was measured."),
            ),
            acts=True,
            effect="write",
            is_command=False,
            help="What a validator has found.",
            answer="the task that was checked",
            needs="APPROVE and CLAIM",
            errors=(_MISSING, (5, "it checks nothing"), _DENIED),
        ),
    ),
    groups=(("gate", "What must hold before a task counts as completed."),),
)
