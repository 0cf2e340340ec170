"""
`--open-stacks`. Each task appends its name to one line of `shared`, so any wrong merge conflicts.

A test that tries a public bug report of another tool names it.
"""

from __future__ import annotations

import pytest

from mesh.core.errors import Precondition
from mesh.runs.outcomes import Outcome
from tests.mesh.worker.forge.front import Response
from tests.mesh.worker.forge.stacks import Stack
from tests.mesh.worker.git.projects import sh
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]


@pytest.fixture
def stack(team):
    return Stack(team).restart()


@pytest.fixture
def stack_on_each(team_at, site):
    sh(site_clone := team_at(site).clone("seed-shared"), "echo start > shared; git add shared")
    sh(site_clone, "git commit -qm shared --allow-empty; git push -q")
    return Stack(team_at(site)).restart()


@pytest.mark.slow_with("gitea")
@pytest.mark.parametrize("method", ["merge", "squash", "rebase"])
def test_each_shows_its_own_change_before_and_after_a_merge_below(stack_on_each, method):
    """git-town 3841 and 5252: conflicts and foreign commits after a squash."""
    stack, site = stack_on_each.chain("abc"), stack_on_each.team.site
    site.deletion, lowest = "kept", stack.branch("a")
    assert [stack.pull(it).base for it in "abc"] == ["main", lowest, stack.branch("b")]
    assert "number 3 of a stack: `main` ← #1 ← #2 ← this one" in stack.pull("c").body
    assert stack.record("c")["stacked_on"]["id"] == stack.tasks["b"]
    assert [stack.shows(it) for it in "abc"] == [[it, "shared"] for it in "abc"]
    for merged, rest in (("a", "bc"), ("b", "c")):
        site.merge(stack.number(merged), method)
        stack.until_at_bottom(rest[0])
        stack.until_deleted(merged)
        assert [stack.shows(it) for it in rest] == [[it, "shared"] for it in rest]
        subjects = site.git(f"git log --no-merges --format=%s main..{stack.branch(rest[0])}")
        assert subjects == rest[0]
    site.merge(3, method)
    stack.until_done("abc")
    assert site.git("git show main:shared") == "start a b c" and site.pull_numbers() == [1, 2, 3]
    assert stack.team.person.show(stack.tasks["c"])["landing"]["status"] == "checked"


def test_a_pull_request_is_moved_then_pushed_and_only_then_loses_its_base(stack):
    """ferx-core 1271: CI for `main` alone starts only with a push after the move."""
    site, order = stack.chain("ab").team.site, stack.team.site.bare / "order"
    hook = site.bare / "hooks" / "post-receive"
    hook.write_text("#!/bin/sh\ncut -d' ' -f3 | grep -o '[.].*' >> order\n")
    hook.chmod(0o755)

    def note(request, handle):
        if request.method == "PATCH":
            sh(site.bare, "echo moved >> order")
        return handle(request)

    site.deletion, site.front.fault = "kept", note
    site.merge(1, "squash")
    stack.until_deleted("a")
    assert order.read_text().split() == ["moved", ".stack", ".pr"]


def test_a_fix_travels_up_and_a_moving_target_does_not(stack):
    site = stack.chain("abcd").team.site
    site.review("reviewer", 1, "changes", "Fix it.")
    stack.worker.land()
    stack.do("a", "echo fixed > a")
    stack.worker.land()
    assert site.git(f"git show {stack.branch('d')}:a") == "fixed"
    assert [stack.shows(it) for it in "bcd"] == [[it, "shared"] for it in "bcd"]
    top = stack.pull("d").head
    stack.team.push("main", "touch other")
    site.merge(1, "squash")
    stack.until_at_bottom("b")
    stack.worker.land()
    assert stack.pull("d").head == top and stack.shows("c") == ["c", "shared"]


def test_a_conflict_with_a_fix_below_goes_to_the_agent_of_the_one_above(stack):
    stack.chain("abc").team.push(stack.branch("a"), "echo 'start A' > shared")
    stack.until(lambda: stack.stage("b") == "waiting")
    checkout = stack.begin("b")
    assert checkout.conflicts == ["shared"] and stack.stage("c") == "landing"
    sh(checkout.folder, "echo 'start A b' > shared")
    stack.worker.end(checkout)
    stack.until(lambda: stack.stage("c") == "waiting")
    assert stack.shows("b") == ["b", "shared"] and stack.team.site.pull_numbers() == [1, 2, 3]


