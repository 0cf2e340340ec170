"""The part of the REST API that Gitea shares with GitHub."""

from __future__ import annotations

import math
from datetime import datetime
from typing import Any, ClassVar, Final
from urllib.parse import quote, urlencode

from attrs import field, frozen

from mesh.worker.forge.http import Http
from mesh.worker.forge.protocol import (
    Comment,
    ForgeRefused,
    Issue,
    Job,
    MergeState,
    PullRequest,
    Result,
    Review,
    State,
    Verdict,
)
from mesh.worker.git.clones.process import is_commit_id

WRITING: Final = frozenset({"write", "admin", "owner"})
_VERDICTS: Final = {
    "APPROVED": Verdict.APPROVED,
    "CHANGES_REQUESTED": Verdict.CHANGES_REQUESTED,
    "REQUEST_CHANGES": Verdict.CHANGES_REQUESTED,
    "COMMENTED": Verdict.COMMENTED,
    "COMMENT": Verdict.COMMENTED,
}
#: GitHub documents no list of these. Any other one is not known to allow a merge.
_MERGE_STATES: Final = {**{it.value: it for it in MergeState}, "has_hooks": MergeState.CLEAN}
_RESULTS: Final = {"pending": Result.PENDING, "failure": Result.FAILED, "error": Result.FAILED}


class unless:  # noqa: N801 - used like `suppress`
    """Skips the rest of its block if the forge answers with one of *statuses*."""

    def __init__(self, *statuses: int) -> None:
        self._statuses = statuses

    def __enter__(self) -> None:
        pass

    def __exit__(self, _class: object, error: BaseException | None, _traceback: object) -> bool:
        return isinstance(error, ForgeRefused) and error.status in self._statuses


@frozen
class Rest:
    """
    The shared methods of `Forge`, for the repository *slug* (`OWNER/NAME`).

    Attributes:
        page_size: The query parameter that asks for the largest pages.
    """

    newest_first: ClassVar[dict[str, str]]

    http: Http
    slug: str
    page_size: str
    #: Who the forge has named as the author of this token's comments.
    _own_names: set[str] = field(factory=set)

    def path(self, rest: str = "", **query: str) -> str:
        return f"/repos/{quote(self.slug)}{rest}{'?' if query else ''}{urlencode(query)}"

    def listing(self, rest: str, **query: str) -> str:
        return self.path(rest, **query, **{self.page_size: "100"})

    def identity(self) -> str:
        return self.http.get(self.path(), lambda found: str(int(found["id"])))

    def verify(self) -> list[str]:
        remark = (
            f"{self.slug} is a fork, and pull requests open there, not upstream — to open them "
            "upstream, name a remote for it that accepts branches named mesh/*: --via REMOTE"
        )
        return [remark] if self.http.get(self.path(), lambda it: it.get("fork") is True) else []

    def can_write(self, user: str) -> bool:
        with unless(404):
            path = self.path(f"/collaborators/{quote(user, safe='')}/permission")
            return bool(user) and self.http.get(path, lambda it: it["permission"] in WRITING)
        self.identity()  # A token that has lost the repository gets a 404 too.
        return False

    def may_be_writer(self, user: str) -> bool:
        # An app's account has no permission of its own, and no person can have such a name.
        return user in self._own_names or user.endswith("[bot]") or self.can_write(user)

    def open_pulls(self) -> list[PullRequest]:
        return self.http.pages(self.listing("/pulls", state="open"), own_pull)

    def recently_merged(self) -> list[PullRequest]:
        path = self.listing("/pulls", state="closed", **self.newest_first)
        closed = self.http.get(path, lambda page: list(map(own_pull, page)))
        return [pull for pull in closed if pull and pull.state is State.MERGED]

    def pull(self, number: int) -> PullRequest:
        return self.http.get(self.path(f"/pulls/{number}"), pull_in)

    def find_pull(self, branch: str, base: str) -> PullRequest | None:
        raise NotImplementedError

    def create_pull(self, *, branch: str, base: str, title: str, body: str) -> PullRequest:
        document = {"head": branch, "base": base, "title": title, "body": body}
        try:
            pull: PullRequest = self.http.send("POST", self.path("/pulls"), document, pull_in)
        except ForgeRefused:
            if (found := self.find_pull(branch, base)) is None or found.state is not State.OPEN:
                raise
            return found
        return pull

    def edit_pull(self, number: int, **fields: str) -> None:
        self.http.send("PATCH", self.path(f"/pulls/{number}"), fields)

    def reviews(self, number: int) -> list[Review]:
        standing: list[Review] = []
        for review, is_dismissed in self.all_reviews(number):
            if not is_dismissed:
                standing.append(review)
            elif review.verdict is not Verdict.COMMENTED:
                standing = [
                    it
                    for it in standing
                    if it.author != review.author or it.verdict is Verdict.COMMENTED
                ]
        return standing

    def all_reviews(self, number: int) -> list[tuple[Review, bool]]:
        """List the submitted reviews, each with whether it is dismissed."""
        return self.http.pages(self.listing(f"/pulls/{number}/reviews"), _review)

    def statuses(self, commit: str) -> list[Job]:
        return self.http.pages(self.listing(f"/commits/{commit}/status"), _status, "statuses")

    def issues(self, label: str) -> list[Issue]:
        # Gitea lists every issue for a label that does not exist.
        found = self.http.pages(self.listing("/issues", state="open", labels=label), _issue)
        return [issue for issue in found if label in issue.labels]

    def issue(self, number: int) -> Issue | None:
        with unless(404, 410):
            found = self.http.get(self.path(f"/issues/{number}"), _issue)
            # A transferred issue is behind a redirect to another repository.
            home = self.http.get(self.path(), lambda repository: str(repository["html_url"]))
            return found if found and found.url.startswith(f"{home}/") else None
        # Only a token that can still list issues knows that one is gone.
        self.http.get(self.path("/issues", **{self.page_size: "1"}), len)
        return None

    def close_issue(self, number: int) -> None:
        self.http.send("PATCH", self.path(f"/issues/{number}"), {"state": "closed"})

    def comments(self, number: int) -> list[Comment]:
        return self.http.pages(self.listing(f"/issues/{number}/comments"), comment_in)

    def add_comment(self, number: int, body: str) -> None:
        path = self.path(f"/issues/{number}/comments")
        author = self.http.send("POST", path, {"body": body}, lambda it: login(it["user"]))
        self._own_names.add(author)

    def edit_comment(self, comment: Comment, body: str | None) -> None:
        path = self.path(f"/issues/comments/{comment.id}")
        if body is not None:
            self.http.send("PATCH", path, {"body": body})
            return
        with unless(404):
            self.http.send("DELETE", path)


