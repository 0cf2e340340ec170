"""Operations on the commits of tasks. Most are steps of `mesh work --land` and `mesh land`."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_PACKAGE: Final = "mesh.features.landing"
_NAME_BYTES_MAX: Final = 256


def _text(name: str, help_: str, *, required: bool = False) -> Argument:
    return Argument(name, required=required, bytes_max=_NAME_BYTES_MAX, help=help_)


_TASK: Final = Argument("node", required=True, place="TASK", help="The task.")
_REPOSITORY: Final = _text("repository", "The first commit of the caller's repository.")
_BRANCH: Final = _text("branch", "The target branch.", required=True)
_VIA: Final = _text("via", "`mesh`, or the name of a git remote.")
_DELIVERED: Final = _text("commit", "Refuse unless this is the delivered commit.")
_PROCESS: Final = Argument(
    "process", bytes_max=128, help="Release the claim when this process exits."
)
_ROLE: Final = (_REPOSITORY._replace(required=True), _BRANCH)
_FILE: Final = _text("file", "The id of the bundle that ends at the commit.")
_NO_TASK: Final = (3, "no such task")
_NOT_LANDING: Final = (4, "it is not waiting to land, or another lander holds it")
_NOT_LANDER: Final = (4, "another node holds the role")
_DENIED: Final = (6, "permission denied")


def _read(name: str, handler: str, help_: str, answer: str, *arguments: Argument) -> Operation:
    return Operation(
        name,
        f"{_PACKAGE}.{handler}",
        arguments,
        help_,
        answer=answer,
        effect="read",
        is_command=False,
    )


def _write(
    name: str,
    handler: str,
    help_: str,
    refusal: tuple[int, str],
    *arguments: Argument,
    answer: str = "the task",
) -> Operation:
    step = _read(name, handler, help_, answer, *arguments)
    return step._replace(effect="write", needs="CLAIM and WRITE", errors=(refusal, _DENIED))


_DIFF: Final = Operation(
    "diff",
    f"{_PACKAGE}.diff:diff",
    (_TASK,),
    effect="read",
    help="Show the change that was made for a task.",
    text="The patch and the output of the landing check come from files attached to the task.",
    answer="`id, short, title, target, via, base, commit, patch, truncated, unavailable`, "
    "`check` (`command, passed, output`) and `landed` (`branch, commit, merged, term`)",
    errors=((3, "no such task, or no commit is recorded on it"),),
    is_by_hand=True,
    may="read",
    subtree=("node",),
)

_LINK: Final = Operation(
    "link",
    f"{_PACKAGE}.link:link",
    (
        _TASK._replace(place="ITEM", help="The project."),
        _text("repository", "The first commit of its repository; none removes the link.")._replace(
            is_typed=False
        ),
    ),
    effect="write",
    help="Link this git repository to a project.",
    answer="the project",
    needs="WRITE",
    errors=((3, "no such item"), _DENIED),
    is_by_hand=True,
)

_STEPS: Final = (
    _write(
        "change_begin",
        "changes:begin",
        "Start work on a claimed task in a worktree, and record its target branch.",
        (4, "the caller does not hold the task"),
        _TASK,
        _REPOSITORY,
        _text("target", "The branch on which the task must land."),
        _VIA,
        Argument("checked", "flag", default=False, help="Whether landing needs a check."),
        answer="`branch, change, prerequisites`",
    ),
    _write(
        "change_record",
        "changes:record",
        "Record the latest commit of the caller's attempt.",
        (4, "the latest attempt is not the caller's"),
        _TASK,
        _REPOSITORY,
        _text("base", "The commit against which the change is measured.", required=True),
        _text("commit", "The commit.", required=True),
        Argument("notes", bytes_max=12_000, help="Text to add to the agent's own result."),
        answer="`repository, base, commit, by`",
    ),
    _read(
        "landing_queue",
        "queue:list_",
        "List the approved deliveries for a branch, by priority and then by age.",
        "a list of `id, short, title, key, commit, by, needs_check, is_held`",
        _BRANCH,
        _REPOSITORY,
        _VIA,
        _text("instead_of", "Also list the deliveries for this branch."),
        Argument("under", help="Only tasks in this subtree."),
    ),
    _write(
        "landing_claim",
        "queue:claim",
        "Claim a delivery in order to land it.",
        _NOT_LANDING,
        _TASK,
        _DELIVERED,
        _PROCESS,
    ),
    _write(
        "landing_release",
        "queue:release",
        "Release a delivery without a decision.",
        _NO_TASK,
        _TASK,
    ),
    _write(
        "landing_accept",
        "queue:accept",
        "Complete a task whose delivery is on the target branch.",
        _NOT_LANDING,
        _TASK,
        _BRANCH,
        _text("commit", "The merge commit, or the tip if nothing was merged.", required=True),
        _text("merged", "The commit that was merged."),
    ),
    _write(
        "landing_reject",
        "queue:reject",
        "Return a delivery to an agent. This uses an attempt.",
        _NOT_LANDING,
        _TASK,
        _DELIVERED,
        Argument("reason", required=True, bytes_max=32_000, help="What the next attempt must fix."),
    ),
    _write(
        "landing_reopen",
        "role:reopen",
        "Return a task that a superseded lander has landed to the stage landing.",
        _NOT_LANDER,
        _TASK,
        _text("commit", "The commit as which it was landed.", required=True),
    ),
    _read(
        "lander_show",
        "role:show",
        "Show which node lands on a branch without a git server, and the branch's bundles.",
        "`folder, epoch, holder, is_mine, handover, segments, superseded, superseded_writes`",
        *_ROLE,
    ),
    _write(
        "lander_assume",
        "role:assume",
        "Make this node the only writer of a branch.",
        _NOT_LANDER,
        *_ROLE,
        Argument("take_over", "flag", default=False, help="Take the role from another node."),
        _text("commit", "The accepted tip. Without it, only check that the role may be taken."),
        _FILE,
        answer="as `lander_show`",
    ),
    _write(
        "lander_advance",
        "role:advance",
        "Advance a branch whose role this node holds.",
        _NOT_LANDER,
        *_ROLE,
        _text("onto", "The tip that the caller expects.", required=True),
        _text("commit", "The new tip.", required=True),
        _FILE,
        Argument("keep", "int", default=1, least=1, most=64, help="Bundles that precede it."),
        answer="`advanced`",
    ),
    _read(
        "lander_audit",
        "role:audit",
        "List the tasks that earlier holders of the role have landed.",
        "a list of `id, short, title, commit`",
        *_ROLE,
    ),
)

FAMILY: Final = Family("landing", "Git", (_DIFF, _LINK, *_STEPS))