@pytest.mark.parametrize("method", ["merge", "squash"])
def test_what_a_force_push_removes_below_reaches_neither_tree_nor_history(stack, method):
    """git-town 5140: a sync drops or restores what was changed below."""
    stack.add("a", script="echo a > a; echo key > secret")
    stack.add("b", "a")
    stack.add("c", "b")
    site, branch = stack.team.site, stack.branch("a")
    amend = f"git rm -q secret; git commit -q --amend -m a; git push -qf origin HEAD:{branch}"
    sh(stack.team.clone("person"), f"git checkout -q {branch}; {amend}")
    stack.until(lambda: "secret" not in stack.files(stack.branch("c")))
    for name in "abc":
        stack.until_at_bottom(name)
        site.merge(stack.number(name), method)
    assert site.git("git log --full-history --format=%s main -- secret") == ""


def test_feedback_high_in_a_stack_after_a_squash_meets_no_false_conflict(stack):
    site = stack.chain("abc").team.site
    stack.team.push(stack.branch("c"), "touch by-hand")
    site.review("reviewer", 3, "changes", "Fix it.")
    site.merge(1, "squash")
    stack.until(lambda: stack.stage("c") == "waiting")
    stack.do("c", "echo half > c", Outcome.TASK_FAILED)
    stack.team.push(stack.branch("c"), "git rm -q by-hand; touch later")
    stack.do("c", "test -e later; test ! -e by-hand; echo whole >> c")
    stack.team.push(stack.branch("c"), "touch last")
    stack.until(lambda: stack.wait("c")["code"] == "pull_request")
    assert stack.shows("c") == ["c", "last", "later", "shared"]
    stack.add("d", "c")
    assert stack.shows("d") == ["d", "shared"]
    stack.restart(merge=True)
    site.review("reviewer", 3, "approve")
    stack.until_done("bcd")
    assert site.git("git show main:c main:shared").split("\n") == ["half", "whole", "start a b c d"]


@pytest.mark.slow_with("gitea")
def test_an_approved_stack_merges_from_the_bottom_and_only_into_the_target(stack_on_each):
    stack, site = stack_on_each, stack_on_each.team.site
    site.protect(approvals=1, is_strict=True)
    stack.restart(merge=True).chain("abc").worker.land()
    assert all(stack.wait(it)["needs_person"] for it in "abc")
    for number in (3, 2):
        site.review("reviewer", number, "approve")
    stack.until(lambda: stack.wait("c")["message"].endswith("waits for #1 to reach main"))
    assert not stack.wait("c")["needs_person"] and stack.pull("c").state == "open"
    site.review("reviewer", 1, "approve")
    stack.until_done("abc")
    assert {stack.pull(it).base for it in "abc"} == {"main"}
    assert site.git("git show main:shared") == "start a b c"
    stack.until(lambda: not stack.branches())


@pytest.mark.parametrize("site", ["gitea"], indirect=True)
def test_an_approval_given_in_the_stack_counts_only_under_the_targets_rules(stack_on_each):
    """go-gitea/gitea 38319."""
    stack, site = stack_on_each, stack_on_each.team.site
    rule = {"enable_approvals_whitelist": True, "approvals_whitelist_username": ["reviewer"]}
    site.protect(approvals=1)
    site.call("owner", "PATCH", "/branch_protections/main", rule)
    stack.restart(merge=True, user="owner").chain("ab")
    site.review("bot", 2, "approve")
    site.review("reviewer", 1, "approve")
    stack.until(lambda: "main requires 1 approval" in stack.wait("b")["message"])
    site.review("reviewer", 2, "approve")
    stack.until_done("ab")


