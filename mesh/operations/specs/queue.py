"""Rows: operations on what waits: dependencies, assignments, tasks that failed, and waiting."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: The longest that one call waits; the command asks again until it has an answer.
WAIT_S_MAX: Final = 20

_MISSING: Final = (3, "no such Worknode")
_DENIED: Final = (6, "no capability covers it")

_TASK: Final = Argument("node", required=True, place="NODE", help="The task.")
_ON: Final = Argument("on", required=True, place="ON", help="What it waits for.", is_several=True)
_WHO: Final = Argument(
    "who", required=True, place="WHO", help="An agent, a machine or a person.", is_several=True
)

_DEP_ADD: Final = Operation(
    "dep_add",
    "mesh.features.tasks.dependencies:add",
    (_TASK, _ON),
    effect="write",
    help="Have a task wait for others.",
    answer="the task with `why` and `waits_for`",
    needs="WRITE",
    errors=(_MISSING, (5, "they wait for it already"), _DENIED),
    may="work",
    subtree=("node", "on"),
)

_DEP_REMOVE: Final = Operation(
    "dep_remove",
    "mesh.features.tasks.dependencies:remove",
    (_TASK, _ON),
    effect="write",
    help="Have it wait for them no longer.",
    answer="the task with `why` and `waits_for`",
    needs="WRITE",
    errors=(_MISSING, (5, "it does not wait for them"), _DENIED),
    may="work",
    subtree=("node", "on"),
)

_DEP_WAIVE: Final = Operation(
    "dep_waive",
    "mesh.features.tasks.dependencies:waive",
    (_TASK, _ON),
    effect="write",
    help="Let a task begin although they are not done.",
    text="For what has failed for good, or will not be done. The dependency stays on record; "
    "`mesh dep add` makes it count again.",
    answer="the task with `why` and `waits_for`",
    needs="WRITE",
    errors=(_MISSING, (5, "it does not wait for them"), _DENIED),
    may="work",
    subtree=("node", "on"),
)

_DEP_TREE: Final = Operation(
    "dep_tree",
    "mesh.features.tasks.dependencies:tree",
    (_TASK,),
    effect="read",
    help="What it waits for, and what that waits for.",
    answer="a list of Worknodes, each with its `depth`, `is_open` and `waived`; the task first",
    errors=(_MISSING,),
    may="read",
)

_ARTIFACTS: Final = Operation(
    "artifacts",
    "mesh.features.tasks.dependencies:artifacts",
    (
        _TASK,
        Argument("save", value="DIR", bytes_max=4_096, help="Save the files into this folder."),
        Argument("force", "flag", default=False, help="Replace existing files there."),
    ),
    effect="read",
    help="Show the results, documents and files of a task and of its dependencies.",
    text="Those of the task itself come last. With --save, the files of each dependency go into a "
    "subfolder named by its id.",
    answer="a list of `task, title, kind, document, by, at, branch, text, file, path`",
    errors=(_MISSING, (4, "a different file has that path"), (7, "a file is not reachable")),
    may="read",
)

_ASSIGN: Final = Operation(
    "assign",
    "mesh.features.tasks.queue:assign",
    (
        _TASK,
        _WHO,
        Argument("remove", "flag", default=False, help="Take it off their lists instead."),
    ),
    effect="write",
    acts=True,
    help="Say who is to do a task.",
    text="Assigned is not claimed: whoever takes it first has it. `mesh list --mine` has what is "
    "assigned to who asks, who may call himself `me`.",
    answer="the task",
    needs="WRITE",
    errors=(_MISSING, _DENIED),
    may="work",
    subtree=("node",),
)

_HANDOFF: Final = Operation(
    "handoff",
    "mesh.features.tasks.queue:handoff",
    (
        _TASK,
        Argument("to", required=True, value="WHO", help="An agent or a machine."),
        Argument("note", value="TEXT", help="What they should know."),
    ),
    effect="write",
    acts=True,
    help="Give a task that one holds to somebody else.",
    text="They are told by a message, and have ten minutes to claim it before others are offered "
    "it.",
    answer="the task",
    needs="CLAIM",
    errors=(
        (3, "no such Worknode, or nobody is called so"),
        (4, "somebody else holds it"),
        _DENIED,
    ),
    may="work",
)

_REDRIVE: Final = Operation(
    "redrive",
    "mesh.features.tasks.queue:redrive",
    (Argument("node", place="NODE", help="A task, or what they stand below. Default: all."),),
    effect="write",
    help="Offer again what has failed for good or has expired.",
    answer="a list of the tasks",
    needs="WRITE",
    errors=(_MISSING, (5, "the task has neither failed nor expired"), _DENIED),
    may="work",
    subtree=("node",),
)

_WAIT: Final = Operation(
    "wait",
    "mesh.features.tasks.queue:wait",
    (
        _TASK._replace(help="The Worknode."),
        Argument(
            "for",
            default="completed",
            value="STATUS",
            help="`ready` is when it can be started.",
        ),
        Argument("timeout", value="TIME", help="Wait no longer than 90s, 10m, …"),
        Argument(
            "seconds",
            "number",
            default=0.0,
            least=0,
            most=WAIT_S_MAX,
            is_typed=False,
            help="How long this call waits.",
        ),
    ),
    effect="read",
    is_by_hand=True,
    help="Wait until a Worknode has a status.",
    answer="the Worknode, with `reached`",
    errors=(
        _MISSING,
        (5, "it has ended otherwise, or the node is not running"),
        (7, "the time is over"),
    ),
    may="read",
    subtree=("node",),
)

FAMILY: Final = Family(
    "queue",
    "Queue",
    (
        _ASSIGN,
        _HANDOFF,
        _WAIT,
        _REDRIVE,
        _ARTIFACTS,
        _DEP_ADD,
        _DEP_REMOVE,
        _DEP_WAIVE,
        _DEP_TREE,
    ),
    groups=(("dep", "What a task waits for: add, remove, waive, tree."),),
)
