"""
A stand-in for one repository on GitHub Enterprise, backed by a bare git repository.

Each request and each response of an operation is validated against GitHub's OpenAPI description.
That proves their shape. The behaviour follows GitHub's documentation, and is compared with a real
Gitea's by the contract suite. Failed logins, 304 and injected faults are outside the description.

`github_rules` and `github_actions` name their sources. Those of the behaviour here:

- "Managing your personal access tokens": a fine-grained token cannot call the Checks API. A missing
  permission gives 403, and `X-Accepted-GitHub-Permissions` names it.
- REST, "Get a pull request": `mergeable` is null until a background job has worked it out.
- REST, "Merge a pull request asynchronously": it obeys the rules unless asked to bypass them, and
  enqueues. Enterprise Server lacks it. The older endpoint answers 405 for a merge queue
  (cncf/prow-github-actions 166), and lets an administrator pass over classic protection.
- "Managing a merge queue": a failed check removes the pull request, which only an event tells.
- "Approving a pull request with required reviews": a reviewer's latest verdict counts, also an
  app's (chdsbd/kodiak 231), and a push can dismiss approvals. So can a new base
  (spacedentist/spr 183).
- "Creating and deleting branches within your repository": deleting a merged pull request's branch
  gives its base to the pull requests for it. Deleting it through git or the API closes them,
  and they can then be neither moved nor, without the branch, reopened (cli/cli 14223).
"""

from __future__ import annotations

import hashlib
import itertools
import json
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from urllib.parse import parse_qsl, urlencode

from attrs import define, field

from mesh.worker.git.clones.process import Git
from tests.mesh.worker.forge.front import Front, Request, Response
from tests.mesh.worker.forge.github_actions import Actions
from tests.mesh.worker.forge.github_rules import Rulebook
from tests.mesh.worker.forge.openapi import description, pattern_of
from tests.mesh.worker.git.projects import ENVIRONMENT, sh

WRITERS = {"owner": "admin", "bot": "write", "reviewer": "write"}
ROUTES = []
#: The permission that each kind of path needs, as far as tokens differ in it.
_PERMISSIONS = {"check-runs": "checks", "/actions/": "actions", "/merge": "contents"}
_LISTS = ("check_runs", "statuses", "workflow_runs", "jobs")
#: GitHub is the committer, so a squash never equals the commit that it copies, even in its second.
_AS_GITHUB = {**ENVIRONMENT, "GIT_COMMITTER_NAME": "GitHub"}


def route(method, rest):
    template = "/repos/{owner}/{repo}" + rest

    def register(function):
        ROUTES.append((method, template, pattern_of(template), function))
        return function

    return register


def now():
    # Without an argument, gmtime reads a coarse clock that lags behind the one that tests wait on.
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time()))


def refusal(status, message):
    return status, {"message": message}


def forbidden(permission):
    refused = {"message": "Resource not accessible by personal access token"}
    return Response.of(403, refused, X_Accepted_GitHub_Permissions=permission)