def test_an_approval_that_the_move_dismisses_is_asked_for_again(stack):
    """spacedentist/spr 183 and ejoffe/spr 176."""
    site = stack.team.site
    site.protect(approvals=1)
    site.rules.dismisses_stale = site.rules.is_ruleset = True
    stack.restart(merge=True).chain("ab")
    for number in (1, 2):
        site.review("reviewer", number, "approve")
    stack.until(lambda: "main requires 1 approval" in stack.wait("b")["message"])
    assert stack.stage("a") == "done" and stack.wait("b")["needs_person"]


@pytest.mark.slow_with("gitea")
@pytest.mark.parametrize("method", ["merge", "squash"])
def test_merged_into_the_one_below_it_is_done_when_that_lands(stack_on_each, method):
    """go-gitea/gitea 35138: the next one is moved to the default branch."""
    stack, site = stack_on_each.chain("abc"), stack_on_each.team.site
    site.protect(approvals=1)
    site.review("reviewer", 3, "approve")
    site.merge(2, method)
    stack.restart(merge=True).until(lambda: stack.record("c")["base"] == stack.branch("a"))
    assert stack.stage("b") == "landing" and "merged into #1" in stack.wait("b")["message"]
    assert stack.shows("c") == ["c", "shared"] and "c" not in stack.files()
    site.review("reviewer", 1, "approve")
    stack.until_done("abc")
    assert site.git("git show main:shared") == "start a b c" and site.pull_numbers() == [1, 2, 3]
    assert stack.team.person.show(stack.tasks["b"])["landing"]["branch"] == "main"
    with pytest.raises(Precondition, match=stack.tasks["a"][:8]):
        stack.team.person.call("reopen", {"node": stack.tasks["b"], "revert": True})


def test_merged_into_a_branch_that_has_landed_it_gets_a_new_pull_request(stack):
    """mcdonc/klangk 3105: such commits never reach the target."""
    site = stack.chain("ab").team.site
    site.deletion = "kept"
    site.merge(1, "squash")
    site.merge(2, "squash")
    stack.until(lambda: stack.number("b") == 3)
    assert stack.stage("b") == "landing" and stack.shows("b") == ["b", "shared"]
    site.merge(3)
    stack.until_done("b")
    assert site.git("git show main:shared") == "start a b"


@pytest.mark.slow_with("gitea")
def test_one_that_is_closed_with_its_base_is_opened_again(stack_on_each):
    """cli/cli 14223 and go-gitea/gitea 19190."""
    stack, site = stack_on_each.chain("ab"), stack_on_each.team.site
    site.deletion = "kept"
    site.merge(1, "squash")
    sh(stack.team.clone("person"), f"git push -q origin :{stack.branch('a')}")
    wait_until(
        lambda: stack.pull("b").state == "closed" or stack.pull("b").base == "main", within_s=90
    )
    stack.until_at_bottom("b")
    assert stack.pull("b").state == "open" and site.pull_numbers() == [1, 2]
    assert stack.shows("b") == ["b", "shared"]
    stack.until_deleted("a")


def test_one_that_is_moved_and_then_closed_with_its_new_base_is_opened_again(stack):
    site = stack.chain("abc").team.site
    site.merge(2)
    site.deletion = "kept"
    site.merge(1, "squash")
    sh(stack.team.clone("person"), f"git push -q origin :{stack.branch('a')}")
    assert (stack.pull("c").state, stack.record("c")["base"]) == ("closed", stack.branch("b"))
    stack.until_at_bottom("c")
    assert stack.pull("c").state == "open" and site.pull_numbers() == [1, 2, 3]
    assert stack.shows("c") == ["c", "shared"]


def test_two_that_are_closed_with_one_base_are_both_opened_again(stack):
    site = stack.chain("ab").team.site
    stack.add("c", "a", script="echo c > c")
    site.deletion = "git"
    site.merge(1, "squash")
    assert [stack.pull(it).state for it in "bc"] == ["closed", "closed"]
    for name in "bc":
        stack.until_at_bottom(name)
    assert [stack.pull(it).state for it in "bc"] == ["open", "open"]
    assert site.pull_numbers() == [1, 2, 3]