def text(value: Any) -> str:
    """Return a text of the forge's, without what cannot be stored or passed to a program."""
    return (
        str(value or "").replace("\r\n", "\n").replace("\0", "").encode(errors="replace").decode()
    )


def login(user: Any) -> str:
    """Return a user's name; empty for a deleted account."""
    return text(user and user["login"])


def seconds(value: Any) -> float:
    return datetime.fromisoformat(value).timestamp() if value else 0.0


def _commit(value: Any) -> str:
    if not is_commit_id(value):
        raise ValueError("not a commit")
    return str(value)


def pull_in(found: Any) -> PullRequest:
    state = State.MERGED if found.get("merged") or found["merged_at"] else State(found["state"])
    head = found["head"]
    # Before the merge, GitHub's `merge_commit_sha` is only a trial.
    merge = found.get("merge_commit_sha") if state is State.MERGED else None
    return PullRequest(
        number=int(found["number"]),
        url=text(found["html_url"]),
        state=state,
        author=login(found["user"]),
        # Gitea's `ref` changes when the branch is deleted. GitHub's `label` starts with the owner.
        branch=text(head["label"]).rpartition(":")[2],
        head=head["sha"] and _commit(head["sha"]),
        base=text(found["base"]["ref"]),
        body=text(found["body"]),
        updated_s=seconds(found["updated_at"]),
        merge_commit=_commit(merge) if merge else None,
        is_draft=found.get("draft") is True,
        may_conflict=found.get("mergeable") is False,
        merge_state=_MERGE_STATES.get(found.get("mergeable_state"), MergeState.UNKNOWN),
        base_tip=text(found["base"].get("sha")),
        merged_s=seconds(found["merged_at"]) or math.inf,
        closed_s=seconds(found.get("closed_at")),
    )


def own_pull(found: Any) -> PullRequest | None:
    """Parse a pull request unless it comes from a fork, where anyone can choose a branch's name."""
    source = found["head"]["repo"]
    return pull_in(found) if source and source["id"] == found["base"]["repo"]["id"] else None


def _review(found: Any) -> tuple[Review, bool] | None:
    # GitHub no longer says what a dismissed review was, but a comment cannot be dismissed.
    is_dismissed = found["state"] == "DISMISSED"
    if (verdict := Verdict.APPROVED if is_dismissed else _VERDICTS.get(found["state"])) is None:
        return None
    review = Review(
        id=int(found["id"]),
        author=login(found["user"]),
        verdict=verdict,
        body=text(found["body"]),
        at_s=seconds(found.get("submitted_at")),
        is_stale=found.get("stale") is True,
    )
    return review, is_dismissed or bool(found.get("dismissed"))


def comment_in(found: Any) -> Comment:
    return Comment(id=int(found["id"]), author=login(found["user"]), body=text(found["body"]))


def _status(found: Any) -> Job:
    state = found.get("state") or found["status"]
    is_passed = state in {"success", "skipped", "warning"}
    return Job(
        name=text(found["context"]),
        result=Result.PASSED if is_passed else _RESULTS.get(state, Result.STOPPED),
        summary=text(found["description"]),
        url=text(found["target_url"]),
        updated_s=seconds(found["updated_at"]),
    )


def _issue(found: Any) -> Issue | None:
    if found.get("pull_request"):
        return None
    labels = (label if isinstance(label, str) else label["name"] for label in found["labels"] or ())
    return Issue(
        id=int(found["id"]),
        number=int(found["number"]),
        url=text(found["html_url"]),
        is_open=State(found["state"]) is State.OPEN,
        author=login(found["user"]),
        title=text(found["title"]),
        body=text(found.get("body")),
        labels=frozenset(text(label).lower() for label in labels),
        updated_s=seconds(found["updated_at"]),
    )
