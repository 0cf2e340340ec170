"""Operation specs for dependencies, assignment, requeueing and waiting."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: The longest that one call waits, in seconds. The command repeats the call as needed.
WAIT_S_MAX: Final = 20

_MISSING: Final = (3, "no such item")
_DENIED: Final = (6, "permission denied")

_TASK: Final = Argument(
    "node", required=True, place="TASK", help="The task's id, id prefix or path."
)
_ON: Final = Argument(
    "on",
    required=True,
    place="ON",
    help="The dependency: a task that must be done first.",
    is_multiple=True,
)
_WHO: Final = Argument(
    "who", required=True, place="WHO", help="An agent, a machine or a person.", is_multiple=True
)

_DEP_ADD: Final = Operation(
    "dep_add",
    "mesh.features.tasks.dependencies:add",
    (_TASK, _ON),
    effect="write",
    help="Make a task depend on other tasks.",
    answer="the task with `why` and `waits_for`",
    needs="WRITE",
    errors=(_MISSING, (5, "the dependencies would form a cycle"), _DENIED),
    may="work",
    subtree=("node", "on"),
)

_DEP_REMOVE: Final = Operation(
    "dep_remove",
    "mesh.features.tasks.dependencies:remove",
    (_TASK, _ON),
    effect="write",
    help="Remove dependencies from a task.",
    answer="the task with `why` and `waits_for`",
    needs="WRITE",
    errors=(_MISSING, (5, "the task has no such dependency"), _DENIED),
    may="work",
    subtree=("node", "on"),
)

_DEP_WAIVE: Final = Operation(
    "dep_waive",
    "mesh.features.tasks.dependencies:waive",
    (_TASK, _ON),
    effect="write",
    help="Let a task start although these dependencies are not done.",
    text="Use this for a dependency that has failed permanently or will not be done. It stays on "
    "record, and `mesh dep add` reinstates it.",
    answer="the task with `why` and `waits_for`",
    needs="WRITE",
    errors=(_MISSING, (5, "the task has no such dependency"), _DENIED),
    may="work",
    subtree=("node", "on"),
)

_DEP_TREE: Final = Operation(
    "dep_tree",
    "mesh.features.tasks.dependencies:tree",
    (_TASK,),
    effect="read",
    help="Show a task's direct and indirect dependencies.",
    answer="a list of items, each with its `depth`, `is_open` and `waived`; the task first",
    errors=(_MISSING,),
    may="read",
)

_ARTIFACTS: Final = Operation(
    "artifacts",
    "mesh.features.tasks.dependencies:artifacts",
    (
        _TASK,
        Argument(
            "save",
            value="DIR",
            bytes_max=4_096,
            help=(
                "Save the files that are attached to the task and its dependencies into "
                "this folder."
            ),
        ),
        Argument(
            "force",
            "flag",
            default=False,
            help="With --save, overwrite files that already exist in the folder.",
        ),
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
        Argument("remove", "flag", default=False, help="Remove the assignment instead."),
    ),
    effect="write",
    acts=True,
    help="Assign a task to an agent, a machine or a person.",
    text="Assigning does not claim the task: any agent can still claim it first. WHO may be `me`. "
    "`mesh list --mine` lists your assignments.",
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
        Argument(
            "to", required=True, value="WHO", help="The agent or machine that should take the task."
        ),
        Argument("note", value="TEXT", help="A note for the recipient."),
    ),
    effect="write",
    acts=True,
    help="Hand a task that you have claimed to another agent.",
    text="The recipient gets a message and has ten minutes to claim the task before it is offered "
    "to others.",
    answer="the task",
    needs="CLAIM",
    errors=(
        (3, "no such item or recipient"),
        (4, "another agent has claimed it"),
        _DENIED,
    ),
    may="work",
)

_REDRIVE: Final = Operation(
    "redrive",
    "mesh.features.tasks.queue:redrive",
    (
        Argument(
            "node",
            place="ITEM",
            help=("The task to requeue, or a project whose tasks to requeue. Default: everything."),
        ),
    ),
    effect="write",
    help="Requeue failed or expired tasks.",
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
        _TASK._replace(place="ITEM", help="The item's id, id prefix or path."),
        Argument(
            "for",
            default="completed",
            value="STATUS",
            help="The status to wait for; `ready` means that the task can start.",
        ),
        Argument("timeout", value="TIME", help="Give up after this long: 90s, 10m."),
        Argument(
            "seconds",
            "number",
            default=0.0,
            least=0,
            most=WAIT_S_MAX,
            is_cli_argument=False,
            help="How long this call waits.",
        ),
    ),
    effect="read",
    has_custom_command=True,
    help="Wait until an item reaches a status.",
    answer="the item, with `reached`",
    errors=(
        _MISSING,
        (5, "it ended with another status, or the node is not running"),
        (7, "the timeout expired"),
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
    groups=(("dep", "Manage dependencies: add, remove, waive, tree."),),
)
