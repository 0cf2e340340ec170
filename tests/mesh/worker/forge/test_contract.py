"""What `Forge` promises, on a real Gitea and on the stand-in for GitHub."""

from __future__ import annotations

import json
import time

import pytest
from attrs import evolve
from jsonschema import ValidationError

from mesh.worker.forge.discovery import Location, connect
from mesh.worker.forge.protocol import (
    ForgeDown,
    MergeState,
    Note,
    Result,
    State,
    TokenRefused,
    Verdict,
)
from tests.mesh.worker.forge.front import Request, Response
from tests.mesh.worker.forge.gitea_server import GiteaSite
from tests.mesh.worker.forge.openapi import description
from tests.mesh.worker.forge.proposals import BRANCH, adapter, propose, push
from tests.waiting import wait_until

pytestmark = pytest.mark.full


def test_a_pull_request_is_opened_once_and_found_in_every_state(site, forge, tmp_path):
    head = push(site, tmp_path)
    assert forge.find_pull(BRANCH, "main") is None
    pull = propose(forge)
    assert (pull.state, pull.head, pull.branch, pull.author) == (State.OPEN, head, BRANCH, "bot")
    assert pull.merge_commit is None
    assert propose(forge).number == pull.number
    assert [listed.number for listed in forge.open_pulls()] == site.pull_numbers() == [pull.number]
    assert forge.find_pull(BRANCH, "another/base").number == pull.number

    forge.edit_pull(pull.number, state="closed")
    assert forge.find_pull(BRANCH, "main").state is State.CLOSED
    assert forge.open_pulls() == []
    forge.edit_pull(pull.number, state="open", body="new")
    assert forge.pull(pull.number).body == "new"

    site.merge(pull.number, "squash")
    merged = forge.find_pull(BRANCH, "main")
    assert (merged.state, merged.branch, merged.head) == (State.MERGED, BRANCH, head)
    assert merged.merge_commit == forge.pull(pull.number).merge_commit != head
    assert [listed.branch for listed in forge.recently_merged()] == [BRANCH]
    assert merged.merge_commit == site.git("git rev-parse main")


def merge(forge, pull):
    """Return the forge's decision. Gitea gives none while it looks for conflicts."""

    def decision():
        refusal = forge.merge(pull, ["squash"])
        return [] if refusal and refusal.is_passing else [refusal]

    return wait_until(decision, within_s=90)[0]


def test_a_merge_needs_the_rules_and_the_expected_commit(site, forge, tmp_path):
    site.protect(approvals=1)
    push(site, tmp_path)
    pull = propose(forge)
    assert merge(forge, pull).reason and merge(adapter(site, "owner"), pull).reason
    assert adapter(site, "owner").rules("main").approvals == 1
    site.review("reviewer", pull.number, "approve")
    wait_until(lambda: not forge.pull(pull.number).may_conflict, within_s=90)
    assert merge(forge, evolve(pull, head=site.git("git rev-parse main"))).reason
    assert forge.pull(pull.number).state is State.OPEN
    assert merge(forge, pull) is None
    assert forge.pull(pull.number).state is State.MERGED
    assert site.git("git rev-list --count main") == "2"


def test_conflicts_and_outdated_branches_are_reported(site, forge, tmp_path):
    site.protect(is_strict=True)
    for branch, script in (("one", "echo 1 > x"), ("two", "echo 2 > x"), ("three", "echo 3 > y")):
        push(site, tmp_path, branch, script)
    one, two, three = (propose(forge, branch).number for branch in ("one", "two", "three"))
    site.merge(one)
    wait_until(lambda: forge.pull(two).may_conflict, within_s=90)
    wait_until(
        lambda: (
            (pull := forge.pull(three)).merge_state is MergeState.BEHIND
            or forge.merge(pull, ["merge"]).is_behind
        ),
        within_s=90,
    )
    forge.update_branch(forge.pull(three))
    wait_until(lambda: forge.merge(forge.pull(three), ["merge"]) is None, within_s=90)
    assert site.git("git show main:x main:y").split() == ["1", "3"]


