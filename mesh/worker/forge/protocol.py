"""The interface to one repository on a forge, and what it reports."""

from __future__ import annotations

import math
from collections.abc import Sequence
from enum import StrEnum, auto
from typing import Protocol

from attrs import frozen

from mesh.core.errors import Denied, Precondition, Unavailable
from mesh.worker.obstacles import LandingError


class ForgeDown(LandingError, Unavailable):
    """The forge gave no usable answer. A write may have taken effect, and a state is unknown."""

    code = "forge_unavailable"
    is_shared = True


class RequestFailed(ForgeDown):
    """The forge is there, but has failed on one request. Others may succeed."""

    is_shared = False


class RateLimited(ForgeDown):
    """The forge has asked for a pause, which is not over yet."""

    code = "rate_limited"


class TokenRefused(LandingError, Denied):
    """The token has expired, or lacks a permission."""

    code = "token_refused"
    is_shared = True


class CertificateRefused(TokenRefused):
    """This machine does not trust the forge's certificate, and so cannot present the token."""

    code = "certificate_refused"


class ForgeRefused(Precondition):
    """The forge has refused a request with this HTTP *status*."""

    code = "forge_refused"

    def __init__(self, message: str, *, status: int, reason: str = "", hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.status = status
        self.reason = reason


class State(StrEnum):
    """The state of a pull request."""

    OPEN = auto()
    CLOSED = auto()
    MERGED = auto()


class Result(StrEnum):
    """The state of a CI job. One that was cancelled or waits for a person is `STOPPED`."""

    FAILED = auto()
    PENDING = auto()
    STOPPED = auto()
    PASSED = auto()


class MergeState(StrEnum):
    """What the forge says of merging now. If `UNSTABLE`, an optional check has not passed."""

    UNKNOWN = auto()
    BLOCKED = auto()
    BEHIND = auto()
    UNSTABLE = auto()
    CLEAN = auto()


class Verdict(StrEnum):
    """What a review says."""

    APPROVED = auto()
    CHANGES_REQUESTED = auto()
    COMMENTED = auto()


@frozen(kw_only=True)
class PullRequest:
    """
    A pull request from a branch of the repository itself.

    Attributes:
        may_conflict: A forge says this late, and Gitea also while it is still finding out.
        base_tip: Where the forge last saw *base*.
    """

    number: int
    url: str
    state: State
    author: str
    branch: str
    head: str
    base: str
    body: str
    updated_s: float
    merge_commit: str | None = None
    is_draft: bool = False
    may_conflict: bool = False
    merge_state: MergeState = MergeState.UNKNOWN
    base_tip: str = ""
    merged_s: float = math.inf
    closed_s: float = 0.0


@frozen(kw_only=True)
class Rules:
    """
    What a branch demands of a merge, as far as the token may read it. The forge may demand more.

    Attributes:
        checks: The names of the jobs that must report.
        others: In words, the rules that only the forge can evaluate.
        methods: The allowed methods, the preferred one first.
        hides_checks: The token cannot read the checks of apps.
        hides_approvals: The token cannot read how many approvals are needed.
        is_protected: The forge may refuse a direct push.
        approvers: The only users whose approval counts, where the forge may count others too.
        refuses_stale: Likewise, an approval of an earlier change does not count.
    """

    approvals: int = 0
    checks: tuple[str, ...] = ()
    others: tuple[str, ...] = ()
    methods: tuple[str, ...] = ("merge", "squash", "rebase")
    hides_checks: bool = False
    hides_approvals: bool = False
    is_protected: bool = False
    approvers: frozenset[str] | None = None
    refuses_stale: bool = False


@frozen(kw_only=True)
class Job:
    """
    The latest result of one CI job on a commit.

    Attributes:
        workflow: Tells jobs of one name apart.
        handle: For the adapter to find its log.
        obstacle: Why the forge did not start it, such as an unpaid bill.
    """

    name: str
    workflow: str = ""
    result: Result
    summary: str = ""
    url: str = ""
    updated_s: float = 0.0
    handle: str | None = None
    obstacle: str = ""


@frozen(kw_only=True)
class Review:
    """A submitted review that is not dismissed. *is_heard*: its text may go to an agent."""

    id: int
    author: str
    verdict: Verdict
    body: str
    at_s: float = 0.0
    is_heard: bool = True
    is_stale: bool = False

    @property
    def is_by_app(self) -> bool:
        return self.author.endswith("[bot]")


@frozen(kw_only=True)
class Note:
    """
    A review's comment on lines, or on a whole file.

    Attributes:
        first_line: Where it starts, if that is before *line*.
        is_on_old: The lines are those of the file before the change.
        answers: The first comment of its thread, if it is a reply.
    """

    path: str
    line: int | None
    body: str
    first_line: int | None = None
    is_on_old: bool = False
    answers: Comment | None = None


@frozen(kw_only=True)
class Issue:
    """An issue. *id* is unique on its forge, and *number* in its repository."""

    id: int
    number: int
    url: str
    is_open: bool
    author: str
    title: str
    body: str
    labels: frozenset[str]
    updated_s: float


@frozen(kw_only=True)
class Labelling:
    """The event in which *actor* added a label."""

    id: int
    actor: str
    at_s: float


@frozen(kw_only=True)
class Comment:
    """A comment on an issue or a pull request."""

    id: int
    author: str
    body: str


@frozen
class MergeRefusal:
    """
    Why the forge did not merge.

    Attributes:
        is_behind: The branch must first take in the target.
        is_passing: The forge is still working out whether it can.
    """

    reason: str
    is_behind: bool = False
    is_passing: bool = False


class Forge(Protocol):
    """
    One repository on a forge. Labels are in lower case.

    Each method may raise `ForgeDown`, `TokenRefused` and `ForgeRefused`.
    """

    def identity(self) -> str:
        """Return the id of the repository, which survives its renaming."""

    def verify(self) -> Sequence[str]:
        """Raise TokenRefused if the token cannot read CI; return what else a user should know."""

    def rules(self, branch: str) -> Rules: ...

    def can_write(self, user: str) -> bool: ...

    def may_be_writer(self, user: str) -> bool:
        """Return whether *user* may be the account of this writer, or of another one."""

    def open_pulls(self) -> Sequence[PullRequest]:
        """List the open pull requests, without what the forge thinks of merging them."""

    def recently_merged(self) -> Sequence[PullRequest]:
        """List the merged ones among a page of the most recently changed closed pull requests."""

    def pull(self, number: int) -> PullRequest: ...

    def find_pull(self, branch: str, base: str) -> PullRequest | None:
        """Return the pull request from *branch*, in any state."""

    def create_pull(self, *, branch: str, base: str, title: str, body: str) -> PullRequest:
        """Open a pull request, or return the one that is open for *branch* already."""

    def edit_pull(self, number: int, **fields: str) -> None:
        """Change its `body`, its `base`, or its `state` to `open` or `closed`."""

    def merge(self, pull: PullRequest, methods: Sequence[str]) -> MergeRefusal | None:
        """
        Merge or enqueue exactly `pull.head`, by the first of *methods* that the forge allows.

        No privilege of the token passes over a rule. `pull` tells the outcome.
        """

    def dequeued(self, pull: PullRequest) -> Sequence[Job] | None:
        """If the merge queue has dropped *pull*, return the jobs that failed there."""

    def update_branch(self, pull: PullRequest) -> None:
        """Have the forge merge the target into the pull request's branch."""

    def jobs(self, commit: str) -> Sequence[Job]: ...

    def log(self, commit: str, job: Job) -> str:
        """Return the end of a job's log; empty if the forge does not have it."""

    def reviews(self, number: int) -> Sequence[Review]:
        """List the reviews, oldest first. A dismissal ends its author's earlier verdicts too."""

    def notes(self, number: int, review: Review) -> Sequence[Note]:
        """List a review's comments, with its replies in earlier threads."""

    def issues(self, label: str) -> Sequence[Issue]:
        """List the open issues that have *label*."""

    def issue(self, number: int) -> Issue | None:
        """Return an issue; None if the forge confirms that it was deleted or moved away."""

    def labelling(self, number: int, label: str) -> Labelling | None:
        """Return the latest event that added *label* to an issue."""

    def close_issue(self, number: int) -> None: ...

    def comments(self, number: int) -> Sequence[Comment]: ...

    def add_comment(self, number: int, body: str) -> None: ...

    def edit_comment(self, comment: Comment, body: str | None) -> None:
        """Replace a comment's text, or with None delete it."""
