"""The adapter for GitHub and GitHub Enterprise."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, ClassVar, Final
from urllib.parse import quote

from attrs import evolve, field, frozen

from mesh.worker.clock import SYSTEM, Clock
from mesh.worker.forge import github_rules
from mesh.worker.forge.github_checks import Checks
from mesh.worker.forge.http import Http
from mesh.worker.forge.protocol import (
    Comment,
    ForgeRefused,
    Job,
    Labelling,
    MergeRefusal,
    MergeState,
    Note,
    PullRequest,
    Review,
    Rules,
    State,
)
from mesh.worker.forge.rest import Rest, comment_in, login, own_pull, seconds, text, unless

#: The pause between two writes that GitHub asks for.
WRITE_GAP_S: Final = 1.0
#: How often a merge that runs in the background is asked for its result, a write's gap apart.
_MERGE_POLLS_MAX: Final = 5
#: Only an administrator may read that classic protection forbids a method. Others learn it so.
_ABOUT_METHOD: Final = re.compile(
    r"(merge commits|merges|merge method).* not (allowed|enabled)|linear history"
    r"|not contain merge commits|can't be rebased",
    re.IGNORECASE,
)
_QUEUE_EVENTS: Final = ("added_to_merge_queue", "removed_from_merge_queue")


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

    _checks: Checks = field(init=False, repr=False, eq=False)

    @_checks.default
    def _own_checks(self) -> Checks:
        return Checks(self)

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

    def verify(self) -> list[str]:
        remarks = Rest.verify(self)
        self._checks.verify()
        return remarks

    def rules(self, branch: str) -> Rules:
        return evolve(github_rules.read(self, branch), hides_checks=self._checks.are_hidden)

    def merge(self, pull: PullRequest, methods: Sequence[str]) -> MergeRefusal | None:
        refusal = None
        for method in methods:
            refusal = self._merge(pull, method)
            if refusal is None or not _ABOUT_METHOD.search(refusal.reason):
                break
        return refusal

    def _merge(self, pull: PullRequest, method: str) -> MergeRefusal | None:
        path = self.path(f"/pulls/{pull.number}/merge")
        document = {"sha": pull.head}
        try:
            with unless(404):
                with unless(422):
                    return self._merge_async(path, {**document, "merge_method": method})
                # A merge queue has a method of its own.
                return self._merge_async(path, document)
            # Some servers have only this endpoint, where an administrator passes over the rules.
            state = self.pull(pull.number).merge_state
            if state not in {MergeState.CLEAN, MergeState.UNSTABLE}:
                reason = f"the forge gives its state as {state}"
                return MergeRefusal(reason, state is MergeState.BEHIND, state is MergeState.UNKNOWN)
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

    def dequeued(self, pull: PullRequest) -> list[Job] | None:
        def parse(found: Any) -> tuple[int, bool, float] | None:
            if found["event"] not in _QUEUE_EVENTS:
                return None
            is_added = found["event"] == _QUEUE_EVENTS[0]
            return int(found["id"]), is_added, seconds(found["created_at"])

        events = sorted(self.http.pages(self.listing(f"/issues/{pull.number}/events"), parse))
        if not events or events[-1][1]:
            return None
        added_s = max((at_s for _, is_added, at_s in events if is_added), default=0.0)
        return self._checks.failed_in_queue(pull.number, added_s)

    def jobs(self, commit: str) -> list[Job]:
        return [*self._checks.jobs(commit), *self.statuses(commit)]

    def log(self, commit: str, job: Job) -> str:  # noqa: ARG002
        if job.handle is not None:
            with unless(403, 404, 410):
                return text(self.http.tail(self.path(f"/actions/jobs/{job.handle}/logs")))
        return ""

    def notes(self, number: int, review: Review) -> list[Note]:
        def parse(found: Any) -> tuple[Comment, Note, object, object]:
            # The current lines are null once the code has changed.
            age = "" if found.get("line") else "original_"
            line = found.get(f"{age}line")
            first = found.get(f"{age}start_line")
            note = Note(
                path=text(found["path"]),
                line=line and int(line),
                first_line=first and int(first),
                is_on_old=found.get("side") == "LEFT",
                body=text(found["body"]),
            )
            thread = found.get("in_reply_to_id")
            return comment_in(found), note, found["pull_request_review_id"], thread and int(thread)

        # The list of one review's comments has positions in the diff instead of lines.
        listed = self.http.pages(self.listing(f"/pulls/{number}/comments"), parse)
        comments: dict[object, Comment] = {comment.id: comment for comment, *_ in listed}
        return [
            evolve(note, answers=comments.get(thread))
            for _, note, of, thread in listed
            if of == review.id
        ]

    def labelling(self, number: int, label: str) -> Labelling | None:
        def parse(found: Any) -> Labelling | None:
            if found["event"] != "labeled" or text(found["label"]["name"]).lower() != label:
                return None
            at_s = seconds(found["created_at"])
            return Labelling(id=int(found["id"]), actor=login(found["actor"]), at_s=at_s)

        events = self.http.pages(self.listing(f"/issues/{number}/events"), parse)
        return max(events, key=lambda event: event.id, default=None)