def test_one_that_a_person_has_closed_stays_closed(stack):
    site = stack.chain("ab").team.site
    site.edit_issue("reviewer", 2, state="closed")
    site.pulls[2]["closed_at"] = "2020-01-01T00:00:00Z"
    site.merge(1)
    stack.until(lambda: stack.stage("b") == "needs_answer")
    assert stack.pull("b").state == "closed"


def test_several_prerequisites_must_form_one_line(stack):
    stack.chain("ab").add("x", script="touch x")
    stack.add("c", "a", "b")
    assert stack.pull("c").base == stack.branch("b")
    stack.add("d", "c", "x", script="echo d >> x")
    assert stack.record("d") is None and stack.wait("d")["code"] == "queued"
    stack.team.site.merge(stack.number("x"), "squash")
    stack.until(lambda: stack.record("d"))
    # The stack has taken in the target, without which the change would not apply.
    assert stack.pull("d").base == stack.branch("c") and stack.shows("d") == ["x"]
    assert [stack.shows(it) for it in "abc"] == [[it, "shared"] for it in "abc"]


def test_a_task_without_a_change_does_not_end_its_stack(stack):
    stack.add("a")
    stack.add("b", "a", script="true")
    stack.add("c", "b")
    assert stack.record("b") is None and stack.stage("b") == "landing"
    assert stack.pull("c").base == stack.branch("a")
    stack.restart(merge=True).until_done("abc")


def test_a_failure_below_is_not_blamed_on_the_one_above(stack):
    site = stack.chain("ab").team.site
    for name in "ab":
        site.report(stack.pull(name).head, "test", "failure")
    stack.worker.land()
    assert (stack.stage("a"), stack.stage("b")) == ("ready", "landing")
    stack.do("a", "echo fixed > a")
    stack.worker.land()
    stack.team.push(stack.branch("a"), "touch bad")
    stack.until(lambda: stack.wait("b")["code"] == "prerequisite")
    assert not stack.team.person.call("list", {"stage": ["ready"]})
    stack.team.push(stack.branch("a"), "git rm -q bad")
    stack.until(lambda: stack.wait("b")["code"] == "pull_request")


def test_above_a_cancelled_task_it_goes_on_without_that_change(stack):
    stack.add("a", script="touch a")
    stack.add("b", "a", script="touch b")
    stack.team.person.call("cancel", {"node": stack.tasks["a"]})
    stack.until(lambda: stack.stage("b") != "landing")
    stack.team.person.call("dep_remove", {"node": stack.tasks["b"], "on": stack.tasks["a"]})
    stack.do("b", "test ! -e a")
    stack.restart(merge=True).until_done("b")
    assert stack.team.site.git("git log --full-history --format=%s main -- a") == ""
    assert "b" in stack.files() and stack.team.site.pull_numbers() == [1, 2]


def test_a_lost_answer_duplicates_nothing_and_any_writer_follows_the_stack(stack):
    site = stack.chain("a").team.site

    def lose(request, handle):
        response = handle(request)
        return Response.of(502, {}) if request.method == "POST" else response

    site.front.fault = lose
    stack.tasks["b"] = stack.team.person.new("b", after=[stack.tasks["a"]])
    stack.do("b", "sed -i '1s/$/ b/' shared")
    stack.worker.land()
    site.front.fault = None
    site.merge(1, "squash")
    stack.restart(open_stacks=False, merge=True).until_done("ab")
    assert site.pull_numbers() == [1, 2] and site.git("git show main:shared") == "start a b"


def test_without_the_option_a_dependant_waits(stack):
    stack.restart(open_stacks=False).chain("ab")
    assert stack.team.site.pull_numbers() == [1] and stack.wait("b")["code"] == "queued"


@pytest.mark.slow_with("gitea")
def test_a_stack_whose_top_a_person_has_merged_with_git_is_done(stack_on_each):
    stack = stack_on_each.chain("abc")
    top = f"origin/{stack.branch('c')}"
    sh(stack.team.clone("person"), f"git pull -q; git merge -q --no-ff -m all {top}; git push -q")
    # Unlike GitHub, the stand-in does not notice the push. Any other task would fetch it.
    stack.worker.lander.remote.fetch(stack.worker.client)
    stack.until_done("abc")
    assert not stack.team.forge.open_pulls()