def test_jobs_have_their_latest_result_on_every_page(site, forge):
    commit = site.git("git rev-parse main")
    assert forge.jobs(commit) == []
    for number in range(6):
        site.report(commit, f"ci/{number}", "success")
    site.report(commit, "ci/0", "pending")
    site.report(commit, "test", "pending")
    site.report(commit, "test", "failure", "2 tests failed")
    jobs = {job.name: job for job in forge.jobs(commit)}
    assert {name: job.result for name, job in jobs.items()} == {
        **{f"ci/{number}": Result.PASSED for number in range(1, 6)},
        "ci/0": Result.PENDING,
        "test": Result.FAILED,
    }
    assert "2 tests failed" in jobs["test"].summary + forge.log(commit, jobs["test"])


def test_reviews_have_author_file_and_line(site, forge, tmp_path):
    push(site, tmp_path)
    number = propose(forge).number
    site.review("owner", number, "changes", "never mind")
    site.dismiss(number, site.review("owner", number, "approve"))
    for _ in range(4):
        site.review("stranger", number, "comment", "hello")
    site.review("reviewer", number, "changes", "rename it", [("file", 2, "not b")])
    site.review("owner", number, "approve")
    *comments, changes, approval = forge.reviews(number)
    assert [(it.author, it.verdict) for it in comments] == [("stranger", Verdict.COMMENTED)] * 4
    assert (changes.verdict, changes.body) == (Verdict.CHANGES_REQUESTED, "rename it")
    assert approval.verdict is Verdict.APPROVED
    assert forge.notes(number, changes) == [Note(path="file", line=2, body="not b")]


def test_only_writers_can_write(forge):
    users = ("owner", "bot", "reviewer", "stranger", "nobody-at-all", "")
    assert list(map(forge.can_write, users)) == [True] * 3 + [False] * 3


def test_issues_are_listed_by_label_without_pull_requests(site, forge, tmp_path):
    push(site, tmp_path)
    site.label(propose(forge).number)
    numbers = [site.open_issue("stranger", f"Issue {at}", "a\r\nb") for at in range(7)]
    for number in numbers[1:]:
        site.label(number)
    assert sorted(issue.number for issue in forge.issues("mesh")) == numbers[1:]
    assert forge.issues("no such label") == []
    issue, first = forge.issue(numbers[1]), forge.labelling(numbers[1], "mesh")
    assert (issue.author, issue.body, first.actor) == ("stranger", "a\nb", "reviewer")
    assert abs(issue.updated_s - first.at_s) <= 2
    assert forge.labelling(numbers[0], "mesh") is None

    site.unlabel(issue.number)
    site.label(issue.number, "owner")
    assert forge.labelling(issue.number, "mesh").actor == "owner"
    forge.close_issue(issue.number)
    assert not forge.issue(issue.number).is_open
    site.delete_issue(issue.number)
    assert forge.issue(issue.number) is None


def test_an_edit_moves_the_time_of_an_issue(site, forge):
    numbers = [site.open_issue("stranger", "Title", "body") for _ in range(2)]
    before = max(forge.issue(number).updated_s for number in numbers)
    wait_until(lambda: time.time() > before + 1, within_s=90)
    site.edit_issue("stranger", numbers[0], body="other")
    site.edit_issue("stranger", numbers[1], title="Other")
    assert all(forge.issue(number).updated_s > before for number in numbers)


def test_comments_are_added_edited_and_deleted(site, forge):
    number = site.open_issue("stranger", "Title")
    for at in range(6):
        site.comment("reviewer", number, f"comment {at}")
    forge.add_comment(number, "mine")
    first, *_, last = forge.comments(number)
    forge.edit_comment(last, "edited")
    for _ in range(2):
        forge.edit_comment(first, None)
    comments = forge.comments(number)
    assert (len(comments), comments[-1].author, comments[-1].body) == (6, "bot", "edited")


def test_a_failed_request_is_never_taken_for_a_state(site, forge):
    number = site.open_issue("stranger", "Title")
    for response in (None, Response(502), Response(200, b"<html>"), Response.of(200, {"a": 1})):
        site.front.fault = lambda *_, response=response: response
        for call in (forge.open_pulls, lambda: forge.issue(number), lambda: forge.pull(number)):
            with pytest.raises(ForgeDown):
                call()
    site.front.fault = None
    with pytest.raises(TokenRefused):
        connect(Location.parse(site.url), {site.variable: "expired"}).open_pulls()


