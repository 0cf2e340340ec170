"""Specs of the commands that users of `gh` and `bd` type. Each is built on the basic operations."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation
from mesh.operations.specs.tasks import TRUST
from mesh.operations.specs.worknodes import ARCHIVE, UPDATE

#: Tasks in one `batch`, so that they fit in one write.
BATCH_MAX: Final = 100
ACTIVITY_MAX: Final = 1_000

_MISSING: Final = (3, "no such item")
_DENIED: Final = (6, "permission denied")
_ITEMS: Final = Argument(
    "node", required=True, place="ITEM", help="The item's id, id prefix or path.", is_multiple=True
)
_REASON: Final = Argument(
    "reason",
    option="-r/--reason/--comment",
    value="TEXT",
    help="The reason, which is stored on the item.",
)


def _write(name: str, help_: str, *arguments: Argument, text: str = "") -> Operation:
    return Operation(
        name,
        f"mesh.features.tasks.shortcuts:{name}",
        (_ITEMS, *arguments),
        effect="write",
        acts=True,
        help=help_,
        text=text,
        answer="the item",
        needs="WRITE",
        errors=(_MISSING, (5, "its state does not allow it"), _DENIED),
        may="work",
        subtree=("node",),
    )


FAMILY: Final = Family(
    "shortcuts",
    "Everyday shortcuts",
    (
        _write(
            "close",
            "Complete a task, or close any other item.",
            _REASON,
            Argument(
                "duplicate_of",
                value="TASK",
                help="Cancel the task as a duplicate of this other task.",
            ),
            Argument("person", "flag", default=False, is_cli_argument=False),
            Argument("process", bytes_max=128, is_cli_argument=False),
            Argument("folder", bytes_max=4_096, is_cli_argument=False),
            text="On a task this is `mesh done`. The dependants of a duplicate wait for the "
            "original instead. Example: `mesh close 4ozx --reason 'Fixed in 1.2'`.",
        )._replace(subtree=("node", "duplicate_of"), needs="WRITE and CLAIM"),
        _write("reopen", "Reopen a finished, failed or cancelled item.", _REASON),
        _write("cancel", "Cancel a task; an agent that is working on it is told to stop.", _REASON),
        _write(
            "defer",
            "Stop offering a task to agents until a later time.",
            Argument(
                "until",
                required=True,
                value="WHEN",
                help="When to offer the task again: monday, in 3 days, or now.",
            ),
            text="If you have claimed the task, it is released.",
        ),
        UPDATE._replace(
            name="edit",
            sent_as="update",
            help="Change an item's fields, or open its description in an editor.",
            text="Without options, at a terminal, it opens the description in your editor.",
        ),
        ARCHIVE._replace(
            name="delete",
            sent_as="archive",
            help="Archive an item; nothing is erased.",
            text="`mesh unarchive` restores it.",
        ),
        _write("unarchive", "Restore an archived item to where it was."),
        Operation(
            "why",
            "mesh.features.reporting.handlers:why",
            (
                Argument(
                    "node", required=True, place="TASK", help="The task's id, id prefix or path."
                ),
                TRUST,
            ),
            effect="read",
            acts=True,
            help=("Explain why a task waits, following its blockers to the root cause."),
            answer="a list of `id, short, title, stage, why, wait, depth`; the first is the task",
            errors=(_MISSING,),
            may="read",
            subtree=("node",),
        ),
        Operation(
            "log",
            "mesh.features.query.activity:log",
            (
                Argument(
                    "node",
                    place="ITEM",
                    help="Show only the activity of this item and its subtree.",
                ),
                Argument(
                    "since",
                    value="WHEN",
                    help="Show only activity since this time: 2h, yesterday, monday, 2026-12-01.",
                ),
                Argument(
                    "limit",
                    "int",
                    option="-n/--limit",
                    default=30,
                    least=1,
                    most=ACTIVITY_MAX,
                    help="The maximum number of events. Default: 30.",
                ),
            ),
            effect="read",
            help="Show recent activity, newest first.",
            text="`mesh history ITEM` shows every write to one item.",
            answer="a list of `at, by, action, fields, id, short, title`",
            errors=(_MISSING,),
            may="read",
            subtree=("node",),
        ),
        Operation(
            "batch",
            "mesh.features.tree.batch:batch",
            (
                Argument(
                    "plan", place="JSON", file="plan", help="The tasks to create, as a JSON array."
                ),
                Argument(
                    "under",
                    option="--under/--parent",
                    value="ITEM",
                    help="The item to create the tasks under.",
                ),
            ),
            effect="write",
            help="Create several tasks with subtasks and dependencies in one atomic step.",
            text="The plan is a JSON array, given as the argument or with `--file -`. Each task "
            "has a `title`, and may have `subtasks`, any fields, a `ref` that names it within the "
            "plan, and `after`: refs, titles in the plan or existing ids. Example: `mesh batch "
            '\'[{"title": "Schema"}, {"title": "API", "after": ["Schema"], "priority": 1}]\'`.',
            answer="a list of `id, short, title, ref, depth`",
            needs="CREATE",
            errors=(_MISSING, (5, "the dependencies form a cycle"), _DENIED),
            may="work",
            subtree=("under",),
        ),
    ),
)
