"""The adapter for GitHub and GitHub Enterprise."""

from __future__ import annotations

from typing import Any, ClassVar, Final
from urllib.parse import quote

from attrs import frozen

from mesh.worker.clock import SYSTEM, Clock
from mesh.worker.forge.http import Http
from mesh.worker.forge.protocol import (
    ForgeRefused,
    Job,
    Labelling,
    MergeRefusal,
    Note,
    PullRequest,
    Result,
    Review,
    State,
)
from mesh.worker.forge.rest import Rest, login, own_pull, seconds, text, unless

#: The pause between two writes that GitHub asks for.
WRITE_GAP_S: Final = 1.0
#: How often a merge that runs in the background is asked for its result, a write's gap apart.
_MERGE_POLLS_MAX: Final = 5
_METHODS: Final = {
    "merge": "allow_merge_commit",
    "squash": "allow_squash_merge",
    "rebase": "allow_rebase_merge",
}
_CONCLUSIONS: Final[dict[str | None, Result]] = {
    "success": Result.PASSED,
    "neutral": Result.PASSED,
    "skipped": Result.PASSED,
    "failure": Result.FAILED,
    "timed_out": Result.FAILED,
    None: Result.PENDING,
}


@frozen
class GitHub(Rest):
    """Implements `Forge`."""

    #: The variables that may hold a token, in order of preference: for github.com, and for others.
    hosted_token_variables: ClassVar = ("GH_TOKEN", "GITHUB_TOKEN")
    token_variables: ClassVar = (
        "GH_ENTERPRISE_TOKEN",
        "GITHUB_ENTERPRISE_TOKEN",
        *hosted_token_variables,
    )
    newest_first: ClassVar = {"sort": "updated", "direction": "desc"}

    @classmethod
    def at(cls, api: str, slug: str, token: str, clock: Clock = SYSTEM) -> GitHub:
        headers = {
            "Authorization": f"Bearer {token}",
            "Accept": "application/vnd.github+json",
            "X-GitHub-Api-Version": "2022-11-28",
        }
        return cls(Http(api, headers, WRITE_GAP_S, clock), slug, "per_page")

    def find_pull(self, branch: str, base: str) -> PullRequest | None:  # noqa: ARG002
        owner = self.http.get(self.path(), lambda repository: login(repository["owner"]))
        path = self.listing("/pulls", state="all", head=f"{owner}:{branch}")
        found = (pull for pull in self.http.pages(path, own_pull) if pull.branch == branch)
        return max(found, key=lambda pull: (pull.state is State.OPEN, pull.number), default=None)

    def merge(self, pull: PullRequest, *, squash: bool) -> MergeRefusal | None:
        # The older endpoint would let an administrator's token pass over the rules.
        if pull.is_behind or pull.is_blocked:
            rule = "an up-to-date branch" if pull.is_behind else "a review or a check"
            return MergeRefusal(f"the rules of {pull.base} require {rule}", pull.is_behind)
        allowed = self.http.get(
            self.path(), lambda it: [name for name, key in _METHODS.items() if it.get(key)]
        )
        method = "squash" if squash else next(iter(allowed), "merge")
        path, document = self.path(f"/pulls/{pull.number}/merge"), {"sha": pull.head}
        try:
            with unless(404):
                with unless(422):
                    return self._merge_async(path, {**document, "merge_method": method})
                # A merge queue has a method of its own.
                return self._merge_async(path, document)
            # Older Enterprise servers have only this endpoint.
            self.http.send("PUT", path, {**document, "merge_method": method})
        except ForgeRefused as error:
            return MergeRefusal(error.reason or error.message)
        return None

    def _merge_async(self, path: str, document: dict[str, str]) -> MergeRefusal | None:
        def parse(found: Any) -> tuple[str, str, str]:
            details = found["details"]
            return found["status"], text(details["message"]), quote(text(details.get("uuid")), "")

        with unless(409):  # An earlier request is still running.
            status, message, uuid = self.http.send("PUT", f"{path}-async", document, parse)
            for _ in range(_MERGE_POLLS_MAX):
                if status != "pending":
                    break
                self.http.clock.sleep(self.http.write_gap_s)
                status, message, _ = self.http.get(f"{path}-async/{uuid}", parse)
            return MergeRefusal(message) if status == "failed" else None
        return None

    def update_branch(self, pull: PullRequest) -> None:
        path = self.path(f"/pulls/{pull.number}/update-branch")
        self.http.send("PUT", path, {"expected_head_sha": pull.head})

    def jobs(self, commit: str) -> list[Job]:
        found = self.http.pages(self.listing(f"/commits/{commit}/check-runs"), _run, "check_runs")
        # A run that a newer one has cancelled stays listed, in a check suite of its own.
        decided = {job.name for job in found if job.result is not Result.STOPPED}
        runs = [job for job in found if job.result is not Result.STOPPED or job.name not in decided]
        return [*runs, *self.statuses(commit)]

    def log(self, commit: str, job: Job) -> str:  # noqa: ARG002
        if job.handle is not None:
            with unless(403, 404, 410):
                return text(self.http.tail(self.path(f"/actions/jobs/{job.handle}/logs")))
        return ""

    def notes(self, number: int, review: Review) -> list[Note]:
        def parse(found: Any) -> Note | None:
            if found["pull_request_review_id"] != review.id or found.get("in_reply_to_id"):
                return None
            line = found.get("line") or found.get("original_line")
            return Note(path=text(found["path"]), line=line and int(line), body=text(found["body"]))

        # The list of one review's comments has positions in the diff instead of lines.
        return self.http.pages(self.listing(f"/pulls/{number}/comments"), parse)

    def labelling(self, number: int, label: str) -> Labelling | None:
        def parse(found: Any) -> Labelling | None:
            if found["event"] != "labeled" or text(found["label"]["name"]).lower() != label:
                return None
            at_s = seconds(found["created_at"])
            return Labelling(id=int(found["id"]), actor=login(found["actor"]), at_s=at_s)

        events = self.http.pages(self.listing(f"/issues/{number}/events"), parse)
        return max(events, key=lambda event: event.id, default=None)


def _run(found: Any) -> Job:
    output = (text(found["output"][key]) for key in ("title", "summary", "text"))
    is_action = (found["app"] or {}).get("slug") == "github-actions"
    return Job(
        name=text(found["name"]),
        result=_CONCLUSIONS.get(found["conclusion"], Result.STOPPED),
        summary="\n".join(filter(None, output)),
        url=text(found["html_url"]),
        updated_s=seconds(found["completed_at"] or found["started_at"]),
        handle=str(int(found["id"])) if is_action else None,
    )
