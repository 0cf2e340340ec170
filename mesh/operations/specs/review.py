"""Specs of human review, and of pausing a subtree."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such item")
_DENIED: Final = (6, "permission denied")
_ITEM: Final = Argument(
    "node", required=True, place="ITEM", help="The project, swarm or task; / for everything."
)

FAMILY: Final = Family(
    "review",
    "Review and control",
    (
        Operation(
            "review",
            "mesh.features.tasks.review:review",
            (
                Argument(
                    "node",
                    place="TASK",
                    help=(
                        "The task to approve or reject, or a project whose tasks in review to list."
                    ),
                ),
                Argument(
                    "approve",
                    "flag",
                    default=False,
                    help="Approve the work that was submitted for the task.",
                ),
                Argument(
                    "reject",
                    value="TEXT",
                    bytes_max=16_000,
                    help="Reject the work; the next attempt receives TEXT as feedback.",
                ),
                Argument(
                    "commit",
                    value="ID",
                    bytes_max=64,
                    help="Fail unless this git commit is the one that was submitted for review.",
                ),
                Argument("person", "flag", default=False, is_cli_argument=False),
            ),
            effect="write",
            acts=True,
            help="List the tasks in review, or approve or reject one.",
            text=(
                "An approval applies only to the commit that was submitted. A rejection counts as "
                "a failed attempt. Example: `mesh review 4ozx --reject 'Handle the empty list'`."
            ),
            answer="a list of `id, short, title, stage, awaits, gates, by, commit, files, result, "
            "document, subtasks`; with a decision, the task",
            needs="APPROVE and CLAIM for a decision; PLAN and WRITE for one on a breakdown",
            errors=(_MISSING, (5, "it is not in review"), _DENIED),
            may="work",
            subtree=("node",),
        ),
        Operation(
            "pause",
            "mesh.features.tasks.pause:pause",
            (_ITEM,),
            effect="write",
            help="Stop offering the tasks of a subtree to agents.",
            text="Running tasks finish. A task can still be claimed by its id.",
            answer="the item with `running`, the number of its tasks that are still claimed",
            needs="WRITE",
            errors=(_MISSING, _DENIED),
            may="work",
            subtree=("node",),
        ),
        Operation(
            "resume",
            "mesh.features.tasks.pause:resume",
            (_ITEM,),
            effect="write",
            help="Offer the tasks of a paused subtree to agents again.",
            answer="the item",
            needs="WRITE",
            errors=(_MISSING, _DENIED),
            may="work",
            subtree=("node",),
        ),
    ),
)
