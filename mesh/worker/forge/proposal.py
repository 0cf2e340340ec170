"""The destination of a turn that ends in a pull request."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Self

from attrs import define, evolve

from mesh.core.errors import Conflict, Unavailable
from mesh.runs.outcomes import as_pairs
from mesh.worker.forge import issues, text
from mesh.worker.forge.branches import branch_for, closing_nothing
from mesh.worker.forge.decisions import SETTLING
from mesh.worker.forge.protocol import Forge, PullRequest, State
from mesh.worker.forge.rest import unless
from mesh.worker.git.attempts.pull_branch import since_replaced
from mesh.worker.git.branches.change import Change
from mesh.worker.git.branches.commit_body import publishes_output
from mesh.worker.git.remotes.pusher import lease
from mesh.worker.git.remotes.remote import TargetRefused
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.git.worktrees.worktree import name_files
from mesh.worker.landing import vetting
from mesh.worker.landing.route import Candidate, Proposed
from mesh.worker.landing.target import TargetJudge
from mesh.worker.landing.vetting import OnTarget, Rejected, Unchanged, Vetted
from mesh.worker.queue.turn import Raced
from mesh.worker.shell import command_of

if TYPE_CHECKING:
    from mesh.features.landing.pull_request_steps import PullRequestBrief
    from mesh.features.landing.queue import QueuedDelivery


class Overtaken(Unavailable):
    """The pull request was merged or closed, and the task does not know yet."""

    @classmethod
    def of(cls, number: int, state: str) -> Overtaken:
        return cls(f"pull request #{number} is {state}", hint="the next poll deals with that")


@define
class Proposal:
    """
    The `Destination` that puts a checked delivery into its task's pull request.

    Attributes:
        _old: Where the server has the pull request's branch.
        _own: The delivery as it is pushed; `_head` also has the commits that people added.
    """

    judge: TargetJudge
    delivery: QueuedDelivery
    forge: Forge
    server: ServerRemote
    _brief: PullRequestBrief
    #: People merge in any order, so there is nothing to predict.
    is_ordered: bool = False
    _old: str | None = None
    _own: str = ""
    _head: str = ""

    @property
    def _branch(self) -> str:
        return branch_for(self.delivery["key"])

    @property
    def _base(self) -> str:
        return self.server.branch

    def opened(self) -> Self:
        """Read the pull request, so that no check is run while the forge is away."""
        self._find()
        return self

    def _is_superseded(self, pull: PullRequest) -> bool:  # noqa: ARG002
        return False

    def _find(self) -> PullRequest | None:
        """Return the task's pull request. Raises Overtaken if the watcher must deal with it."""
        record = self._brief["pull_request"]
        pull = self.forge.pull(record["number"]) if record else None
        is_gone = pull is None or pull.state is State.CLOSED or self._is_superseded(pull)
        if pull is None or pull.branch != self._branch or is_gone:
            pull = self.forge.find_pull(self._branch, self._base) or pull
        if pull is None or pull.branch != self._branch or self._is_superseded(pull):
            return None
        is_answered = record is not None and record["state"] == State.CLOSED
        if pull.state is State.OPEN or (pull.state is State.CLOSED and is_answered):
            return pull
        if record is None or record["number"] != pull.number:
            self._record(pull)
        raise Overtaken.of(pull.number, pull.state)

    def footing(self, tip: str, delivery: QueuedDelivery) -> str:
        if delivery.get("below"):
            raise Conflict(f"task {delivery['short']} has got a prerequisite meanwhile")
        self.delivery = delivery
        return tip

    def vet(self, base: str) -> Vetted | Rejected | Unchanged | OnTarget:
        vetted = vetting.vet(self.judge.client, self.server.repository, self.delivery, base)
        return self._extend(base, vetted) if isinstance(vetted, Vetted) else vetted

    def _extend(self, tip: str, vetted: Vetted) -> Vetted | Rejected:
        """Keep what people have pushed to the pull request, and leave out what they removed."""
        repository = self.server.repository
        record = self._brief["pull_request"]
        old = self.server.link.known(self._branch)
        rest = record and old and since_replaced(self.server, record, old, vetted.commit, [tip])
        own = closing_nothing(repository, vetted.commit, tip, *filter(None, [old]))
        head: str | list[str] = own
        if old is not None and old != own:
            if rest:
                head = self._replayed(rest, old, tip)
            elif old != (record and record["own"]):
                head = self._merged(old, own, "Merge the agent's latest work\n")
        if isinstance(head, list):
            reason = f"it conflicts with commits added to its pull request: {name_files(head)}"
            return Rejected(reason, "conflict", tuple(head))
        self._old = old
        self._own = own
        self._head = head
        return evolve(vetted, commit=head)

    def _merged(self, old: str, other: str, message: str) -> str | list[str]:
        merger = self.judge.merger
        repository = self.server.repository
        for newer, older in ((other, old), (old, other)):
            if repository.contains(newer, older):
                return newer
        both = merger.merge(old, other)
        if isinstance(both, list):
            return both
        return merger.commit(merger.tree_of(both), [old, other], message, author_of=None)

    def _replayed(self, change: Change, old: str, tip: str) -> str | list[str]:
        onto = self._merged(old, tip, f"Merge {self.server.branch}\n")
        if isinstance(onto, list) or not change.files():
            return onto
        replayed = change.replayed(onto, "Add the agent's latest work\n")
        if isinstance(replayed, list):
            return replayed
        return replayed.commit if replayed.files() else onto

    def prepare(self, merge: str) -> None:
        """Do nothing: the pre-push hook must see the branch, not its merge."""

    def send(self, candidate: Candidate) -> Proposed | Raced:
        pull = self._find()
        base = self._base
        # GitHub reopens no pull request whose branch has been rewritten since.
        is_open = pull is not None and (pull.state is State.OPEN or self._reopen(pull))
        if pull is not None and is_open:
            self._before_push(pull)
        if self._head != self._old and not self._upload(self._branch, self._old, self._head):
            return Raced()
        check = command_of(self.judge.merger.check)
        short = self.delivery["short"]
        brief = self._brief
        # A forge may make the description the message of a commit.
        if brief.get("has_output") and not publishes_output(self.server.repository):
            brief = {**brief, "summary": ""}
        sections = text.sections(brief, check, _remarks(candidate))
        if pull is None or not (is_open or self._reopen(pull)):
            title = text.title(self.delivery["title"], short)
            is_new = True
            body = self._description(sections)
            pull = self.forge.create_pull(branch=self._branch, base=base, title=title, body=body)
        else:
            is_new = False
            self._describe(self.forge.pull(pull.number), sections)
        self._record(pull, self.delivery["commit"], **self._fields())
        return Proposed(pull.url, is_new)

    def _before_push(self, pull: PullRequest) -> None:
        """Change what CI must know of an open pull request when the push starts it."""

    def _description(self, sections: dict[str, str]) -> str:
        return text.description(self.delivery["short"], self._brief, sections)

    def _fields(self) -> dict[str, Any]:
        fresh = {"ci": "none", "waits": SETTLING, "needs_person": False, "has_turn": False}
        return {"own": self._own, "head": self._head, **fresh}

    def _describe(self, pull: PullRequest, sections: dict[str, str]) -> None:
        """Add what is new to the description. People write there too, so nothing is replaced."""
        addition = text.addition(pull.body, self._head, sections)
        if len(pull.body) + len(addition) > text.DESCRIPTION_CHARACTERS_MAX:
            issues.set_status(self.forge, pull.number, addition.strip())
        elif addition:
            self.forge.edit_pull(pull.number, body=pull.body + addition)

    def _reopen(self, pull: PullRequest) -> bool:
        with unless(409, 412, 422):
            self.forge.edit_pull(pull.number, state="open")
            return True
        return False

    def _upload(self, branch: str, old: str | None, new: str) -> bool:
        """Move *branch*; return False if someone else has moved it first."""
        link = self.server.link
        refusal = self.server.hook.refusal(new, branch, old)
        if refusal is None:
            result = link.upload(new, branch, lease(branch, old))
            if "[rejected]" in result.output:
                return False
            refusal = link.refusal(result)
        if refusal is not None:
            raise TargetRefused(
                f"the push to {branch} was refused: {refusal}",
                hint="let this machine push and force-push to branches named mesh/*",
            )
        return True

    def _record(self, pull: PullRequest, delivered: str | None = None, **more: Any) -> None:
        fields = {"number": pull.number, "url": pull.url, "branch": pull.branch, "state": "open"}
        arguments = {
            "fields": as_pairs({**fields, "base": pull.base, **more}),
            "delivered": delivered,
        }
        self.judge.client.call("pull_request_record", {"node": self.delivery["id"], **arguments})


def _remarks(candidate: Candidate) -> list[str]:
    remarks = ["It failed once before it passed."] if candidate.is_flaky else []
    if candidate.check_files:
        listed = text.block("\n".join(candidate.check_files))
        remarks.append(f"**This changes files that define the check:**\n\n{listed}")
    remarks += text.on_old_check(candidate.old_check)
    remarks += text.on_old_tests(candidate.old_tests)
    if candidate.skip_files:
        listed = text.block("\n".join(candidate.skip_files))
        remarks.append(f"**A skip was added after the check had failed:**\n\n{listed}")
    return remarks
