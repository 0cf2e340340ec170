"""`--merge` merges only on evidence, and one pull request's trouble stays its own."""

from __future__ import annotations

import pytest

from mesh.worker.forge import decisions, watcher
from tests.mesh.worker.forge.front import Response
from tests.mesh.worker.forge.proposals import reaches
from tests.mesh.worker.git.projects import sh

pytestmark = pytest.mark.full


def several(team, count):
    worker = team.worker()
    return [team.propose(worker, f"Add {n}", f"echo {n} > {n}") for n in range(count)]


def green(team, task):
    team.site.report(team.head(task), "test", "success")


@pytest.mark.parametrize("sign", ["on the target", "below the tip", "on an earlier pull request"])
def test_a_missing_ci_result_waits_until_a_writer_releases_it(team, monkeypatch, sign):
    """chdsbd/kodiak 745 and renovatebot/config-help 616: merged before CI had reported."""
    site, (first, task) = team.site, several(team, 2)
    earlier = team.head(first)
    merge = site.merge(1, "squash")
    site.report(earlier if sign == "on an earlier pull request" else merge, "test", "success")
    if sign == "below the tip":
        push = "git commit -q --allow-empty -m Later; git push -q origin HEAD:main"
        sh(team.clone("person"), f"git pull -q origin main; {push}")
    team.worker().land()
    worker = team.worker(merge=True)
    worker.land()
    assert not team.wait(task)["needs_person"]
    monkeypatch.setattr(decisions, "MISSING_S", -1)
    site.comment("stranger", 2, f"/no-ci {team.head(task)[:12]}")
    site.comment("reviewer", 2, f"/no-ci {earlier[:12]}")
    worker.land()
    assert team.wait(task)["needs_person"]
    site.comment("reviewer", 2, team.wait(task)["message"].split("`")[1])
    reaches(team, worker, task, "done")


def test_a_squash_before_the_pull_request_is_recorded_leaves_no_local_branch(team):
    def lose(request, handle):
        response = handle(request)
        return Response.of(502, {}) if request.method == "POST" else response

    worker, team.site.front.fault = team.worker(), lose
    task = team.propose(worker)
    team.site.front.fault = None
    assert team.record(task) is None
    team.push("main", "touch other")
    team.site.merge(1, "squash")
    reaches(team, worker := team.worker(), task, "done")
    for _ in range(2):
        worker.landing.step(worker.client)
    assert not sh(worker.clone, "git branch --list 'mesh/*'")


def test_ignored_jobs_neither_return_nor_hold_a_task(team):
    (task,) = several(team, 1)
    sh(
        team.clone("one"),
        "git config mesh.ignoreJob 'cla/*'; git config --add mesh.ignoreJob title",
    )
    for name, state in (("test", "success"), ("title", "failure"), ("cla/signed", "pending")):
        team.site.report(team.head(task), name, state)
    team.worker(merge=True).land()
    assert team.person.stage(task) == "done"


def test_an_app_holds_the_merge_and_is_heard_only_if_named(team):
    (task,) = several(team, 1)
    team.site.review("app[bot]", 1, "changes", "Use a constant.")
    team.worker(merge=True).land()
    assert team.wait(task)["message"].endswith("another review by app[bot]")
    sh(team.clone("one"), "git config mesh.reviewApp app")
    team.worker(merge=True).land()
    assert "Use a constant." in team.prompt(task)


def test_the_merge_queue_gets_a_commit_once(team):
    site, (failing, removed) = team.site, several(team, 2)
    site.rules.has_queue, worker = True, team.worker(merge=True)
    for task in (failing, removed):
        green(team, task)
    worker.land()
    site.drop_from_queue(1, "full suite", "test_sync failed")
    site.drop_from_queue(2)
    team.worker(merge=True).land()
    assert "test_sync failed" in team.prompt(failing) and site.queue == []
    assert "removed from the merge queue" in team.wait(removed)["message"]


@pytest.mark.slow_with("gitea")
@pytest.mark.timeout(900)
@pytest.mark.parametrize("count", [4, pytest.param(12, marks=pytest.mark.bench)])
def test_the_up_to_date_rule_runs_ci_again_once_for_each(team_at, site, count):
    site.protect(is_strict=True)
    team = team_at(site)
    tasks, tested = several(team, count), set()
    for _ in range(100 * count):
        if not (left := [task for task in tasks if team.person.stage(task) != "done"]):
            break
        heads = set(map(team.head, left)) - tested
        for state in ("pending", "success"):
            for head in heads:
                site.report(head, "test", state)
            # Each is a new process, which knows only the records.
            team.worker(merge=True).land()
        tested |= heads
    assert not left and len(tested) - count == count - 1


@pytest.mark.parametrize("ci", ["failure", "pending"])
def test_the_next_one_is_updated_if_the_first_fails_or_hangs(team, monkeypatch, ci):
    """chdsbd/kodiak 586 and 781."""
    site, tasks, worker = team.site, several(team, 2), team.worker(merge=True)
    site.rules.is_strict = True
    team.push("main", "touch other")
    for task in tasks:
        green(team, task)
    worker.land()
    (first,) = (task for task in tasks if team.record(task)["has_turn"])
    site.report(team.head(first), "test", ci)
    assert site.updates == 1
    if ci == "pending":
        monkeypatch.setattr(watcher, "TURN_S_MAX", 0)
    for _ in range(2):
        worker.land()
    assert site.updates == 2


@pytest.mark.parametrize("response", [None, Response(500), Response(403)])
def test_trouble_with_one_pull_request_stops_no_other(team, response):
    tasks, worker = sorted(several(team, 3)), team.worker(merge=True)
    numbers = [team.record(task)["number"] for task in tasks]
    team.site.front.fault = lambda request, handle: (
        handle(request) if request.method == "GET" else response
    )
    team.site.review("reviewer", numbers[1], "changes", "More.")
    team.site.review("reviewer", numbers[2], "changes", "More.")
    for _ in range(2):
        worker.land()
    assert list(map(team.person.stage, tasks)) == ["landing", "ready", "ready"]
    assert team.wait(tasks[0])["code"] == "forge_unavailable" or team.wait(tasks[0])["needs_person"]


def test_gitea_updates_a_branch_that_it_cannot_fast_forward(team_at, gitea):
    """renovatebot/renovate 46203: only fast-forwards are allowed."""
    others = ("merge_commits", "rebase", "rebase_explicit", "squash_merge")
    settings = {f"allow_{name}": False for name in others} | {"has_pull_requests": True}
    gitea.call("owner", "PATCH", "", settings | {"allow_fast_forward_only_merge": True})
    team = team_at(gitea)
    (task,) = several(team, 1)
    team.push("main", "touch other")
    reaches(team, team.worker(merge=True), task, "done")


def test_a_push_that_needs_another_scope_waits_for_a_person(team):
    hook = team.site.bare / "hooks" / "update"
    refusal = "refusing to allow an OAuth App to create or update workflow x without workflow scope"
    hook.write_text(f'#!/bin/sh\n! git cat-file -e "$3:ci" 2>&- || {{ echo {refusal}; exit 1; }}\n')
    hook.chmod(0o755)
    worker = team.worker()
    task, other = team.propose(worker, script="touch ci"), team.propose(worker)
    wait = team.wait(task)
    assert wait["needs_person"] and "workflows" in wait["hint"] and team.record(other)
    hook.unlink()
    team.worker().land()
    assert team.record(task)