def test_a_token_goes_only_to_its_kind_of_forge(site):
    other = ({"GH_TOKEN", "GITEA_TOKEN"} - {site.variable}).pop()
    with pytest.raises(TokenRefused):
        connect(Location.parse(site.url), {other: "secret"})
    assert not any(request.headers["Authorization"] for request, _ in site.front.served)


# -- one forge only -------------------------------------------------------------------------------


@pytest.mark.parametrize("server", ["with a queue", "without the newer endpoint"])
def test_github_merges_on_a_server(stand_in, tmp_path, server):
    stand_in.rules.has_queue = stand_in.has_async_merge = server == "with a queue"
    forge = adapter(stand_in)
    push(stand_in, tmp_path)
    assert forge.merge(forge.pull(propose(forge).number), ["merge"]) is None
    expected = ([1], State.OPEN) if stand_in.rules.has_queue else ([], State.MERGED)
    assert (stand_in.queue, forge.pull(1).state) == expected


def test_the_description_refuses_a_misspelt_key_and_an_invented_answer():
    template = "/repos/{owner}/{repo}/pulls/{pull_number}/merge"
    with pytest.raises(ValidationError):
        description().check_request("PUT", template, {}, {"shah": "0"})
    with pytest.raises(ValidationError):
        description().response("PUT", template, 200, {"merged": "yes"})


def test_on_gitea_a_team_that_only_reads_cannot_write(gitea):
    call = gitea.server.call
    call("owner", "POST", "/orgs", {"username": "acme"})
    site = GiteaSite.create(gitea.server, gitea.front, "acme")
    units = {"repo.code": "read", "repo.pulls": "read", "repo.issues": "read"}
    readers = {"name": "readers", "units_map": units, "includes_all_repositories": True}
    team = call("owner", "POST", "/orgs/acme/teams", readers | {"permission": "read"})["id"]
    for user in ("stranger", "bot"):
        call("owner", "PUT", f"/teams/{team}/members/{user}")
    assert list(map(adapter(site).can_write, ("owner", "reviewer"))) == [True, True]
    with pytest.raises(TokenRefused):
        adapter(site).can_write("stranger")
    site.call("owner", "PUT", "/collaborators/bot", {"permission": "admin"})
    assert not adapter(site).can_write("stranger")


def test_gitea_gives_the_log_of_a_job_of_actions(gitea, tmp_path):
    def runner(method, document, **headers):
        path, body = f"/api/actions/runner.v1.RunnerService/{method}", json.dumps(document).encode()
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        request = Request("POST", path, {"Content-Type": "application/json", **headers}, body)
        return json.loads(gitea.server.forward(request).body)

    token = gitea.call("owner", "GET", "/actions/runners/registration-token")["token"]
    registered = runner("Register", {"name": "r", "token": token, "labels": ["x"]})["runner"]
    login = {"x_runner_uuid": registered["uuid"], "x_runner_token": registered["token"]}
    workflow = "{name: CI, on: push, jobs: {test: {runs-on: x, steps: [{run: make}]}}}"
    commit = push(gitea, tmp_path, script=f"echo '{workflow}' > .gitea/workflows/ci.yml")
    task = wait_until(lambda: runner("FetchTask", {}, **login).get("task"), within_s=90)["id"]
    rows = [{"time": "2026-01-01T00:00:00Z", "content": "AssertionError: 1 != 2"}]
    runner("UpdateLog", {"taskId": task, "rows": rows, "noMore": True}, **login)
    runner("UpdateTask", {"state": {"id": task, "result": "RESULT_FAILURE"}}, **login)

    forge = adapter(gitea)
    (job,) = wait_until(
        lambda: [j for j in forge.jobs(commit) if j.result is Result.FAILED], within_s=90
    )
    assert job.name == "CI / test"
    assert "AssertionError: 1 != 2" in forge.log(commit, job)
    gitea.call("owner", "PATCH", "", {"private": True})
    assert forge.log(commit, job) == ""
    assert "AssertionError: 1 != 2" in adapter(gitea, "owner").log(commit, job)
