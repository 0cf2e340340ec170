"""Following the pull requests of one target: the I/O around `decisions`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import cache
from typing import TYPE_CHECKING, Any, Final, assert_never

from attrs import define, evolve, field

from mesh.core.errors import MeshError
from mesh.worker.backoff import Backoff
from mesh.worker.forge import issues, text
from mesh.worker.forge.branches import branch_for
from mesh.worker.forge.decisions import Merge, Observation, Return, Step, Wait, decide, step_for
from mesh.worker.forge.protocol import Forge, ForgeDown, PullRequest, Review, State, Verdict
from mesh.worker.git.process import valid_unicode
from mesh.worker.git.server import ServerRemote
from mesh.worker.git.worktree import name_files
from mesh.worker.landing.merge import Merger
from mesh.worker.protocols import Client, as_pairs
from mesh.worknode.stage import Stage

if TYPE_CHECKING:
    from mesh.features.landing.pull_request_steps import ForgeTask

#: In polls: the time that CI gets to start, and the longest pauses before a pull request is read
#: again while something is running, or while nothing is; and before a merge is asked for again.
SETTLE_POLLS: Final = 2
PASSING_POLLS_MAX: Final = 2
IDLE_POLLS_MAX: Final = 20
MERGE_POLLS_MAX: Final = 120
#: Requests for one merge after which it needs a person. They span about `MERGE_POLLS_MAX` polls.
_MERGE_TRIES_MAX: Final = 7
_SEEN_MAX: Final = 300
_FILES_MAX: Final = 20
#: Failed jobs whose logs are read, and the room for all of them.
_LOGS_MAX: Final = 3
_LOG_CHARACTERS: Final = 3_000


@define
class _Repeated:
    """Something that is done for a pull request again and again, and what the last time gave."""

    backoff: Backoff = field(factory=Backoff)
    wait: Wait | None = None

    def pause(self, subject: object, poll_s: float, polls_max: int, now_s: float) -> None:
        # Half a poll early, since only the start of a poll is compared with this.
        self.backoff.pause(now_s - poll_s / 2, poll_s, polls_max * poll_s, subject)


@define
class Watcher:
    """
    Acts on one task's pull request at a time.

    Attributes:
        open_merger: Returns a worktree in which to look for conflicts.
        instead_of: Pull requests for this branch are moved to the target.
        count: Receives `landed` or `returned` for each task that this happens to.
    """

    forge: Forge
    server: ServerRemote
    open_merger: Callable[[], Merger]
    count: Callable[[str], object]
    poll_s: float
    merges: bool = False
    squash: bool = False
    instead_of: str | None = None
    _visits: dict[str, _Repeated] = field(factory=dict)
    _requests: dict[str, _Repeated] = field(factory=dict)

    @property
    def is_expecting(self) -> bool:
        """Whether CI or a merge is running, after which there may be work."""
        return any(visit.wait and visit.wait.is_passing for visit in self._visits.values())

    def keep_only(self, tasks: Sequence[ForgeTask]) -> None:
        for memory in (self._visits, self._requests):
            for task in memory.keys() - {task["id"] for task in tasks}:
                del memory[task]

    def visit(self, client: Client, task: ForgeTask, listed: Mapping[str, PullRequest]) -> None:
        """Read a task's pull request if it is due, and act. *listed*: the open ones by branch."""
        record, branch = task["pull_request"], branch_for(task["key"])
        pull, visit = listed.get(branch), self._visits.setdefault(task["id"], _Repeated())
        number = pull.number if pull else record and record["number"]
        state = task["stage"], task["is_claimed"], task["is_proposed"], task["commit"]
        subject = (*state, pull and (pull.head, pull.updated_s))
        if not number or not visit.backoff.is_due(client.clock.now(), subject):
            return
        visit.wait = None
        pull = self.forge.pull(number)
        if pull.branch == branch:
            visit.wait = self._act(client, task, pull)
        is_passing = visit.wait is not None and visit.wait.is_passing
        visit.pause(
            subject,
            self.poll_s,
            PASSING_POLLS_MAX if is_passing else IDLE_POLLS_MAX,
            client.clock.now(),
        )

    def _act(self, client: Client, task: ForgeTask, pull: PullRequest) -> Wait | None:
        record = task["pull_request"]
        fields = {"number": pull.number, "url": pull.url, "branch": pull.branch}
        is_known = record is not None and record["number"] == pull.number
        recorded = record["state"] if record and is_known else State.OPEN
        flags = {"is_claimed": task["is_claimed"], "is_proposed": task["is_proposed"]}
        arguments = {"node": task["id"], "fields": as_pairs({**fields, "state": pull.state.value})}
        if pull.state is State.OPEN and pull.base == self.instead_of:
            self.forge.edit_pull(pull.number, base=self.server.branch)
            pull = self.forge.pull(pull.number)
        match step := step_for(
            pull.state, recorded, Stage(task["stage"] or Stage.WAITING), **flags
        ):
            case Step.NOTHING:
                pass
            case Step.COMPLETE:
                if not is_known:
                    client.call("pull_request_record", {**arguments, "fields": as_pairs(fields)})
                self._complete(client, task, pull)
            case Step.CLOSE:
                ending = "was cancelled" if task["stage"] == Stage.CANCELLED else "is done"
                why = f"Task `{task['short']}` {ending}, so this pull request is not needed."
                issues.set_status(self.forge, pull.number, why)
                self.forge.edit_pull(pull.number, state="closed")
                closed = as_pairs({**fields, "state": "closed"})
                client.call("pull_request_record", {**arguments, "fields": closed})
                client.echo(f"closed pull request {_name(task)}  {pull.url}")
            case Step.ASK:
                question = (
                    f"Pull request #{pull.number} was closed without a merge: {pull.url}\nAnswer "
                    f"with what to change, reopen it, or run `mesh cancel {task['short']}`."
                )
                client.call("pull_request_return", {**arguments, "question": question})
                client.echo(f"asked {_name(task)}  its pull request was closed")
            case Step.RESUME:
                client.call("pull_request_resume", arguments)
            case Step.NOTE:
                client.call("pull_request_record", arguments)
            case Step.INSPECT:
                return self._inspect(client, task, pull)
            case _:
                assert_never(step)
        return None

    def _complete(self, client: Client, task: ForgeTask, pull: PullRequest) -> None:
        server, record, commit = self.server, task["pull_request"], pull.merge_commit
        if commit is None:
            raise ForgeDown(f"the forge does not say yet as what #{pull.number} was merged")
        server.fetch(client)
        tree = server.repository.git.run("rev-parse", "-q", "--verify", f"{commit}^{{tree}}")
        # First, since nothing comes back to a task that is done.
        if task["issue"] is not None:
            issues.finish(self.forge, task, pull)
        for delivered in filter(None, {pull.head, record and record["delivered"]}):
            server.clean_up(task["id"], commit, delivered=delivered)
        landing = {"branch": pull.base, "commit": commit, "head": pull.head or commit}
        arguments = {"node": task["id"], **landing, "tree": tree.output.strip() or None}
        client.call("pull_request_merged", arguments)
        self.count("landed")
        client.echo(f"✓ merged {_name(task)}  ({commit[:12]} on {pull.base}, #{pull.number})")

    # -- an open pull request --------------------------------------------------------------------

    def _inspect(self, client: Client, task: ForgeTask, pull: PullRequest) -> Wait | None:
        record = task["pull_request"]
        assert record is not None
        # A forge learns of a push a moment later. What it says until then is about an old commit.
        if pull.head != record["head"]:
            self.server.fetch(client)
            if pull.head != self.server.link.known(pull.branch):
                return Wait("", is_passing=True)
        seen = self._observe(client, task, pull)
        action = decide(seen, merges=self.merges)
        if isinstance(action, Merge):
            action = self._merge(client, task, seen)
        fields: dict[str, Any] = {"number": pull.number, "url": pull.url, "head": pull.head}
        fields |= {"ci": seen.ci, "review": seen.review}
        fields["seen"] = list(dict.fromkeys([*seen.seen, *action.keys]))[-_SEEN_MAX:]
        if isinstance(action, Return):
            self._return(client, task, seen, action, fields)
            return None
        fields |= {"waits": action.message, "needs_person": action.needs_person}
        if action.message and not fields.items() <= record.items():
            client.call("pull_request_record", {"node": task["id"], "fields": as_pairs(fields)})
            if action.needs_person and action.message != record["waits"]:
                client.echo(f"waiting {task['short']}  {pull.url} {action.message}")
        return action

    def _observe(self, client: Client, task: ForgeTask, pull: PullRequest) -> Observation:
        record, now_s, forge = task["pull_request"], client.clock.wall(), self.forge
        assert record is not None
        age_s = abs(now_s - record["head_at_ms"] / 1_000) if record["head"] == pull.head else 0
        seen = Observation(
            pull=pull,
            jobs=forge.jobs(pull.head),
            reviews=list(self._trusted_reviews(pull)),
            seen=record["seen"],
            rounds=record["rounds"],
            now_s=now_s,
            head_age_s=age_s,
            is_settled=age_s >= SETTLE_POLLS * self.poll_s,
        )
        if pull.base != self.server.branch or not (seen.ci == "failed" or pull.may_conflict):
            return seen
        tip = self.server.fetch(client)
        if pull.may_conflict and self.server.repository.has(pull.head):
            with closing(self.open_merger()) as merger:
                merge = merger.merge(tip, pull.head)
            seen = evolve(seen, conflicts=merge if isinstance(merge, list) else ())
        return evolve(seen, target_jobs=forge.jobs(tip)) if seen.ci == "failed" else seen

    def _trusted_reviews(self, pull: PullRequest) -> Iterator[Review]:
        can_write = cache(self.forge.can_write)
        for review in self.forge.reviews(pull.number):
            if review.verdict is not Verdict.COMMENTED:
                if can_write(review.author):
                    yield review
            # Someone who runs the writer with their own token can only comment.
            elif review.author == pull.author and self.forge.notes(pull.number, review):
                yield evolve(review, verdict=Verdict.CHANGES_REQUESTED)

    def _return(
        self,
        client: Client,
        task: ForgeTask,
        seen: Observation,
        action: Return,
        fields: dict[str, Any],
    ) -> None:
        pull, is_round = seen.pull, action.cause == "review"
        fields["rounds"] = (0 if action.asks else seen.rounds) + is_round
        items = list(self._feedback(pull, action))
        question = (
            f"Pull request #{pull.number} still has feedback after {seen.rounds} rounds: "
            f"{pull.url}\nAnswer to let an agent continue, finish it there, or run "
            f"`mesh cancel {task['short']}`."
        )
        arguments = {
            "node": task["id"],
            "commit": task["commit"],
            "fields": as_pairs(fields),
            "feedback": text.parts(items, pull.url),
            "reviewers": sorted({review.author for review in action.reviews}),
            "cause": action.cause,
            "files": [valid_unicode(name)[-200:] for name in action.conflicts[:_FILES_MAX]],
            "question": question if action.asks else None,
        }
        client.call("pull_request_return", arguments)
        self.count("returned")
        client.echo(f"{'asked' if action.asks else 'returned'} {_name(task)}  {items[0]}")

    def _feedback(self, pull: PullRequest, action: Return) -> Iterator[str]:
        kinds = {
            "requested changes": action.reviews,
            "failed CI": action.jobs,
            "a conflict": action.conflicts,
        }
        yield f"Pull request #{pull.number} has {' and '.join(k for k in kinds if kinds[k])}."
        if action.conflicts:
            yield f"It conflicts with {pull.base} in {name_files(action.conflicts)}."
        if action.cause == "stale":
            yield f"The same jobs failed on {pull.base}, whose fix is now merged into your folder."
        for review in action.reviews:
            yield f"{review.author} requested changes: {text.visible(review.body)}"
            for note in self.forge.notes(pull.number, review):
                place = f"{note.path}:{note.line}" if note.line else note.path
                yield f"- {place}: {text.visible(note.body)}"
        room = _LOG_CHARACTERS // max(1, min(len(action.jobs), _LOGS_MAX))
        for at, job in enumerate(action.jobs):
            yield f"CI job {job.name[:200]} failed: {job.summary[:room]} {job.url[:300]}"
            if at < _LOGS_MAX and (log := text.log_end(self.forge.log(pull.head, job), room)):
                yield f"The end of its log:\n{log}"

    def _merge(self, client: Client, task: ForgeTask, seen: Observation) -> Wait:
        pull, last = seen.pull, self._requests.setdefault(task["id"], _Repeated())
        subject = pull.head, pull.is_behind, pull.may_conflict, len(seen.reviews), len(seen.jobs)
        if last.wait is not None and not last.backoff.is_due(client.clock.now(), subject):
            return last.wait
        # The claim applies what stops a delivery: a pause, a new gate, a revocation.
        client.call("landing_sync", {})
        client.call("landing_claim", {"node": task["id"], "commit": task["commit"]})
        try:
            refusal = self.forge.merge(pull, squash=self.squash)
            if refusal is not None and refusal.is_behind:
                self.forge.update_branch(pull)
            elif (after := self.forge.pull(pull.number)).state is State.MERGED:
                self._complete(client, task, after)
                return Wait("", needs_person=False)
        finally:
            with suppress(MeshError):
                client.call("landing_release", {"node": task["id"]})
        last.pause(subject, self.poll_s, MERGE_POLLS_MAX, client.clock.now())
        is_recent = last.backoff.tries <= _MERGE_TRIES_MAX
        last.wait = Wait("is being merged", needs_person=not is_recent, is_passing=is_recent)
        if refusal is not None and not refusal.is_behind:
            # Gitea also refuses for the moment in which it looks for conflicts.
            is_first = last.backoff.tries == 1 and self.poll_s > 0
            last.wait = Wait(f"cannot be merged yet: {refusal.reason}", is_passing=is_first)
        return last.wait


def _name(task: ForgeTask) -> str:
    return f"{task['short']}  {task['title'][:50]}"
