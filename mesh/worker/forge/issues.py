"""Taking tasks from labelled issues, and the one comment that gives each issue their status."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from attrs import define, field

from mesh.core.errors import MeshError, Pruned
from mesh.worker.forge import text
from mesh.worker.forge.protocol import Comment, Forge, Issue, Labelling, PullRequest, State
from mesh.worker.forge.rest import unless
from mesh.worker.git.branches.task_branch import one_line
from mesh.worker.protocols import Client
from mesh.worknode.lifecycle.stage import Stage

if TYPE_CHECKING:
    from mesh.features.landing.pull_request_steps import ForgeTask

#: Starts a status comment. It names the task and the labelling that the task was made from.
_MARKER: Final = re.compile(r"<!-- worknode-mesh(?: ([a-z0-9]+) (\d+))? -->")
#: A forge stores the time of a label and of its issue separately, in whole seconds.
_SLACK_S: Final = 1.0
#: A field of a task has room for 64 KiB.
BODY_BYTES_MAX: Final = 48_000
_AGAIN: Final = "To start it again, remove the label and add it again."
_PRUNED: Final = f"The task of this issue has ended, and was pruned. {_AGAIN}"
#: A task that a status comment names, and that is unknown after this long, was pruned. A guess.
_ARRIVAL_S_MAX: Final = 3_600.0
_EDITED: Final = (
    "This issue has changed since it was labelled, and its author cannot write to the repository. "
    "To give it to an agent, read it, remove the label and add it again."
)
_STATUSES: Final = {
    Stage.WAITING: "is waiting to start",
    Stage.READY: "is waiting for an agent",
    Stage.RUNNING: "is being worked on",
    Stage.REVIEW: "is finished, and waits for approval in the mesh",
    Stage.LANDING: "is finished, and waits to be merged",
    Stage.NEEDS_ANSWER: "waits for an answer in the mesh: `mesh questions`",
    Stage.PAUSED: "is paused",
    Stage.DONE: "is done",
    Stage.FAILED: f"has failed. {_AGAIN}",
    Stage.CANCELLED: f"was cancelled. {_AGAIN}",
}


def _status_comments(forge: Forge, number: int) -> list[Comment]:
    """Return the status comments, oldest first. Anyone can copy a marker, so authors matter."""
    is_trusted = cache(forge.may_be_writer)
    marked = (comment for comment in forge.comments(number) if _MARKER.match(comment.body))
    return sorted((it for it in marked if is_trusted(it.author)), key=lambda it: it.id)


def set_status(forge: Forge, number: int, status: str, task: ForgeTask | None = None) -> None:
    """Make *status* the only status comment of an issue or pull request."""
    link = task and task["issue"]
    names = f" {task['id']} {link['event']}" if task and link else ""
    _set_comment(forge, number, names, status)


def _set_comment(forge: Forge, number: int, names: str, status: str) -> None:
    body = f"<!-- worknode-mesh{names} -->\n{status}"
    if not (comments := _status_comments(forge, number)):
        forge.add_comment(number, body)
        # Two writers may both have found none. Both keep the older one.
        comments = _status_comments(forge, number)
    for extra in comments[1:]:
        forge.edit_comment(extra, None)
    if comments and comments[0].body != body:
        forge.edit_comment(comments[0], body)


def _status(task: ForgeTask, stage: Stage | None = None, pull: PullRequest | None = None) -> str:
    record = task["pull_request"]
    number = pull.number if pull else record and record["number"]
    status = (
        f"Task `{task['short']}` {_STATUSES[stage or task['stage'] or Stage.WAITING]}".removesuffix(
            "."
        )
    )
    return f"{status}. Pull request: #{number}" if number else f"{status}."


def finish(forge: Forge, task: ForgeTask, pull: PullRequest) -> None:
    """Close the issue of a merged task, which a forge does only for its default branch."""
    assert task["issue"] is not None
    # A locked issue or a narrow token must not keep the task from being done.
    with unless(403, 404, 410):
        if (issue := forge.issue(task["issue"]["number"])) is not None:
            set_status(forge, issue.number, _status(task, Stage.DONE, pull), task)
            if issue.is_open:
                forge.close_issue(issue.number)


@define
class Issues:
    """
    Keeps one task for each open issue that has *label*.

    Attributes:
        scope: The `repository` of new tasks, and what they go `under`.
        tasks: The id of each listed issue's task, by number, since finished ones must be asked for.
    """

    forge: Forge
    label: str
    scope: Mapping[str, Any]
    tasks: dict[int, str] = field(factory=dict)
    #: For each issue, what was true when there was last nothing to do.
    _settled: dict[int, object] = field(factory=dict)

    def keep_only(self, listed: Sequence[Issue]) -> None:
        numbers = {issue.number for issue in listed}
        self.tasks = {number: task for number, task in self.tasks.items() if number in numbers}
        self._settled = {number: it for number, it in self._settled.items() if number in numbers}

    def follow(self, client: Client, issue: Issue, task: ForgeTask | None) -> None:
        """Create or restart the task of a listed issue, and bring its status up to date."""
        subject = issue.updated_s, task and _status(task)
        if self._settled.get(issue.number) == subject:
            return
        labelling = self.forge.labelling(issue.number, self.label)
        comments = [] if task else _status_comments(self.forge, issue.number)
        marker = _MARKER.match(comments[0].body) if comments else None
        named, event = marker.groups() if marker else (None, None)
        task = task or self._find(client, named, issue)
        link = task and task["issue"]
        status = None
        is_new = labelling is not None and (not link or link["event"] != str(labelling.id))
        if labelling is not None and is_new and self.forge.can_write(labelling.actor):
            if issue.updated_s <= labelling.at_s + _SLACK_S or self.forge.can_write(issue.author):
                # A status with this event comes from a writer whose task has not arrived yet.
                if event != str(labelling.id):
                    task = self._take(client, issue, labelling, task, is_again=bool(event))
            elif event != str(labelling.id) and (task is None or _has_ended(task)):
                status = _EDITED
        if task is not None:
            self.tasks[issue.number] = task["id"]
        if status := status or (task and _status(task)):
            set_status(self.forge, issue.number, status, task)
        # A second change within the same second would not show in the time.
        quiet_s = 2 * _SLACK_S if task or not named else _ARRIVAL_S_MAX
        if abs(client.clock.wall() - issue.updated_s) > quiet_s:
            self._settled[issue.number] = subject

    def _find(self, client: Client, named: str | None, issue: Issue) -> ForgeTask | None:
        arguments = {"repository": self.scope["repository"], "named": [named]}
        for task in client.call("pull_request_tasks", arguments) if named else ():
            if task["id"] == named and task["issue"] and task["issue"]["number"] == issue.number:
                return task
        return None

    def _take(
        self,
        client: Client,
        issue: Issue,
        labelling: Labelling,
        task: ForgeTask | None,
        *,
        is_again: bool,
    ) -> ForgeTask | None:
        """With *is_again*, the status comment shows that an earlier labelling was taken."""
        body = text.visible(issue.body).strip()
        if len(encoded := body.encode()) > BODY_BYTES_MAX:
            body = f"{encoded[:BODY_BYTES_MAX].decode(errors='ignore')}\n\n(The rest is cut off.)"
        arguments = {
            **self.scope,
            "node": task and task["id"],
            "key": f"{self.forge.identity()} {issue.id}",
            "number": issue.number,
            "url": issue.url,
            "label": self.label,
            "event": str(labelling.id),
            "author": issue.author,
            "title": one_line(issue.title) or f"Issue {issue.number}",
            "description": f"{body}\n\nFrom {issue.url}".strip(),
        }
        taken = _take_unless_pruned(client, arguments)
        if taken is None and is_again:
            key = f"{arguments['key']} {labelling.id}"
            taken = _take_unless_pruned(client, {**arguments, "node": None, "key": key})
        if taken is None:
            _set_comment(self.forge, issue.number, f" pruned {labelling.id}", _PRUNED)
            return None
        client.echo(f"issue #{issue.number} is task {taken['short']}  {taken['title'][:50]}")
        return self._find(client, taken["id"], issue)

    def drop(self, client: Client, task: ForgeTask) -> None:
        """Cancel an open task whose issue was not listed, if the forge confirms the reason."""
        link = task["issue"]
        record = task["pull_request"]
        assert link is not None
        issue = self.forge.issue(link["number"])
        if issue is not None and issue.is_open and self.label in issue.labels:
            return
        # Read after the issue, because the merge closes that.
        if record is not None and self.forge.pull(record["number"]).state is State.MERGED:
            return
        why = "deleted or moved" if issue is None else "unlabelled" if issue.is_open else "closed"
        if issue is not None:
            with unless(403):
                set_status(self.forge, issue.number, _status(task, Stage.CANCELLED), task)
        client.call("cancel", {"node": task["id"], "reason": f"its issue was {why}: {link['url']}"})
        client.echo(f"cancelled {task['short']}  issue #{link['number']} was {why}")


def _take_unless_pruned(client: Client, arguments: Mapping[str, Any]) -> Any:
    try:
        return client.call("issue_task", arguments)
    except MeshError as error:
        if error.code != Pruned.code:
            raise
        return None


def _has_ended(task: ForgeTask) -> bool:
    return task["stage"] in {Stage.DONE, Stage.FAILED, Stage.CANCELLED}
