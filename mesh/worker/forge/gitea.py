"""The adapter for Gitea, and for Forgejo, which shares its API."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, ClassVar, Final
from urllib.parse import quote

from attrs import evolve, frozen

from mesh.worker.clock import SYSTEM, Clock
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
    Result,
    Review,
    Rules,
    State,
    TokenRefused,
    Verdict,
)
from mesh.worker.forge.rest import WRITING, Rest, comment_in, login, own_pull, seconds, text, unless

#: Actions names a job `WORKFLOW / JOB (EVENT)`, and the event differs on the target.
_ACTION: Final = re.compile(r"(.* / (.*)) \([a-z_]+\)")
_FAST_FORWARD: Final = "fast-forward-only"
_METHODS: Final = {
    "merge": "allow_merge_commits",
    "squash": "allow_squash_merge",
    "rebase": "allow_rebase",
    "rebase-merge": "allow_rebase_explicit",
    _FAST_FORWARD: "allow_fast_forward_only_merge",
}


@frozen
class Gitea(Rest):
    """Implements `Forge`."""

    token_variables: ClassVar = ("GITEA_TOKEN", "FORGEJO_TOKEN")
    newest_first: ClassVar = {"sort": "recentupdate"}

    @classmethod
    def at(cls, api: str, slug: str, token: str, clock: Clock = SYSTEM) -> Gitea:
        headers = {"Authorization": f"token {token}"}
        return cls(Http(api, headers, clock=clock, has_all_links=False), slug, "limit")

    def can_write(self, user: str) -> bool:
        # Only an administrator of the repository may ask for another user's permission.
        with unless(403):
            return Rest.can_write(self, user)
        if user not in self.http.pages(self.path("/assignees"), login):
            return False
        # Issues can be assigned to writers, and also to the members of teams that only read.
        with unless(405):
            for team in self.http.pages(self.path("/teams"), _reading_team):
                with unless(403):
                    if user not in self.http.pages(f"/teams/{team}/members?limit=100", login):
                        continue
                raise TokenRefused(
                    f"the token cannot see whether {user} may write to {self.slug}",
                    hint="make the token's user an administrator of the repository",
                )
        return True

    def find_pull(self, branch: str, base: str) -> PullRequest | None:
        found = None
        with unless(404):
            path = self.path(f"/pulls/{quote(base, safe='')}/{quote(branch)}")
            found = self.http.get(path, own_pull)
        if found is not None and found.state is State.OPEN:
            return found
        # That lookup misses a pull request with another base, and the later one of two.
        return next((pull for pull in self.open_pulls() if pull.branch == branch), found)

    def pull(self, number: int) -> PullRequest:
        # Gitea tells only when asked to merge, and passes over no rule without `force_merge`.
        return evolve(Rest.pull(self, number), merge_state=MergeState.CLEAN)

    def rules(self, branch: str) -> Rules:
        def methods(found: Any) -> tuple[str, ...]:
            allowed = (name for name, key in _METHODS.items() if found.get(key))
            return tuple(sorted(allowed, key=lambda it: it != found.get("default_merge_style")))

        path = self.path(f"/branches/{quote(branch)}")
        approvals, is_protected, name = self.http.get(
            path,
            lambda it: (
                int(it.get("required_approvals") or 0),
                bool(it.get("protected")),
                text(it.get("effective_branch_protection_name")),
            ),
        )
        allowed = self.http.get(self.path(), methods)
        rules = Rules(approvals=approvals, methods=allowed, is_protected=is_protected)
        # Only an administrator is told the name.
        return self._with_approvers(rules, name) if name and approvals else rules

    def _with_approvers(self, rules: Rules, name: str) -> Rules:
        """Gitea judges an approval by the base that it was given on (go-gitea/gitea 38319)."""

        def parse(found: Any) -> tuple[bool, bool, set[str], set[str]]:
            users, teams = (found[f"approvals_whitelist_{key}"] for key in ("username", "teams"))
            flags = found["dismiss_stale_approvals"], found["enable_approvals_whitelist"]
            return *flags, set(map(text, users or ())), set(map(text, teams or ()))

        with unless(403, 404):
            path = self.path(f"/branch_protections/{quote(name, safe='')}")
            refuses_stale, is_limited, users, teams = self.http.get(path, parse)
            rules = evolve(rules, refuses_stale=refuses_stale)
            for team in teams and self.http.pages(
                self.path("/teams"), lambda it: int(it["id"]) if it["name"] in teams else None
            ):
                users.update(self.http.pages(f"/teams/{team}/members?limit=100", login))
            return evolve(rules, approvers=frozenset(users) if is_limited else None)
        return rules

    def dequeued(self, pull: PullRequest) -> None:
        """Gitea has no merge queue."""

    def merge(self, pull: PullRequest, methods: Sequence[str]) -> MergeRefusal | None:
        # Gitea answers 500 if it cannot fast-forward.
        if methods[0] == _FAST_FORWARD and self.http.get(
            self.path(f"/pulls/{pull.number}"), lambda it: it["merge_base"] != it["base"]["sha"]
        ):
            return MergeRefusal(f"{pull.base} takes only fast-forwards", is_behind=True)
        document = {"Do": methods[0], "head_commit_id": pull.head}
        try:
            self.http.send("POST", self.path(f"/pulls/{pull.number}/merge"), document)
        except ForgeRefused as error:
            # All unmet rules have the status 405, and only the text tells them apart.
            reason = error.reason or error.message
            return MergeRefusal(reason, "is behind" in reason, "try again later" in reason)
        return None

    def update_branch(self, pull: PullRequest) -> None:
        self.http.send("POST", self.path(f"/pulls/{pull.number}/update"))

    def jobs(self, commit: str) -> list[Job]:
        jobs = self.statuses(commit)
        for at, job in enumerate(jobs):
            if "/actions/runs/" in job.url and (action := _ACTION.fullmatch(job.name)):
                result = Result.STOPPED if job.summary == "Has been cancelled" else job.result
                jobs[at] = evolve(job, name=action[1], handle=action[2], result=result)
        return jobs

    def log(self, commit: str, job: Job) -> str:
        def parse(found: Any) -> int | None:
            is_it = (found["name"], found.get("conclusion")) == (job.handle, "failure")
            return int(found["id"]) if is_it else None

        if job.handle is None:
            return ""
        with unless(403, 404):
            path = self.listing("/actions/runs", head_sha=commit)
            for run in self.http.pages(path, lambda it: int(it["id"]), "workflow_runs"):
                for found in self.http.pages(
                    self.listing(f"/actions/runs/{run}/jobs"), parse, "jobs"
                ):
                    return text(self.http.tail(self.path(f"/actions/jobs/{found}/logs")))
        # Only a repository's owners may list its runs, but a public log is on the web too.
        with suppress(ForgeRefused, TokenRefused):
            site = Http(self.http.root.removesuffix("/api/v1"), clock=self.http.clock)
            page = job.url[job.url.index("/actions/runs/") :]
            log = text(site.tail(f"/{quote(self.slug + page)}/logs"))
            return "" if "</html>" in log[-100:] else log
        return ""

    def notes(self, number: int, review: Review) -> list[Note]:
        # A reply is filed under the review that it answers, regardless of its author.
        earlier = [it for it, _ in self.all_reviews(number) if it.id < review.id]
        own = (it for it in earlier if it.author == review.author)
        is_comment = review.verdict is Verdict.COMMENTED
        since_s = max(
            (it.at_s for it in own if is_comment or it.verdict is not Verdict.COMMENTED), default=0
        )
        replies = [
            note
            for other in earlier
            for note, at_s in self._notes_by(review.author, number, other)
            if note.answers and since_s < at_s <= review.at_s
        ]
        return [*replies, *(note for note, _ in self._notes_by(review.author, number, review))]

    def _notes_by(self, author: str, number: int, review: Review) -> Iterator[tuple[Note, float]]:
        """Yield the comments of *author* that are filed under *review*, each with its time."""

        def parse(found: Any) -> tuple[Comment, Note, float]:
            new, old = int(found["position"] or 0), int(found["original_position"] or 0)
            note = Note(
                path=text(found["path"]),
                line=new or old or None,
                is_on_old=bool(old and not new),
                body=text(found["body"]),
            )
            return comment_in(found), note, seconds(found["created_at"])

        listed = self.http.pages(self.path(f"/pulls/{number}/reviews/{review.id}/comments"), parse)
        threads: dict[Note, Comment] = {}
        for comment, note, at_s in sorted(listed, key=lambda it: it[0].id):
            first = threads.setdefault(evolve(note, body=""), comment)
            if comment.author == author:
                yield evolve(note, answers=None if first is comment else first), at_s

    def labelling(self, number: int, label: str) -> Labelling | None:
        def parse(found: Any) -> Labelling | None:
            is_added = found["type"] == "label" and found["body"] == "1" and found["label"]
            if not is_added or text(found["label"]["name"]).lower() != label:
                return None
            at_s = seconds(found["created_at"])
            return Labelling(id=int(found["id"]), actor=login(found["user"]), at_s=at_s)

        # Without a page number, Gitea returns the whole timeline.
        path = self.path(f"/issues/{number}/timeline")
        events = self.http.get(path, lambda found: list(filter(None, map(parse, found or ()))))
        return max(events, key=lambda event: event.id, default=None)


def _reading_team(found: Any) -> int | None:
    on_code = (found.get("units_map") or {}).get("repo.code")
    return None if found["permission"] in WRITING or on_code in WRITING else int(found["id"])