@define
class GitHubSite:
    """Has the methods of `GiteaSite`. `logs` is the other host, to which job logs redirect."""

    bare: Path
    front: Front | None = None
    logs: Front | None = None
    slug: str = "owner/app"
    page_size: int = 5
    rules: Rulebook = field(factory=Rulebook)
    has_async_merge: bool = True
    is_fork: bool = False
    #: What becomes of a merged branch: deleted by the `forge`, deleted through `git`, or `kept`.
    deletion: str = "forge"
    #: How often a merge state is asked for before it is known.
    unknown_reads: int = 1
    #: The permissions that tokens lack. A fine-grained one always lacks `checks`.
    lacks: set = field(factory=set)
    #: A token may end in `~` and anything, so that one can expire and another not.
    expired: set = field(factory=set)
    #: The pull requests that have an unresolved conversation.
    unresolved: set = field(factory=set)
    updates: int = 0
    #: Without this, the OpenAPI description is not needed, and responses have only what is read.
    validates: bool = True
    #: Receives the number of each pull request that is merged, and its commit on the target.
    on_merge: Callable[[int, str], None] = lambda *_: None
    #: The commits that rebases have put on a branch before their last.
    rebased: set = field(factory=set)
    queue: list = field(factory=list)
    issues: dict = field(factory=dict)
    pulls: dict = field(factory=dict)
    events: dict = field(factory=dict)
    comments: dict = field(factory=dict)
    reviews: dict = field(factory=dict)
    notes: dict = field(factory=dict)
    statuses: dict = field(factory=dict)
    _results: dict = field(factory=dict)
    _trials: dict = field(factory=dict)
    _reads: Counter = field(factory=Counter)
    _numbers: itertools.count = field(factory=lambda: itertools.count(1))
    _ids: itertools.count = field(factory=lambda: itertools.count(1000))
    _lock: threading.RLock = field(factory=threading.RLock)
    actions: Actions = field(init=False)
    variable = "GH_TOKEN"

    def __attrs_post_init__(self):
        self.actions = Actions(self._ids, lambda: now())  # noqa: PLW0108 - the nights replace it

    # -- HTTP ------------------------------------------------------------------------------------

    def handle(self, request: Request) -> Response:
        token = request.headers.get("Authorization", "").removeprefix("Bearer ")
        user = token.removeprefix("token-of-").partition("~")[0] * (token not in self.expired)
        needed = (name for part, name in _PERMISSIONS.items() if part in request.path)
        with self._lock:
            response = Response.of(401, {"message": "Bad credentials"})
            if not request.path.startswith("/api/v3/"):
                response = Response(404)
            elif user in {*WRITERS, "app[bot]", "stranger"}:
                missing = self.lacks.intersection(needed)
                response = forbidden(*missing) if missing else self._operate(request, user)
        response.headers["X-GitHub-Request-Id"] = "0"
        return response

    def _operate(self, request, user):
        path = request.path.removeprefix("/api/v3")
        template, match, function = next(
            (template, match, function)
            for method, template, pattern, function in ROUTES
            if method == request.method and (match := pattern.fullmatch(path))
        )
        query = dict(parse_qsl(request.target.partition("?")[2]))
        body, named = json.loads(request.body or "null"), match.groupdict()
        if self.validates:
            description().check_request(request.method, template, named | query, body)
        assert f"{named.pop('owner')}/{named.pop('repo')}" == self.slug
        values = [int(value) if value.isdigit() else value for value in named.values()]
        if template.endswith("/protection") and (user != "owner" or self.rules.is_ruleset):
            return Response.of(404, {"message": "Not Found"})
        status, document, *more = function(self, *values, user=user, given=body or query)
        headers = dict(*more)
        key = next((k for k in _LISTS if k in (document or ())), None)
        if isinstance(items := document[key] if key else document, list):
            size = min(int(query.get("per_page", 30)), self.page_size)
            page = int(query.get("page", 1))
            if len(items) > page * size:
                link = f"{self.front.url}{request.path}?{urlencode(query | {'page': page + 1})}"
                headers["Link"] = f'<{link}>; rel="next"'
            items = items[(page - 1) * size :][:size]
            document = document | {key: items} if key else items
        if self.validates:
            document = description().response(request.method, template, status, document)
        response = Response.of(status, document, **headers)
        if request.method == "GET" and status == 200:
            tag = response.headers["ETag"] = f'W/"{hashlib.sha256(response.body).hexdigest()}"'
            if request.headers["If-None-Match"] == tag:
                return Response(304, b"", {"ETag": tag})
        return Response(status, b"", headers) if document is None else response

    def serve_log(self, request: Request) -> Response:
        assert "Authorization" not in request.headers
        return Response(200, self.actions.logs[int(request.path[1:])])

    # -- git -------------------------------------------------------------------------------------

    def _git(self, *arguments):
        return Git(self.bare, _AS_GITHUB).run(*arguments)

    def _tip(self, branch):
        path = self.bare / "refs" / "heads" / branch
        return path.read_text().strip() if path.exists() else None

    def _trial(self, base, head):
        """Return the tree of a merge; None for a conflict."""
        merged = self._git("merge-tree", "--write-tree", base, head)
        return None if merged.code else merged.output.strip()

    def _commit(self, branch, tree, parents, message):
        options = (word for parent in parents for word in ("-p", parent))
        commit = self._git("commit-tree", tree, *options, "-m", message).output.strip()
        self._git("update-ref", f"refs/heads/{branch}", commit)
        return commit

    def _rebase(self, branch, head, wanted):
        """Copy each commit with its author and message; None if they do not give that tree."""
        tips = [self._tip(branch)]
        walk = ("--reverse", "--topo-order", "--no-merges", "--format=%H|%an|%ae|%aI|%s")
        tree = None
        for line in self._git("log", *walk, f"{tips[0]}..{head}").output.splitlines():
            own, *author, subject = line.split("|", 4)
            onto = self._git("commit-tree", f"{tips[-1]}^{{tree}}", "-p", f"{own}^", "-m", "onto")
            if (tree := self._trial(onto.output.strip(), own)) is None:
                return None
            names = (f"GIT_AUTHOR_{part}" for part in ("NAME", "EMAIL", "DATE"))
            git = Git(self.bare, {**_AS_GITHUB, **dict(zip(names, author, strict=True))})
            tips.append(git("commit-tree", tree, "-p", tips[-1], "-m", subject))
        if tree != wanted:
            return None
        self.rebased.update(tips[1:-1])
        self._git("update-ref", f"refs/heads/{branch}", tips[-1])
        return tips[-1]

    def _current(self, number):
        pull = self.pulls[number]
        tip = self._tip(pull["head"]["ref"])
        if pull["state"] == "open" and not (tip and self._tip(pull["base"]["ref"])):
            pull |= {"updated_at": now(), "closed_at": now(), "state": "closed"}
            self._leave_queue(number)
        elif pull["state"] == "open" and tip != pull["head"]["sha"]:
            pull["head"]["sha"] = tip
            self._on_change(number)
        return pull

    def _on_change(self, number):
        pull = self.pulls[number]
        pull["updated_at"] = now()
        self._leave_queue(number)
        is_strict = self.rules.dismisses_stale and pull["base"]["ref"] == "main"
        for review in self.reviews[number] if is_strict else ():
            review["state"] = review["state"].replace("APPROVED", "DISMISSED")

    def _move(self, number, base):
        self.pulls[number]["base"] |= {"ref": base, "sha": self._tip(base)}
        self._on_change(number)

    def is_stacked(self, number):
        """No rule applies to such a pull request."""
        return self.pulls[number]["base"]["ref"].startswith("mesh/")

    def _detailed(self, number):
        pull = self._current(number)
        pair = self._tip(pull["base"]["ref"]), pull["head"]["sha"]
        self._reads[pair] += 1
        # GitHub starts to find out when it is first asked.
        if pull["state"] != "open" or self._reads[pair] <= self.unknown_reads:
            unknown = {"mergeable": None, "mergeable_state": "unknown"}
            return pull | {"merged": bool(pull["merged_at"]), **unknown}
        state = self.merge_state(number)
        return pull | {"mergeable": state != "dirty", "mergeable_state": state}

    def merge_state(self, number):
        """Return the true state of an open pull request."""
        pull = self._current(number)
        pair = self._tip(pull["base"]["ref"]), pull["head"]["sha"]
        if pair not in self._trials:
            is_current = self._git("merge-base", "--is-ancestor", *pair).code == 0
            self._trials[pair] = self._trial(*pair), is_current
        tree, is_current = self._trials[pair]
        states = {
            "dirty": not tree,
            "behind": self.rules.is_strict and not (is_current or self.is_stacked(number)),
            "blocked": self.unmet(number),
            "unstable": not all(self._have_passed(pair[1]).values()),
        }
        return next((state for state, holds in states.items() if holds), "clean")

    def _have_passed(self, commit):
        statuses = self.statuses.get(commit, {}).items()
        return self.actions.have_passed(commit) | {
            n: it["state"] == "success" for n, it in statuses
        }

    def verdicts(self, number):
        """Return the latest verdict of each reviewer whose review counts."""
        given = (it for it in self.reviews[number] if it["state"] != "COMMENTED")
        latest = {it["user"]["login"]: it["state"] for it in given}
        return [state for user, state in latest.items() if user != "stranger"]

    def unmet(self, number):
        if self.is_stacked(number):
            return []
        results = self._have_passed(self.pulls[number]["head"]["sha"])
        return self.rules.unmet(
            verdicts=self.verdicts(number),
            passed={name for name, has_passed in results.items() if has_passed},
            open_threads=number in self.unresolved,
        )

    def objection(self, number, sha, method=None, *, bypasses=False):
        """Return why GitHub refuses a merge, if it does."""
        pull = self._current(number)
        if pull["state"] != "open" or sha != pull["head"]["sha"]:
            return "Head branch was modified"
        state = self.merge_state(number)
        if state == "dirty" or (state in {"behind", "blocked"} and not bypasses):
            return f"Repository rule violations found: {', '.join([*self.unmet(number), state])}"
        return method and self.rules.against(method)

    # -- operations ------------------------------------------------------------------------------

    @route("GET", "")
    def _repository(self, **_):
        about = {"id": 7, "owner": {"login": "owner"}, "html_url": self.url}
        return 200, about | {"fork": self.is_fork} | self.rules.settings()

    @route("GET", "/branches/{branch}")
    def _branch(self, branch, **_):
        return 200, self.rules.summary()

    @route("GET", "/branches/{branch}/protection")
    def _protection(self, branch, **_):
        return 200, self.rules.protection()

    @route("GET", "/rules/branches/{branch}")
    def _ruleset(self, branch, **_):
        return 200, self.rules.ruleset()

    @route("GET", "/collaborators/{username}/permission")
    def _permission(self, name, **_):
        if name not in {*WRITERS, "stranger"}:
            return refusal(404, "Not Found")
        return 200, {"permission": WRITERS.get(name, "read")}

    @route("GET", "/pulls")
    def _list_pulls(self, given, **_):
        return 200, [
            pull
            for pull in map(self._current, reversed(self.pulls))
            if given["state"] in {"all", pull["state"]}
            and given.get("head") in {None, pull["head"]["label"]}
        ]

    @route("POST", "/pulls")
    def _create_pull(self, user, given):
        branch, tip = given["head"], self._tip(given["head"])
        is_open = self._list_pulls({"state": "open", "head": f"owner:{branch}"})[1]
        if is_open or not (tip and self._tip(given["base"])):
            return refusal(422, "Validation Failed")
        number, repository = self.open_issue(user, given["title"], given["body"]), {"id": 7}
        issue = self.issues[number]
        issue["pull_request"] = {"url": None}
        self.pulls[number] = {
            **{
                key: issue[key]
                for key in ("number", "state", "title", "body", "user", "updated_at")
            },
            "html_url": f"{self.url}/pull/{number}",
            "head": {"label": f"owner:{branch}", "ref": branch, "sha": tip, "repo": repository},
            "base": {"ref": given["base"], "sha": self._tip(given["base"]), "repo": repository},
            "merged_at": None,
            "merge_commit_sha": "0" * 40,
        }
        self.reviews[number], self.notes[number] = [], []
        return 201, self.pulls[number]

    @route("GET", "/pulls/{pull_number}")
    def _get_pull(self, number, **_):
        return (200, self._detailed(number)) if number in self.pulls else refusal(404, "Not Found")

    @route("PATCH", "/pulls/{pull_number}")
    def _edit_pull(self, number, given, **_):
        pull = self._current(number)
        has_branches = all(self._tip(pull[end]["ref"]) for end in ("head", "base"))
        if given.get("state") == "open" and (pull["merged_at"] or not has_branches):
            return refusal(422, "Validation Failed")
        if (base := given.pop("base", pull["base"]["ref"])) != pull["base"]["ref"]:
            if pull["state"] != "open" or not self._tip(base):
                return refusal(422, "Validation Failed")
            self._move(number, base)
        pull |= given | {"updated_at": now()} | ({"closed_at": now()} if "state" in given else {})
        return 200, pull

    @route("PUT", "/pulls/{pull_number}/merge")
    def _merge(self, number, user, given):
        bypasses = WRITERS.get(user) == "admin" and not self.rules.is_ruleset
        objection = self.objection(number, given["sha"], given["merge_method"], bypasses=bypasses)
        if objection or self.rules.has_queue:
            return refusal(405, objection or "Changes must be made through the merge queue")
        self.merge(number, given["merge_method"])
        return 200, {"merged": True}

    @route("PUT", "/pulls/{pull_number}/merge-async")
    def _merge_async(self, number, given, **_):
        if not self.has_async_merge:
            return refusal(404, "Not Found")
        assert not given.get("bypass_rules")
        result, uuid = {"status": "enqueued", "details": {"message": ""}}, f"u{next(self._ids)}"
        method = None if self.rules.has_queue else given["merge_method"]
        if objection := self.objection(number, given["sha"], method):
            result = {"status": "failed", "details": {"message": objection}}
        elif self.rules.has_queue:
            self.enqueue(number)
        else:
            merged = self.merge(number, given["merge_method"])
            result = {"status": "merged", "details": {"message": "", "sha": merged}}
        self._results[uuid] = result
        asked = {"merge_method": "default", "merge_action": "default", "expected_head_sha": ""}
        return 202, {"status": "pending", "details": {"message": "", "uuid": uuid, **asked}}

    @route("GET", "/pulls/{pull_number}/merge-async/{uuid}")
    def _merge_result(self, number, uuid, **_):
        return 200, self._results[uuid]

    @route("PUT", "/pulls/{pull_number}/update-branch")
    def _update_branch(self, number, given, **_):
        pull = self._current(number)
        pair = given["expected_head_sha"], self._tip(pull["base"]["ref"])
        if pair[0] != pull["head"]["sha"] or not (tree := self._trial(*pair)):
            return refusal(422, "The head has moved, or conflicts with the base")
        self._commit(pull["head"]["ref"], tree, pair, "Merge the target")
        self.updates += 1
        return 202, {}

    @route("GET", "/pulls/{pull_number}/reviews")
    def _list_reviews(self, number, **_):
        return 200, self.reviews[number]

    @route("GET", "/pulls/{pull_number}/comments")
    def _list_notes(self, number, **_):
        return 200, self.notes[number]

    @route("GET", "/commits/{ref}/check-runs")
    def _list_runs(self, commit, **_):
        return 200, {"check_runs": self.actions.check_runs(commit)}

    @route("GET", "/check-runs/{check_run_id}/annotations")
    def _list_annotations(self, job, **_):
        return 200, self.actions.annotations[job]

    @route("GET", "/actions/runs")
    def _list_workflow_runs(self, given, **_):
        wanted = {key: given[key] for key in given.keys() & {"head_sha", "event"}}.items()
        runs = [run for run in reversed(self.actions.runs) if wanted <= run.items()]
        return 200, {"workflow_runs": runs}

    @route("GET", "/actions/runs/{run_id}/jobs")
    def _list_jobs(self, run, **_):
        return 200, {"jobs": list(self.actions.jobs[run].values())}

    @route("GET", "/commits/{ref}/status")
    def _list_statuses(self, commit, **_):
        return 200, {"state": "pending", "statuses": list(self.statuses.get(commit, {}).values())}

    @route("GET", "/actions/jobs/{job_id}/logs")
    def _log(self, job, **_):
        return 302, None, {"Location": f"{self.logs.url}/{job}"}

    @route("GET", "/issues")
    def _list_issues(self, given, **_):
        return 200, [
            issue
            for issue in reversed(self.issues.values())
            if issue["state"] == "open" and given.get("labels") in {None, *issue["labels"]}
        ]

    @route("GET", "/issues/{issue_number}")
    def _get_issue(self, number, **_):
        return (200, self.issues[number]) if number in self.issues else refusal(410, "Deleted")

    @route("PATCH", "/issues/{issue_number}")
    def _edit_issue(self, number, user, given):
        self.edit_issue(user, number, **given)
        return 200, self.issues[number]

    @route("GET", "/issues/{issue_number}/events")
    def _list_events(self, number, **_):
        return 200, self.events[number]

    @route("GET", "/issues/{issue_number}/comments")
    def _list_comments(self, number, **_):
        return 200, [comment for on, comment in self.comments.values() if on == number]

    @route("POST", "/issues/{issue_number}/comments")
    def _add_comment(self, number, user, given):
        return 201, self.comment(user, number, given["body"])

    @route("PATCH", "/issues/comments/{comment_id}")
    def _edit_comment(self, comment, given, **_):
        self.comments[comment][1].update(given)
        return 200, self.comments[comment][1]

    @route("DELETE", "/issues/comments/{comment_id}")
    def _delete_comment(self, comment, **_):
        self.comments.pop(comment, None)
        return 204, None

    # -- what people do --------------------------------------------------------------------------

    @property
    def url(self):
        return f"{self.front.url}/{self.slug}"

    @property
    def git_url(self):
        return str(self.bare)

    def token(self, user="bot"):
        return f"token-of-{user}"

    def protect(self, approvals=0, *, is_strict=False):
        self.rules.approvals, self.rules.is_strict = approvals, is_strict
        hook = self.bare / "hooks" / "update"
        hook.write_text('#!/bin/sh\n[ "$1" != refs/heads/main ] || { echo protected; exit 1; }\n')
        hook.chmod(0o755)

    def open_issue(self, user, title, body=""):
        number = next(self._numbers)
        self.issues[number] = {
            "id": next(self._ids),
            "number": number,
            "state": "open",
            "labels": [],
            "title": title,
            "body": body or None,
            "user": {"login": user},
            "updated_at": now(),
            "html_url": f"{self.url}/issues/{number}",
        }
        self.events[number] = []
        return number

    def edit_issue(self, user, number, **fields):
        self.issues[number] |= fields | {"updated_at": now()}
        if number in self.pulls:
            self.pulls[number] |= fields | ({"closed_at": now()} if "state" in fields else {})

    def delete_issue(self, number):
        del self.issues[number]

    def label(self, number, user="reviewer"):
        event = {"id": next(self._ids), "event": "labeled", "label": {"name": "mesh"}}
        self.events[number].append(event | {"actor": {"login": user}, "created_at": now()})
        self.issues[number] |= {"labels": ["mesh"], "updated_at": now()}

    def unlabel(self, number):
        self.edit_issue("reviewer", number, labels=[])

    def comment(self, user, number, body):
        comment = {"id": next(self._ids), "user": {"login": user}, "body": body}
        self.comments[comment["id"]] = number, comment
        self.edit_issue(user, number)
        return comment

    def report(self, commit, name, state, text="", workflow="ci"):
        """Report a job of Actions, whose log is *text*; or a status, if *name* has a slash."""
        if "/" in name:
            status = {"context": name, "state": state, "description": text, "updated_at": now()}
            self.statuses.setdefault(commit, {})[name] = status
            return
        run = self.actions.latest(commit, workflow) or self.actions.start(commit, workflow)
        self.actions.report(run, name, state, text)

    def review(self, user, number, verdict, body="", notes=()):
        """Each of *notes* is a path, a line and a text, and perhaps further fields."""
        state = {"approve": "APPROVED", "changes": "CHANGES_REQUESTED", "comment": "COMMENTED"}
        self._current(number)
        review = {"id": next(self._ids), "user": {"login": user}, "state": state[verdict]}
        for path, line, text, *more in notes:
            note = {"id": next(self._ids), "user": {"login": user}, "path": path, "line": line}
            note |= {"pull_request_review_id": review["id"], "body": text}
            self.notes[number].append(note | dict(*more))
        self.reviews[number].append(review | {"body": body, "submitted_at": now()})
        self.pulls[number]["updated_at"] = now()
        return review["id"]

    def enqueue(self, number):
        if number not in self.queue:
            self.queue.append(number)
            self._note_event(number, "added_to_merge_queue")

    def drop_from_queue(self, number, failed_job=None, log=""):
        """Remove a pull request from the merge queue, because a job failed there or by hand."""
        if failed_job:
            branch = f"gh-readonly-queue/main/pr-{number}-{self._tip('main')}"
            run = self.actions.start(f"{next(self._ids):a>40}", "ci", "merge_group", branch)
            self.actions.report(run, failed_job, "failure", log)
        self._leave_queue(number)

    def _leave_queue(self, number):
        if number in self.queue:
            self.queue.remove(number)
            self._note_event(number, "removed_from_merge_queue")

    def _note_event(self, number, name):
        # The description has no schema of these events, and would refuse one without a label.
        event = {"id": next(self._ids), "event": name, "label": {"name": ""}, "created_at": now()}
        self.events[number].append(event | {"actor": {"login": "github-merge-queue[bot]"}})

    def dismiss(self, number, review):
        next(r for r in self.reviews[number] if r["id"] == review)["state"] = "DISMISSED"

    def merge(self, number, method="merge"):
        """Merge, and treat the branch as `deletion` says. Its head stays under `refs/pull`."""
        with self._lock:
            pull = self._current(number)
            branch, head = pull["base"]["ref"], pull["head"]["sha"]
            parents = [self._tip(branch), head][: 2 if method == "merge" else 1]
            tree = self._trial(parents[0], head)
            commit = method == "rebase" and self._rebase(branch, head, tree)
            commit = commit or self._commit(branch, tree, parents, pull["title"])
            self._git("update-ref", f"refs/pull/{number}/head", head)
            pull |= {"state": "closed", "merged_at": now(), "merge_commit_sha": commit}
            for other in self.pulls if self.deletion == "forge" else ():
                above = self._current(other)
                if (above["state"], above["base"]["ref"]) == ("open", pull["head"]["ref"]):
                    self._move(other, branch)
            if self.deletion != "kept":
                self._git("update-ref", "-d", f"refs/heads/{pull['head']['ref']}")
            self._leave_queue(number)
            self.on_merge(number, commit)
            return commit

    def pull_numbers(self):
        return sorted(self.pulls)

    def git(self, script):
        return sh(self.bare, script)
