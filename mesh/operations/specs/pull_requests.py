"""The steps of `--pull-request` and `--issues`."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Operation


def _text(name: str, help_: str, *, required: bool = True, bytes_max: int = 256) -> Argument:
    return Argument(name, required=required, bytes_max=bytes_max, help=help_)


def _flag(name: str, help_: str) -> Argument:
    return Argument(name, "flag", default=False, help=help_)


def _write(
    name: str, handler: str, help_: str, answer: str, *arguments: Argument, race: str
) -> Operation:
    return Operation(
        name,
        f"mesh.features.{handler}",
        arguments,
        help_,
        answer=answer,
        effect="write",
        race=race,
        needs="CLAIM and WRITE",
        errors=((4, "the task has changed, or is claimed"), (6, "permission denied")),
        is_command=False,
    )


_TASK: Final = Argument("node", required=True, place="TASK", help="The task's id.")
_REPOSITORY: Final = _text("repository", "The repository's first commit.")
_UNDER: Final = Argument("under", help="The subtree that the caller serves.")
_FIELDS: Final = Argument("fields", "pairs", default=(), help="Changes to the task's record.")

PULL_REQUEST_STEPS: Final = (
    _write(
        "forge_writer",
        "landing.forge_writer:assume",
        "Become or stay the one process that does a duty on a forge, if no other does it.",
        "`is_mine, holder`",
        _REPOSITORY,
        _text("duty", "A name for what the process writes.", bytes_max=2_000),
        _flag("merges", "It merges, and so replaces a writer that does not."),
        _flag("stacks", "It opens stacks, and so replaces an equal writer that does not."),
        _flag("take_over", "Replace any other writer."),
        _flag("resign", "Give the duty up."),
        _text("process", "The caller's OS process.", required=False),
        race="one_process",
    ),
    Operation(
        "pull_request_tasks",
        "mesh.features.landing.pull_request_steps:tasks",
        (
            _REPOSITORY,
            _UNDER,
            Argument("named", "texts", default=(), help="Id prefixes of finished tasks to add."),
        ),
        "List the open tasks that have a pull request or come from an issue.",
        answer="a list of `id, short, title, key, target, stage, is_claimed, is_proposed, commit, "
        "pull_request, issue, wait, place, landing`",
        effect="read",
        is_command=False,
    ),
    Operation(
        "pull_request_brief",
        "mesh.features.landing.pull_request_steps:brief",
        (_TASK,),
        "Show what the description of a task's pull request says.",
        answer="`description, acceptance, summary, usage, floors, landings, pull_request, issue`",
        effect="read",
        is_command=False,
    ),
    _write(
        "pull_request_record",
        "landing.pull_request_steps:record",
        "Record the state of a task's pull request.",
        "the task",
        _TASK,
        _FIELDS,
        _text("delivered", "The delivery that it now has. Releases the claim.", required=False),
        race="pull_request",
    ),
    _write(
        "pull_request_return",
        "automation.pull_requests:return_",
        "Return a task to an agent with feedback on its pull request, ask a person, or both.",
        "the task",
        _TASK,
        _FIELDS,
        _text("commit", "Refuse unless this is the delivered commit.", required=False),
        Argument("feedback", "texts", default=(), help="The feedback, in parts."),
        Argument("reviewers", "texts", default=(), help="Who wrote the feedback on the forge."),
        Argument("cause", default="review", choices=("review", "conflict", "stale"), help="Why."),
        Argument("files", "texts", default=(), help="The files that conflict."),
        _text("question", "What a person must decide first.", required=False, bytes_max=4_000),
        race="pull_request",
    ),
    _write(
        "pull_request_resume",
        "automation.pull_requests:resume",
        "End the question about a closed pull request, which a person has reopened.",
        "the task",
        _TASK,
        _FIELDS,
        race="as_answer",
    ),
    _write(
        "pull_request_merged",
        "landing.pull_request_steps:merged",
        "Complete a task whose pull request has been merged.",
        "the task",
        _TASK,
        _text("branch", "The branch that it was merged into."),
        _text("commit", "The commit that the forge made."),
        _text("tree", "The tree of that commit, if it is known.", required=False),
        _text("head", "The last commit of the pull request."),
        race="pull_request",
    ),
    _write(
        "issue_task",
        "landing.issues:take",
        "Create the task of an issue, or start it again with a new text.",
        "`id, short, title`",
        _REPOSITORY,
        _UNDER,
        _text("node", "The task, if it exists.", required=False),
        _text("key", "Identifies the issue on its forge."),
        Argument("number", "int", required=True, least=1, help="The issue's number."),
        _text("url", "Its web address.", bytes_max=2_000),
        _text("label", "The label that selected it."),
        _text("event", "The id of the event that added the label."),
        _text("author", "Who opened it.", required=False),
        _text("title", "Its title.", bytes_max=2_000),
        Argument("description", default="", help="Its text."),
        race="as_update",
    ),
)
