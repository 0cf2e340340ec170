"""Operations on the commits of tasks. Most are steps of `mesh work --land` and `mesh land`."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation
from mesh.operations.specs.landing_policy import POLICY_STEPS
from mesh.operations.specs.pull_requests import PULL_REQUEST_STEPS

_PACKAGE: Final = "mesh.features.landing"
_NAME_BYTES_MAX: Final = 256


def _text(name: str, help_: str, *, required: bool = False) -> Argument:
    return Argument(name, required=required, bytes_max=_NAME_BYTES_MAX, help=help_)


_TASK: Final = Argument(
    "node", required=True, place="TASK", help="The task's id, id prefix or path."
)
_REPOSITORY: Final = _text(
    "repository", "The id of the first commit of the caller's repository, which identifies it."
)
_BRANCH: Final = _text(
    "branch", "The git branch that the work of finished tasks is merged into.", required=True
)
_VIA: Final = _text(
    "via",
    (
        "How machines exchange commits: `mesh` for directly between nodes, or the "
        "name of a git remote."
    ),
)
_DELIVERED: Final = _text(
    "commit", "Refuse unless this is the commit that was submitted for the task."
)
_PROCESS: Final = Argument(
    "process",
    bytes_max=128,
    help=(
        "The OS process that is merging the task's work. If it exits, the task "
        "returns to the queue of work to be merged."
    ),
)
_SELECTION: Final = (
    _BRANCH,
    _REPOSITORY,
    _VIA,
    _text("instead_of", "Include the tasks for this other branch."),
    _text("under", "Include only the tasks in this subtree."),
)
_ROLE: Final = (_REPOSITORY._replace(required=True), _BRANCH)
_FILE: Final = _text(
    "file",
    (
        "The id of the uploaded git bundle from which other nodes fetch the "
        "branch's new commits when there is no git server."
    ),
)
_TREE: Final = _text("tree", "The tree of the commit.")
_COMMAND: Final = Argument("command", bytes_max=4_000, help="The check, with secrets masked.")
_NO_TASK: Final = (3, "no such task")
_NOT_LANDING: Final = (4, "it is not waiting to be merged, or another process is merging it")
_NOT_LANDER: Final = (4, "another node is in charge of merging into the branch")
_DENIED: Final = (6, "permission denied")


def _flag(name: str, help_: str) -> Argument:
    return Argument(name, "flag", default=False, help=help_)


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
    race: str,
) -> Operation:
    step = _read(name, handler, help_, answer, *arguments)
    return step._replace(
        effect="write", race=race, needs="CLAIM and WRITE", errors=(refusal, _DENIED)
    )


_DIFF: Final = Operation(
    "diff",
    "mesh.features.reporting.handlers:diff",
    (_TASK,),
    effect="read",
    help="Show the code change that was made for a task.",
    text="The patch and the output of the landing check come from files attached to the task.",
    answer="`id, short, title, target, via, base, commit, patch, truncated, unavailable`, "
    "`check` (`command, passed, output`), `landed` (`branch, commit, merged, term`), `landing` and "
    "`flags`",
    errors=((3, "no such task, or no commit is recorded on it"),),
    has_custom_command=True,
    may="read",
    subtree=("node",),
)

_LINK: Final = Operation(
    "link",
    f"{_PACKAGE}.link:link",
    (
        _TASK._replace(place="ITEM", help="The project's id, id prefix or path."),
        _text("repository", "The first commit of its repository; none removes the link.")._replace(
            is_cli_argument=False
        ),
    ),
    effect="write",
    race="one_value",
    help="Link this git repository to a project.",
    answer="the project",
    needs="WRITE",
    errors=((3, "no such item"), _DENIED),
    has_custom_command=True,
)

_STEPS: Final = (
    _write(
        "change_begin",
        "changes:begin",
        (
            "Record that work on a claimed task has started in a git worktree, and "
            "which branch it will be merged into."
        ),
        (4, "the caller has not claimed the task"),
        _TASK,
        _REPOSITORY,
        _text("target", "The branch that the task's work must be merged into."),
        _VIA,
        _flag("pull_request", "The work must land through a pull request."),
        Argument(
            "protect", "texts", default=(), bytes_max=1_024, help="The worker's --protect patterns."
        ),
        Argument(
            "checked",
            "flag",
            default=False,
            help=(
                "Whether the worker has a test command (--check) that must pass on the "
                "task's work before it is merged and pushed."
            ),
        ),
        _COMMAND,
        answer="`branch, recorded_branch, change, prerequisites, former_bases, waits_for, "
        "is_refused`",
        race="attempt",
    ),
    _write(
        "change_record",
        "changes:record",
        "Record the latest git commit of the caller's work on a task.",
        (4, "the latest attempt is not the caller's"),
        _TASK,
        _REPOSITORY,
        _text(
            "base",
            "The git commit that the work is based on, and is compared with in diffs.",
            required=True,
        ),
        Argument("bases", "texts", default=(), help="The commits that `base` merges, if several."),
        _text("commit", "The latest git commit of the agent's work on the task.", required=True),
        _flag("failed_check", "The commit has failed the check, by its own fault."),
        Argument(
            "tests",
            "texts",
            default=(),
            bytes_max=1_024,
            help="The project's `tests`, if the work edits or removes a file that matches.",
        ),
        _text(
            "patch", "The SHA-256 of the work's patch, by which it counts if it is stored later."
        ),
        Argument(
            "notes",
            bytes_max=12_000,
            help="Text to append to the result summary that the agent reported.",
        ),
        answer="`repository, base, bases, commit, by`",
        race="attempt",
    ),
    _read(
        "landing_credits",
        "credits:show",
        "Return what the commit that lands a task says about it.",
        "`summary, goal, agents, reviewers`",
        _TASK,
    ),
    _read(
        "landing_reverts",
        "reverts:due",
        "List the reverts for a branch whose first commit a lander has yet to make.",
        "a list of `id, short, title, original`",
        *_SELECTION,
    ),
    _read(
        "change_check",
        "delivered:check",
        "Check the files that a delivery would land against its task's plans.",
        "`violations`",
        _TASK,
        Argument("files", "texts", default=(), help="Changed files, from the repository's root."),
        Argument("deleted", "texts", default=(), help="Those of them that are deleted."),
        Argument("count", "int", default=0, least=0, help="The number of all changed files."),
    ),
    _read(
        "landing_queue",
        "queue:list_",
        "List the deliveries that wait to land on a branch: those that landers have claimed, and "
        "then by priority and age.",
        "a list of `id, short, title, key, commit, by, needs_check, is_held, lander, after, "
        "is_repair, receipts, below, wait`",
        _BRANCH,
        _REPOSITORY,
        _VIA,
        _flag("pull_request", "List those that are to be put into a pull request now."),
        Argument(
            "stacks",
            choices=("follow", "open"),
            help="Also list those that have a stacked pull request, or that can get one.",
        ),
        _text(
            "instead_of",
            (
                "A git branch that is being replaced: tasks that wait to be merged into "
                "it are included in this merge queue too."
            ),
        ),
        Argument(
            "under",
            help=("Of the finished tasks that wait to be merged, list only those in this subtree."),
        ),
        _flag("claimed", "List only the deliveries that a lander has claimed."),
        _flag("stopped", "List instead the cancelled or paused deliveries that have a receipt."),
        Argument("limit", "int", least=1, help="List at most this many unclaimed deliveries."),
    ),
    Operation(
        "landing_watch",
        f"{_PACKAGE}.queue_watch:watch",
        (
            *_SELECTION,
            Argument(
                "seconds", "number", default=60.0, least=0, most=300, help="How long to watch."
            ),
        ),
        "Stream an item at once, and whenever a branch's queue, reverts or lander may differ.",
        answer="`changes`",
        effect="read",
        is_long_poll=True,
        is_command=False,
    ),
    _write(
        "landing_claim",
        "queue:claim",
        "Reserve a task's submitted work, so that only the caller merges it.",
        _NOT_LANDING,
        _TASK,
        _DELIVERED,
        _PROCESS,
        race="as_claim",
    ),
    _write(
        "landing_receipt",
        "queue:receipt",
        "Record what was checked of a claimed delivery, right before it is pushed.",
        _NOT_LANDING,
        _TASK,
        _text("delivered", "The delivered commit.", required=True),
        _text("commit", "The commit that is to be pushed to the target.", required=True),
        _TREE,
        _COMMAND,
        Argument(
            "outcome",
            required=True,
            choices=("passed", "failed", "unchecked"),
            help="The outcome of the check.",
        ),
        Argument("project_check", bytes_max=4_000, help="The project file's check, masked."),
        _flag("found", "The commit is on the target already."),
        _flag("flaky", "The check failed once before it passed."),
        Argument("check_files", "texts", default=(), help="Changed files that define the check."),
        Argument(
            "old_tests",
            "pairs",
            default=(),
            help="The `outcome`, `files`, `removed` and `reason` of changed tests.",
        ),
        Argument(
            "old_check",
            "pairs",
            default=(),
            help="The `outcome`, `files`, `probe` and `reason` of a changed check.",
        ),
        Argument("skip_files", "texts", default=(), help="Files with a skip since a failed check."),
        Argument(
            "upload",
            "pairs",
            default=(),
            help="The arguments of `file_upload`, to attach the check's output in the same entry.",
        ),
        _PROCESS,
        race="delivery",
    ),
    _write(
        "landing_wait",
        "waits:record",
        "Record why a delivery cannot advance.",
        (4, "the task is neither claimed nor delivered"),
        _TASK,
        _text("code", "The kind of obstacle; none if the delivery advances again."),
        Argument("message", default="", bytes_max=8_000, help="The obstacle, for people."),
        Argument("hint", default="", bytes_max=4_000, help="The next step."),
        _flag("needs_person", "Only a person can remove the obstacle."),
        answer="`code, message, hint, needs_person, since, by`",
        race="repeats_git",
    ),
    _read(
        "landing_last",
        "last_landing:show",
        "Show the commit of the latest landing on a target on a git server.",
        "`commit`",
        _REPOSITORY,
        _BRANCH,
    ),
    _read(
        "link_show",
        "link:show",
        "Show the repository to which each of these items is linked.",
        "a list with the first commit of each item's repository, or null",
        Argument("nodes", "texts", required=True, help="The items' ids, id prefixes or paths."),
    )._replace(may="read"),
    _read(
        "landing_target",
        "target_state:show",
        "Show whether a target fails its check, and which landers have paused.",
        "`repository, branch, failing, passed_at, repair, paused`",
        *_ROLE,
    ),
    _write(
        "landing_target_record",
        "target_state:record",
        "Record the outcome of the check on a target alone.",
        _NO_TASK,
        *_ROLE,
        _text("commit", "The target's tip.", required=True),
        _TREE,
        _COMMAND,
        _flag("passed", "The check passed."),
        Argument("output", bytes_max=12_000, help="The end of the output of a failed check."),
        _flag("repair", "Create a repair task if the target fails."),
        _text("under", "Where to create it. Default: beside `node`."),
        _text("node", "A task that waits for the target."),
        _text("landed", "The task that landed as the tip."),
        Argument(
            "circumstances",
            "texts",
            default=(),
            bytes_max=32,
            help="Which of set_up, services, passed_here, sealed and setup_failed hold.",
        ),
        answer="`blame, passes_on, is_environment`",
        race="repeats_git",
    ),
    _write(
        "landing_release",
        "queue:release",
        ("Give up merging a task's work, and put the task back into the merge queue."),
        _NO_TASK,
        _TASK,
        race="delivery",
    ),
    _write(
        "landing_accept",
        "queue:accept",
        "Complete a task whose work has been merged into the target branch.",
        _NOT_LANDING,
        _TASK,
        _BRANCH,
        _text(
            "commit",
            (
                "The git commit that merged the task's work into its target branch; the "
                "branch's tip if the task changed nothing."
            ),
            required=True,
        ),
        _text(
            "merged",
            ("The last git commit of the task's work, which was merged into the target branch."),
        ),
        race="delivery",
    ),
    _write(
        "landing_reject",
        "queue:reject",
        "Return a delivery that cannot land to an agent.",
        _NOT_LANDING,
        _TASK,
        _DELIVERED,
        Argument(
            "reason",
            required=True,
            bytes_max=32_000,
            help=(
                "Why the work could not be merged; the agent that retries the task receives this."
            ),
        ),
        _flag("failed_check", "The commit has failed the check, by its own fault."),
        Argument(
            "cause",
            default="check",
            choices=("check", "conflict", "stale", "review", "refused"),
            help="Why it returns. Only `check` and `refused` use an attempt.",
        ),
        Argument("files", "texts", default=(), help="The files that conflict."),
        race="delivery",
    ),
    _write(
        "landing_push",
        "left_out:record_push",
        "Record that a worker is pushing an agent's commit to the task's branch.",
        _NO_TASK,
        _TASK,
        _text("commit", "The commit.", required=True),
        answer="nothing",
        race="adds_record",
    ),
    _write(
        "landing_left_out",
        "left_out:record",
        "Flag a task for a person's commit or review that has not landed with it.",
        _NO_TASK,
        _TASK,
        _text("key", "The commit or review. Each is recorded once.", required=True),
        Argument("text", required=True, help="The flag's message, and any further lines."),
        Argument("reviewers", "texts", default=(), help="The forge's users whose text it has."),
        _flag("diverges", "The commit does not build on the one that has landed."),
        answer="whether it was recorded",
        race="adds_record",
    ),
    _write(
        "landing_reopen",
        "role:reopen",
        (
            "Queue a task for merging again, because its merge commit is missing from "
            "the shared git branch."
        ),
        _NOT_LANDER,
        _TASK,
        _text(
            "commit",
            (
                "The git commit that was recorded as merging the task, but is missing "
                "from the shared branch."
            ),
            required=True,
        ),
        race="revert",
    ),
    _read(
        "lander_show",
        "role:show",
        (
            "Show the one node that may merge into a branch that has no git server, "
            "and the git bundles with the branch's history."
        ),
        "`folder, epoch, holder, is_mine, handover, segments, superseded, superseded_writes`",
        *_ROLE,
    ),
    _write(
        "lander_assume",
        "role:assume",
        ("Make this node the only one that merges finished tasks into a git branch."),
        _NOT_LANDER,
        *_ROLE,
        Argument(
            "take_over",
            "flag",
            default=False,
            help=(
                "Become the one node that merges finished tasks into the git branch, even "
                "if another node does that now."
            ),
        ),
        _text(
            "commit",
            (
                "The git commit to publish as the branch's tip when this node becomes the "
                "only one that merges finished tasks into it. If omitted, only check "
                "that it may do so."
            ),
        ),
        _FILE,
        answer="as `lander_show`",
        race="one_process",
    ),
    _write(
        "lander_advance",
        "role:advance",
        (
            "Announce to the other nodes the commit that a shared git branch points "
            "to after this node has merged a task into it."
        ),
        _NOT_LANDER,
        *_ROLE,
        _text(
            "onto",
            (
                "The expected current tip of the shared git branch. If the tip is another "
                "commit, nothing is changed."
            ),
            required=True,
        ),
        _text(
            "commit",
            ("The new tip of the shared git branch that this node merges finished tasks into."),
            required=True,
        ),
        _FILE,
        Argument(
            "keep",
            "int",
            default=1,
            least=1,
            most=64,
            help=(
                "Without a git server, a branch is shared as a chain of git bundles: the "
                "number of existing ones to keep before the new one."
            ),
        ),
        answer="`advanced`",
        race="repeats_git",
    ),
    _write(
        "lander_unpublished",
        "unpublished:record",
        "Record whether the lander's local branch has commits that only a person can merge.",
        _NOT_LANDER,
        *_ROLE,
        _flag("needs_merge", "It has such commits."),
        answer="as `lander_show`",
        race="repeats_git",
    ),
    _read(
        "lander_audit",
        "role:audit",
        (
            "List the tasks merged into a git branch by nodes that have been replaced as "
            "its merging node, to check that none was lost."
        ),
        "a list of `id, short, title, commit`",
        *_ROLE,
    ),
)

FAMILY: Final = Family(
    "landing", "Git", (_DIFF, _LINK, *_STEPS, *POLICY_STEPS, *PULL_REQUEST_STEPS)
)
