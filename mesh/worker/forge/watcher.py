"""Following the pull requests of one target: the I/O around `decisions`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, assert_never

from attrs import define, evolve, field

from mesh.core.backoff import Backoff
from mesh.core.branches import is_stack_branch
from mesh.core.errors import MeshError
from mesh.runs.outcomes import as_pairs
from mesh.worker.forge import issues, text
from mesh.worker.forge.decisions import (
    Leave,
    Merge,
    Observation,
    Return,
    Step,
    Update,
    decide,
    dispute,
    step_for,
)
from mesh.worker.forge.evidence import Evidence
from mesh.worker.forge.feedback import feedback, report_approvals
from mesh.worker.forge.protocol import (
    Forge,
    ForgeDown,
    ForgeRefused,
    MergeState,
    PullRequest,
    State,
)
from mesh.worker.forge.stack_watcher import StackWatcher
from mesh.worker.git.clones.process import valid_unicode
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.landing.left_out import report_commits
from mesh.worker.protocols import Client
from mesh.worknode.lifecycle.stage import Stage

if TYPE_CHECKING:
    from mesh.features.landing.pull_request_steps import ForgeTask

#: In polls: the longest pauses before a pull request is read again while something is running, or
#: while nothing is; and before a merge is asked for again.
PASSING_POLLS_MAX: Final = 2
IDLE_POLLS_MAX: Final = 20
MERGE_POLLS_MAX: Final = 120
#: Requests for one merge after which it needs a person. They span about `MERGE_POLLS_MAX` polls.
_MERGE_TRIES_MAX: Final = 7
_SEEN_MAX: Final = 300
#: Among a record's keys: one of its commits has had a CI result.
_HAD_CI: Final = "had-ci"
_FILES_MAX: Final = 20
#: How long an updated pull request keeps the others from being updated. A guess: slow CI.
TURN_S_MAX: Final = 2 * 3_600.0
#: The pause before the forge is asked again about what it is just working out. A guess.
_MOMENT_S: Final = 2.0


@define
class _Repeated:
    """Something that is done for a pull request again and again, and what the last time gave."""

    backoff: Backoff = field(factory=Backoff)
    wait: Leave | None = None
    error: MeshError | None = None

    def pause(self, subject: object, poll_s: float, polls_max: int, now_s: float) -> None:
        # Half a poll early, since only the start of a poll is compared with this.
        self.backoff.pause(now_s - poll_s / 2, poll_s, polls_max * poll_s, subject)


@define
class Watcher:
    """
    Acts on one task's pull request at a time.

    Attributes:
        instead_of: Pull requests for this branch are moved to the target.
        count: Receives `landed` or `returned` for each task that this happens to.
    """

    evidence: Evidence
    stacks: StackWatcher
    count: Callable[[str], object]
    squash: bool = False
    instead_of: str | None = None
    _visits: dict[str, _Repeated] = field(factory=dict)
    _requests: dict[str, _Repeated] = field(factory=dict)
    #: By task: since when the forge has given no merge state, and the last tip and head that were
    #: found not to be merged.
    _unknown_since_s: dict[str, float] = field(factory=dict)
    _unmerged: dict[str, tuple[str, str]] = field(factory=dict)
    #: By task: the commits whose conflict only the forge sees, and since when.
    _disputes: dict[str, tuple[object, float]] = field(factory=dict)
    #: The task whose pull request was updated in order to merge next.
    _turn: str | None = None

    @property
    def forge(self) -> Forge:
        return self.evidence.forge

    @property
    def server(self) -> ServerRemote:
        return self.evidence.server

    @property
    def poll_s(self) -> float:
        return self.evidence.poll_s

    @property
    def is_expecting(self) -> bool:
        """Whether CI or a merge is running, after which there may be work."""
        return any(visit.wait and visit.wait.is_passing for visit in self._visits.values())

    def begin_poll(self, client: Client, tasks: Sequence[ForgeTask]) -> None:
        """Forget all but *tasks*, and take from their records what a restart would lose."""
        for memory in (
            self._visits,
            self._requests,
            self._unknown_since_s,
            self._unmerged,
            self._disputes,
        ):
            for gone in memory.keys() - {task["id"] for task in tasks}:
                del memory[gone]
        now_s = client.clock.wall()
        self._turn = next((task["id"] for task in tasks if _has_turn(task, now_s)), None)
        records = filter(None, (task["pull_request"] for task in tasks))
        self.evidence.has_ci |= any(_HAD_CI in it["seen"] or it["ci"] != "none" for it in records)

    def visit(self, client: Client, task: ForgeTask, listed: Mapping[str, PullRequest]) -> None:
        """Read a task's pull request if it is due, and act. *listed*: the open ones by branch."""
        record = task["pull_request"]
        branch = self.stacks.branch_of(task)
        pull = listed.get(branch)
        visit = self._visits.setdefault(task["id"], _Repeated())
        number = pull.number if pull else record and record["number"]
        state = task["stage"], task["is_claimed"], task["is_proposed"], task["commit"]
        changes = pull and (pull.head, pull.updated_s, pull.base_tip)
        subject = (*state, changes, self.stacks.subject(task))
        if not number or not visit.backoff.is_due(client.clock.now(), subject):
            return
        visit.wait = None
        pull = self.forge.pull(number)
        if pull.branch == branch and is_stack_branch(branch):
            pull = self.stacks.follow(client, task, pull)
        if pull is not None and pull.branch == branch:
            visit.wait = self._act(client, task, pull)
        is_passing = visit.wait is not None and visit.wait.is_passing
        visit.pause(
            subject,
            self.poll_s,
            PASSING_POLLS_MAX if is_passing else IDLE_POLLS_MAX,
            client.clock.now(),
        )

    def _act(self, client: Client, task: ForgeTask, pull: PullRequest) -> Leave | None:
        record = task["pull_request"]
        fields = {"number": pull.number, "url": pull.url, "branch": pull.branch}
        is_known = record is not None and record["number"] == pull.number
        recorded = record["state"] if record and is_known else State.OPEN
        flags = {"is_claimed": task["is_claimed"], "is_proposed": task["is_proposed"]}
        arguments = {"node": task["id"], "fields": as_pairs({**fields, "state": pull.state.value})}
        if pull.state is State.OPEN and pull.base == self.instead_of:
            self.forge.edit_pull(pull.number, base=self.server.branch)
            pull = self.forge.pull(pull.number)
        stage = Stage(task["stage"] or Stage.WAITING)
        if is_known and not task["is_claimed"] and stage not in {Stage.DONE, Stage.CANCELLED}:
            pull = self._unless_merged_by_hand(client, task, pull)
        match step := step_for(pull.state, recorded, stage, **flags):
            case Step.NOTHING:
                pass
            case Step.COMPLETE:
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

    def _read_again(self, client: Client, pull: PullRequest) -> PullRequest:
        client.clock.sleep(min(_MOMENT_S, self.poll_s))
        return self.forge.pull(pull.number)

    def _unless_merged_by_hand(
        self, client: Client, task: ForgeTask, pull: PullRequest
    ) -> PullRequest:
        """Return *pull*; as merged if its change is on the target, which a forge may not notice."""
        server = self.server
        record = task["pull_request"]
        own = record and record["own"]
        if pull.state is State.MERGED or pull.base != server.branch or not (own and pull.head):
            return pull
        tip = server.known_tip()
        if pull.state is State.CLOSED or (
            pull.base_tip not in {"", tip} and not server.repository.contains(tip, pull.base_tip)
        ):
            tip = server.fetch(client)
        if self._unmerged.get(task["id"]) == (tip, pull.head):
            return pull
        if (commit := self.stacks.merged_as(tip, pull, own)) is None:
            self._unmerged[task["id"]] = tip, pull.head
            return pull
        # The forge's own merges reach git first, too.
        if (later := self._read_again(client, pull)).state is State.MERGED:
            return later
        if later.state is State.OPEN:
            why = f"This change is on `{pull.base}` as {commit}, so task `{task['short']}` is done."
            issues.set_status(self.forge, pull.number, why)
            self.forge.edit_pull(pull.number, state="closed")
        return evolve(pull, state=State.MERGED, merge_commit=commit)

    def _complete(self, client: Client, task: ForgeTask, pull: PullRequest) -> None:
        server = self.server
        record = task["pull_request"]
        commit = pull.merge_commit
        if commit is None:
            raise ForgeDown(f"the forge does not say yet as what #{pull.number} was merged")
        server.fetch(client)
        tree = server.repository.git.run("rev-parse", "-q", "--verify", f"{commit}^{{tree}}")
        fields = {"number": pull.number, "url": pull.url, "branch": pull.branch}
        # The merge is a fact even if the token cannot read more.
        with suppress(ForgeRefused):
            seen = self.evidence.at_merge(pull)
            fields |= {"ci": seen.ci, "review": seen.review}
            report_approvals(client, self.forge, task["id"], seen)
        if record is None or not fields.items() <= record.items():
            client.call("pull_request_record", {"node": task["id"], "fields": as_pairs(fields)})
        # First, since nothing comes back to a task that is done.
        if task["issue"] is not None:
            issues.finish(self.forge, task, pull)
        # Deleting it would close the pull requests that are stacked on it, so the sweep does that.
        keep = pull.branch if self.stacks.is_active else ""
        for delivered in filter(None, dict.fromkeys((pull.head, record and record["delivered"]))):
            server.clean_up(task["id"], commit, delivered=delivered, keep=keep)
        own = (pull.head, record and record["delivered"])
        report_commits(client, server, task["id"], [*filter(None, own)])
        landing = {"branch": pull.base, "commit": commit, "head": pull.head or commit}
        arguments = {"node": task["id"], **landing, "tree": tree.output.strip() or None}
        client.call("pull_request_merged", arguments)
        self._pass_turn(task)
        self.count("landed")
        client.echo(f"✓ merged {_name(task)}  ({commit[:12]} on {pull.base}, #{pull.number})")

    # -- an open pull request --------------------------------------------------------------------

    def _inspect(self, client: Client, task: ForgeTask, pull: PullRequest) -> Leave | None:
        record = task["pull_request"]
        assert record is not None
        # A forge learns of a push a moment later. What it says until then is about an old commit.
        if pull.head != record["head"]:
            self.server.fetch(client)
            if pull.head != self.server.link.known(pull.branch):
                return Leave("", is_passing=True)
        seen = self._observe(client, task, pull)
        action = decide(seen, merges=self.evidence.merges, squash=self.squash)
        if isinstance(action, Merge | Update):
            action = self._request(client, task, seen, action)
        if isinstance(action, Return) or action.needs_person:
            self._pass_turn(task)
        fields: dict[str, Any] = {"number": pull.number, "url": pull.url, "head": pull.head}
        fields |= {"ci": seen.ci, "review": seen.review, "has_turn": self._turn == task["id"]}
        keys = [*seen.seen, *action.keys]
        if seen.jobs:
            keys.append(_HAD_CI)
        fields["seen"] = list(dict.fromkeys(keys))[-_SEEN_MAX:]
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
        record = task["pull_request"]
        key = task["id"]
        now_s = client.clock.now()
        assert record is not None
        seen = self.evidence.observe(client, record, pull, held := self.stacks.held(task, pull))
        is_ready = self.evidence.merges and seen.is_settled and seen.ci in {"none", "passed"}
        is_ready &= held is None
        # GitHub starts to work the state out when it is asked.
        if is_ready and pull.merge_state is MergeState.UNKNOWN:
            later = self._read_again(client, pull)
            if (later.head, later.base, later.state) == (pull.head, pull.base, pull.state):
                seen = self.evidence.observe(client, record, later, held)
        if not is_ready or seen.pull.merge_state is not MergeState.UNKNOWN:
            self._unknown_since_s.pop(key, None)
        else:
            seen = evolve(seen, unknown_s=now_s - self._unknown_since_s.setdefault(key, now_s))
        earlier = self._disputes.pop(key, None)
        commits = (pull.head, pull.base_tip)
        if seen.pull.may_conflict and not (seen.conflicts or held or pull.is_draft):
            self._disputes[key] = earlier if earlier and earlier[0] == commits else (commits, now_s)
            seen = evolve(seen, disputed_s=now_s - self._disputes[key][1])
        return evolve(seen, has_turn=self._turn in {None, key})

    def _pass_turn(self, task: ForgeTask) -> None:
        if self._turn == task["id"]:
            self._turn = None

    def _return(
        self,
        client: Client,
        task: ForgeTask,
        seen: Observation,
        action: Return,
        fields: dict[str, Any],
    ) -> None:
        pull = seen.pull
        is_round = action.cause == "review"
        fields["rounds"] = (0 if action.asks else seen.rounds) + is_round
        items, reviewers = feedback(self.evidence, pull, action)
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
            "reviewers": reviewers,
            "cause": action.cause,
            "files": [valid_unicode(name)[-200:] for name in action.conflicts[:_FILES_MAX]],
            "question": question if action.asks else None,
        }
        client.call("pull_request_return", arguments)
        self.count("returned")
        client.echo(f"{'asked' if action.asks else 'returned'} {_name(task)}  {items[0]}")

    def _request(
        self, client: Client, task: ForgeTask, seen: Observation, action: Merge | Update
    ) -> Leave:
        """Ask for a merge or an update; less and less often, as long as nothing changes."""
        pull = seen.pull
        last = self._requests.setdefault(task["id"], _Repeated())
        subject = action, pull.head, pull.may_conflict, len(seen.reviews), len(seen.jobs)
        if not last.backoff.is_due(client.clock.now(), subject):
            if last.error is not None:
                raise last.error.with_traceback(None)
            if last.wait is not None:
                return last.wait
        # The claim applies what stops a delivery: a pause, a new gate, a revocation.
        client.call("landing_sync", {})
        client.call("landing_claim", {"node": task["id"], "commit": task["commit"]})
        last.pause(subject, self.poll_s, MERGE_POLLS_MAX, client.clock.now())
        last.wait = None
        last.error = None
        try:
            last.wait = self._send(client, task, seen, action, last.backoff.tries)
        except (ForgeDown, ForgeRefused) as error:
            last.error = error
            raise
        finally:
            with suppress(MeshError):
                client.call("landing_release", {"node": task["id"]})
        return last.wait

    def _send(
        self, client: Client, task: ForgeTask, seen: Observation, action: Merge | Update, tries: int
    ) -> Leave:
        pull = seen.pull
        is_recent = tries <= _MERGE_TRIES_MAX
        if isinstance(action, Update):
            self.forge.update_branch(pull)
            self._turn = task["id"]
            message = f"is being updated: {pull.base} requires an up-to-date branch"
            return Leave(message, needs_person=not is_recent, is_passing=is_recent)
        refusal = self.forge.merge(pull, action.methods)
        if (after := self.forge.pull(pull.number)).state is State.MERGED:
            self._complete(client, task, after)
            return Leave("", needs_person=False)
        if refusal is None:
            keys = (seen.key("requested"),)
            return Leave("is being merged", not is_recent, is_passing=is_recent, keys=keys)
        if refusal.is_behind:
            key = seen.key("behind")
            again = decide(evolve(seen, seen=[*seen.seen, key]), merges=True)
            wait = self._send(client, task, seen, again, 1) if isinstance(again, Update) else again
            assert isinstance(wait, Leave)
            return evolve(wait, keys=(key,))
        is_passing = refusal.is_passing and is_recent
        why = f"it {dispute(pull)}" if pull.may_conflict and tries > 1 else refusal.reason
        return Leave(f"cannot be merged yet: {why}", not is_passing, is_passing)


def _has_turn(task: ForgeTask, now_s: float) -> bool:
    """Return whether a pull request was updated in order to merge next, and is on its way."""
    record = task["pull_request"]
    wait = task["wait"]
    return (
        record is not None
        and record["has_turn"]
        and abs(now_s - record["turn_at_ms"] / 1_000) < TURN_S_MAX
        and wait is not None
        and wait["code"] in {"pull_request", "checking"}
        and not wait["needs_person"]
    )


def _name(task: ForgeTask) -> str:
    return f"{task['short']}  {task['title'][:50]}"
