"""The route of `--pull-request`: the polls of the forge between a lander's turns."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from attrs import define, evolve, field

from mesh.core.branches import is_stack_branch
from mesh.core.errors import Conflict, MeshError, Unavailable
from mesh.operations.arguments import ITEMS_MAX
from mesh.worker.forge.branches import branch_for, task_of
from mesh.worker.forge.evidence import Evidence, Preferences
from mesh.worker.forge.issues import Issues
from mesh.worker.forge.proposal import Proposal
from mesh.worker.forge.protocol import Forge
from mesh.worker.forge.stack_proposal import StackProposal
from mesh.worker.forge.stack_watcher import StackWatcher
from mesh.worker.forge.watcher import Watcher
from mesh.worker.git.attempts.checkout import WORKED
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.landing import waits
from mesh.worker.landing.lander import Lander
from mesh.worker.landing.target import TargetJudge
from mesh.worker.obstacles import as_mesh_error
from mesh.worker.protocols import Client
from mesh.worker.queue.schedule import WINDOW_MAX
from mesh.worknode.lifecycle.stage import Stage

if TYPE_CHECKING:
    from mesh.features.landing.pull_request_steps import ForgeTask
    from mesh.features.landing.queue import QueuedDelivery

_PULLS: Final = "pull requests"
#: A poll that has taken this long is interrupted for a delivery that waits for its turn.
POLL_SLICE_S: Final = 5.0


@define
class Writer:
    """
    The `Route` that proposes deliveries and follows their pull requests, if no other process does.

    Attributes:
        connect: Returns the forge. None without a token: its lander then does nothing.
        log_in: Looks for a token again, since a keyring is locked at boot; returns *connect*.
        failure: Why the last poll was incomplete.
    """

    lander: Lander = field(repr=False, eq=False)
    server: ServerRemote = field(kw_only=True)
    connect: Callable[[], Forge] | None = field(kw_only=True)
    log_in: Callable[[], Callable[[], Forge] | None] = field(kw_only=True, default=lambda: None)
    poll_s: float = field(kw_only=True)
    merges: bool = field(kw_only=True, default=False)
    opens_stacks: bool = field(kw_only=True, default=False)
    preferences: Preferences = field(kw_only=True, factory=Preferences)
    label: str | None = field(kw_only=True, default=None)
    take_over: bool = field(kw_only=True, default=False)
    #: Where the tasks of issues go, unless the lander has a subtree of its own.
    project: str | None = field(kw_only=True, default=None)
    failure: MeshError | None = None
    #: The open pull requests of tasks, at the last poll.
    open_count: int = 0
    merged_elsewhere: frozenset[str] = frozenset()
    _watcher: Watcher | None = None
    _issues: Issues | None = None
    _duties: dict[str, bool] = field(factory=dict)
    #: The tasks whose pull requests were open at the last complete poll.
    _named: set[str] | None = None
    _poll_at_s: float = 0.0
    #: The tasks that an interrupted poll has visited.
    _visited: set[str] = field(factory=set)
    #: The errors of the last poll and of this one, by what they were about.
    _errors: dict[str, MeshError] = field(factory=dict)
    _earlier_errors: dict[str, MeshError] = field(factory=dict)
    #: The lander's count of proposals at the last poll.
    _proposed: int = 0

    @property
    def is_expecting(self) -> bool:
        if not self._poll_at_s or self._visited:
            return True  # The first poll, or the rest of one, may bring tasks.
        has_proposed = self.lander.counts["proposed"] > self._proposed
        is_running = has_proposed or bool(self._watcher and self._watcher.is_expecting)
        return is_running and _PULLS not in self._errors and self._duties.get(self._pulls, False)

    @property
    def _scope(self) -> dict[str, Any]:
        return {key: self.lander.target.selection.get(key) for key in ("repository", "under")}

    @property
    def _pulls(self) -> str:
        under = self._scope["under"]
        return f"pull requests for {self.server.branch}{f' under {under}' if under else ''}"

    def destination(self, judge: TargetJudge, delivery: QueuedDelivery) -> Proposal:
        if not self._duties.get(self._pulls):
            raise Conflict("another process has become the writer")
        brief = judge.client.call("pull_request_brief", {"node": delivery["id"]})
        record = brief["pull_request"]
        stacked = branch_for(delivery["key"], is_stacked=True)
        # A writer may have died between opening a stacked pull request and recording it.
        is_stacked = "stacks" in self.lander.target.selection and (
            is_stack_branch(record["branch"])
            if record
            else bool(delivery["below"] or self.server.link.known(stacked))
        )
        kind = StackProposal if is_stacked else Proposal
        return kind(judge, delivery, self._open().forge, self.server, brief).opened()

    def resign(self, client: Client) -> None:
        for duty in filter(self._duties.get, self._duties):
            with suppress(MeshError):
                arguments = {"repository": self._scope["repository"], "duty": duty, "resign": True}
                client.call_once("forge_writer", arguments)

    def _open(self) -> Watcher:
        if self._watcher is None:
            assert self.connect is not None
            forge = self.connect()
            instead_of = self.lander.target.selection.get("instead_of")
            # Its worktree is not one of the jobs', which run at the same time.
            merger = partial(self.lander.open_merger, WINDOW_MAX)
            evidence = Evidence(
                forge, self.server, merger, self.poll_s, self.merges, self.preferences
            )
            scope = {**self._scope, "under": self._scope["under"] or self.project}
            self._issues = Issues(forge, self.label, scope) if self.label else None
            stacks = StackWatcher(forge, self.server, self._tasks, self.opens_stacks)
            squash = self.lander.target.squash
            self._watcher = Watcher(evidence, stacks, self._count, squash, instead_of)
        self._watcher.squash = self.lander.target.squash
        return self._watcher

    def _count(self, outcome: str) -> None:
        self.lander.count(outcome)
        self.open_count = max(0, self.open_count - 1)

    # -- polling ---------------------------------------------------------------------------------

    def poll(self, client: Client) -> bool:
        """Read the forge and act, if that is due; return whether this process is the writer."""
        # A push may have outdated the next pull request of a stack.
        has_pushed = self._has_stacks and self.lander.counts["proposed"] > self._proposed
        if client.clock.now() >= self._poll_at_s or has_pushed:
            self._poll(client)
            self.lander.watch.forget()
        return self._duties.get(self._pulls, False)

    @property
    def _has_stacks(self) -> bool:
        return self._watcher is not None and self._watcher.stacks.is_active

    def _poll(self, client: Client) -> None:
        visited, self._visited = self._visited, set()
        if not visited:
            self._earlier_errors, self._errors = self._errors, {}
            self._proposed = self.lander.counts["proposed"]
        until_s = client.clock.now() + POLL_SLICE_S
        try:
            self._find_merged(client)
            self.connect = self.connect or self.log_in()
            if self.connect is None:
                return
            if self._assume(client, self._pulls):
                with self._reporting(client, _PULLS):
                    # A merge changes the place of the pull requests above it.
                    while self._poll_pulls(client, visited, until_s) and self._has_stacks:
                        visited.clear()
            if self._visited:
                return
            if self.label and self._assume(client, f"issues labelled {self.label}"):
                with self._reporting(client, "issues"):
                    self._poll_issues(client)
        finally:
            self.failure = next(iter(self._errors.values()), None)
            self.take_over = False
            self._poll_at_s = client.clock.now() + (0 if self._visited else self.poll_s)

    def _find_merged(self, client: Client) -> None:
        """Note which of this clone's deliveries are merged, so that their branches can go."""
        worked = [
            name.rpartition("/")[2] for name in self.lander.repository.references(f"{WORKED}/")
        ]
        records = (task["pull_request"] for task in (self._tasks(client, worked) if worked else ()))
        self.merged_elsewhere = frozenset(
            commit
            for it in records
            if it and it["state"] == "merged" and not it.get("stacked_on")
            for commit in filter(None, (it["delivered"], it["head"]))
        )

    def _assume(self, client: Client, duty: str) -> bool:
        arguments = {"duty": duty, "merges": self.merges, "take_over": self.take_over}
        arguments |= {"stacks": True} if self.opens_stacks else {}
        writer = client.call("forge_writer", {"repository": self._scope["repository"], **arguments})
        if not writer["is_mine"] and self._duties.get(duty, True):
            client.echo(f"{writer['holder']} looks after {duty}; this process stands by")
        self._duties[duty] = writer["is_mine"]
        return writer["is_mine"]

    def _tasks(self, client: Client, named: Sequence[str]) -> list[ForgeTask]:
        return client.call("pull_request_tasks", {**self._scope, "named": named[:ITEMS_MAX]})

    def _poll_pulls(self, client: Client, visited: set[str], until_s: float) -> bool:
        """Visit the other tasks' pull requests; return whether one has been completed."""
        landed = self.lander.counts["landed"]
        try:
            watcher = self._open()
            listed = {pull.branch: pull for pull in watcher.forge.open_pulls()}
            # A task that was cancelled is not listed, and its pull request may just have merged.
            named = set(filter(None, map(task_of, listed)))
            last = self._named
            if last is None:
                last = self._merged_though_cancelled(client, watcher.forge)
            tasks = self._for_target(self._tasks(client, sorted(named | last)))
            watcher.begin_poll(client, tasks)
            watcher.stacks.begin_poll(tasks, listed)
            if self._has_stacks and "stacks" not in (target := self.lander.target).selection:
                selection = {**target.selection, "stacks": "follow"}
                self.lander.target = evolve(target, selection=selection)
            self.open_count = sum(
                task["is_proposed"] and task["stage"] == Stage.LANDING for task in tasks
            )
            for number, task in enumerate(it for it in tasks if it["id"] not in visited):
                if self.lander.shell.stopping.is_set():
                    return False
                if number and client.clock.now() >= until_s and self.lander.has_turn(client):
                    self._visited = visited
                    return False
                visited.add(task["id"])
                with self._reporting(client, task["short"], watcher.forge):
                    watcher.visit(client, task, listed)
                self._record_wait(client, task, task["short"], self._errors.get(task["short"]))
            self._named = named
            if self._has_stacks:
                watcher.stacks.sweep(client, tasks)
        except (MeshError, OSError) as error:
            for task in self._for_target(self._tasks(client, [])):
                self._record_wait(client, task, _PULLS, as_mesh_error(error))
            raise
        return self.lander.counts["landed"] > landed

    def _merged_though_cancelled(self, client: Client, forge: Forge) -> set[str]:
        """Return the cancelled tasks that a person has merged while no writer was running."""
        named = filter(None, (task_of(pull.branch) for pull in forge.recently_merged()))
        tasks = self._tasks(client, list(named))
        return {task["id"] for task in tasks if task["stage"] == Stage.CANCELLED}

    def _for_target(self, tasks: list[ForgeTask]) -> list[ForgeTask]:
        targets = {self.server.branch, self.lander.target.selection.get("instead_of")} - {None}
        return [task for task in tasks if task["target"] in targets]

    def _record_wait(
        self, client: Client, task: ForgeTask, subject: str, error: MeshError | None
    ) -> None:
        """Record why a pull request cannot be followed, or that it can again."""
        # One failed poll is not worth an entry on each task.
        is_brief = error is not None and error.retryable and subject not in self._earlier_errors
        if task["wait"] is not None and task["is_proposed"] and not is_brief:
            waits.report(client, task["id"], error)

    def _poll_issues(self, client: Client) -> None:
        self._open()
        issues = self._issues
        assert issues is not None
        listed = issues.forge.issues(issues.label)
        issues.keep_only(listed)
        tasks = {
            link["number"]: task
            for task in self._tasks(client, list(issues.tasks.values()))
            if (link := task["issue"]) and link["label"] == issues.label
        }
        for issue in sorted(listed, key=lambda issue: issue.number):
            if self.lander.shell.stopping.is_set():
                return
            with self._reporting(client, f"issue #{issue.number}", issues.forge):
                issues.follow(client, issue, tasks.pop(issue.number, None))
        for number, task in tasks.items():
            with self._reporting(client, f"issue #{number}", issues.forge):
                issues.drop(client, task)

    @contextmanager
    def _reporting(
        self, client: Client, subject: str, forge: Forge | None = None
    ) -> Iterator[None]:
        """Print an error once, and go on; unless *forge* turns out to be away altogether."""
        try:
            yield
        except (MeshError, OSError) as caught:
            error = as_mesh_error(caught)
            if forge is not None and isinstance(error, Unavailable):
                forge.identity()
            # A conflict means that the task has changed since it was read.
            if error.code != Conflict.code:
                earlier = self._earlier_errors.get(subject)
                self._errors[subject] = error
                if earlier is None or earlier.code != error.code:
                    client.echo(waits.line(subject, error))
