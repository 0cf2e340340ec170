"""The adapter against the rules of GitHub that Gitea does not share."""

from __future__ import annotations

import pytest
from attrs import evolve

from mesh.worker.forge.discovery import Location, connect, printed_token
from mesh.worker.forge.protocol import ForgeRefused, Result, Rules, State, TokenRefused
from mesh.worker.shell import mask
from tests.mesh.worker.forge.github_rules import Rulebook
from tests.mesh.worker.forge.proposals import adapter, propose, push

pytestmark = pytest.mark.full
COMMIT = "c" * 40


def results(site):
    return sorted((job.name, job.result) for job in adapter(site).jobs(COMMIT))


@pytest.mark.parametrize("lacks", [set(), {"checks"}])
def test_the_newest_run_of_each_workflow_counts(stand_in, lacks):
    """chdsbd/kodiak 640: a failure that a later run had made good still stopped the merge."""
    site, actions, stand_in.lacks = stand_in, stand_in.actions, lacks
    site.report(COMMIT, "build", "failure")
    site.report(COMMIT, "build", "success", workflow="docs")
    assert results(site) == [("build", Result.FAILED), ("build", Result.PASSED)]
    actions.report(actions.start(COMMIT), "build", "skipped")
    assert ("build", Result.FAILED) in results(site)
    again = actions.start(COMMIT)
    assert results(site) == [("build", Result.PASSED), ("ci", Result.PENDING)]
    actions.report(again, "build", "success")
    actions.report(actions.start(COMMIT, event="schedule"), "build", "failure")
    assert results(site) == [("build", Result.PASSED)] * 2


def test_a_run_is_more_than_the_jobs_that_it_has(stand_in):
    """chdsbd/kodiak 719: the last job of a workflow did not exist yet."""
    actions, run = stand_in.actions, stand_in.actions.start(COMMIT)
    for state, result in (("failure", Result.FAILED), ("action_required", Result.STOPPED)):
        actions.conclude(run, state)
        assert results(stand_in) == [("ci", result)]
    actions.report(run, "lint", "success")
    actions.conclude(run, "pending")
    assert results(stand_in) == [("ci", Result.PENDING), ("lint", Result.PASSED)]
    actions.report(run, "lint", "failure")
    actions.conclude(run, "success")
    assert results(stand_in) == [("lint", Result.PASSED)]


def test_a_time_out_is_a_failure_and_a_cancellation_is_not(stand_in):
    stand_in.report(COMMIT, "hangs", "timeout")
    stand_in.report(COMMIT, "stopped", "cancelled")
    assert results(stand_in) == [("hangs", Result.FAILED), ("stopped", Result.STOPPED)]


@pytest.mark.parametrize(
    ("reason", "lacks", "stage"),
    [
        (
            "The job was not started because your account is locked due to a billing issue.",
            (),
            "landing",
        ),
        ("The token cannot read this.", ("checks",), "landing"),
        ("Error when evaluating 'runs-on' for job 'test'.", (), "ready"),
    ],
)
def test_a_job_that_billing_has_barred_waits_for_a_person(team, reason, lacks, stage):
    site, team.site.lacks = team.site, set(lacks)
    task = team.propose(worker := team.worker())
    site.actions.refuse(site.actions.start(adapter(site).pull(1).head), "test", reason)
    worker.land()
    shown = team.person.show(task)
    assert shown["stage"] == stage
    if stage == "landing":
        assert shown["wait"]["needs_person"] and "bill" in shown["wait"]["message"]


def test_the_checks_of_apps_are_read_if_the_token_may(stand_in):
    for state in ("failure", "success"):
        stand_in.actions.report_as_app(COMMIT, "preview", state)
    assert results(stand_in) == [("preview", Result.PASSED)]
    stand_in.lacks, forge = {"checks"}, adapter(stand_in)
    assert forge.jobs(COMMIT) == forge.jobs(COMMIT) == [] and forge.rules("main").hides_checks
    assert [status for _, status in stand_in.front.served].count(403) == 1


@pytest.mark.parametrize(("is_ruleset", "user"), [(True, "bot"), (False, "owner"), (False, "bot")])
def test_rules_are_read_as_far_as_the_token_may(stand_in, is_ruleset, user):
    stand_in.rules = Rulebook(
        is_ruleset=is_ruleset,
        approvals=2,
        checks=("test",),
        is_linear=True,
        needs_resolution=True,
        methods=("merge", "rebase"),
    )
    expected = Rules(
        approvals=2, checks=("test",), others=("resolved conversations",), methods=("rebase",)
    )
    if (is_ruleset, user) == (False, "bot"):
        expected = Rules(checks=("test",), methods=("merge", "rebase"), hides_approvals=True)
    assert adapter(stand_in, user).rules("main") == evolve(expected, is_protected=True)


def test_an_administrator_passes_over_no_rule(stand_in, tmp_path):
    """chdsbd/kodiak 756: merged against the branch's protection."""
    stand_in.has_async_merge, stand_in.rules.approvals = False, 1
    forge = adapter(stand_in, "owner")
    push(stand_in, tmp_path)
    pull = propose(forge)
    reasons = [forge.merge(pull, ["merge"]).reason for _ in range(2)]
    assert [reason.split()[-1] for reason in reasons] == ["unknown", "blocked"]
    assert not any(write.endswith("/merge") for write in stand_in.front.writes())


def test_another_method_is_tried_only_if_the_method_was_refused(stand_in, tmp_path):
    """renovatebot/renovate 17782 and 12290."""
    stand_in.rules, forge = Rulebook(is_linear=True, approvals=1), adapter(stand_in)
    push(stand_in, tmp_path)
    pull = propose(forge)
    assert "review" in forge.merge(pull, ["merge", "squash"]).reason
    assert len(stand_in.front.writes()) == 2
    stand_in.review("reviewer", 1, "approve")
    assert forge.merge(pull, ["merge", "squash"]) is None and forge.pull(1).state is State.MERGED


def test_the_start_finds_a_missing_permission_and_a_fork(stand_in):
    assert adapter(stand_in).verify() == []
    stand_in.is_fork = True
    assert "is a fork" in adapter(stand_in).verify()[0]
    stand_in.lacks = {"actions"}
    with pytest.raises(TokenRefused):
        adapter(stand_in).verify()
    with pytest.raises(ForgeRefused) as raised:
        adapter(stand_in).jobs(COMMIT)
    assert raised.value.hint == "give the token actions"


def test_an_expired_token_is_renewed_by_its_command(stand_in):
    stand_in.expired, new = {"token-of-bot~1"}, "token-of-bot~2345678"
    location, tokens = Location.parse(stand_in.url), {"GH_TOKEN": "token-of-bot~1"}
    assert (
        connect(location, tokens, renew=lambda: printed_token(f"echo '{new}'")).open_pulls() == []
    )
    assert new not in mask(new)
    for command in ("echo two words", "echo token; false", "true"):
        with pytest.raises(TokenRefused):
            printed_token(command)
