"""`--pull-request` together with `--trust` and `--sandbox`."""

from __future__ import annotations

import re

import pytest

from mesh.worker.forge import text
from mesh.worker.forge.discovery import TOKEN_VARIABLES
from mesh.worker.sandbox.policy import Policy
from tests.mesh.worker.sandbox.site import opened_site


def is_offered(client, task, *names):
    return task in [ready["id"] for ready in client.call("ready", {"trust": ["me", *names]})]


def why(client, task):
    return client.call("why", {"node": task, "trust": ["me"]})[0]["why"]


def vouch(client, task):
    digest = re.search("vouched=(.+)", why(client, task))[1]
    client.call("update", {"node": task, "add": [["vouched", digest]]})


@pytest.mark.full
@pytest.mark.integration
@pytest.mark.parametrize("length", [10, 2 * text.PART_CHARACTERS_MAX])
def test_a_review_needs_the_trust_of_its_author_and_of_the_writer(team, length):
    worker, anna, ben = team.worker(), team.person, team.nodes.client(node="ben")
    task = team.propose(worker)
    team.site.review("reviewer", 1, "changes", f"{'x' * length} Be warmer.")
    worker.land()
    team.nodes.agree()
    assert bool(anna.show(task)["fields"].get("comments")) == (length > text.PART_CHARACTERS_MAX)
    assert not is_offered(anna, task) and "author:reviewer wrote its review" in why(anna, task)
    assert is_offered(anna, task, "author:Reviewer")
    assert not is_offered(ben, task, "author:reviewer")
    assert is_offered(ben, task, "author:reviewer", "anna")

    vouch(anna, task)
    assert is_offered(anna, task), why(anna, task)
    worker.do(task, "echo b > a")
    worker.land()
    team.site.review("reviewer", 1, "changes", "Warmer still.")
    worker.land()
    assert anna.stage(task) == "ready" and not is_offered(anna, task)


@pytest.mark.full
@pytest.mark.integration
@pytest.mark.parametrize(("login", "name"), [("stranger", "stranger"), (None, "unknown")])
def test_an_issue_needs_the_trust_of_its_author(team, login, name):
    site, worker, anna = team.site, team.worker(label="mesh"), team.person
    site.label(number := site.open_issue("stranger", "Add a", "Now."))
    site.issues[number]["user"] = login and {"login": login}
    worker.land()
    task = team.issue_tasks()[number]
    assert not is_offered(anna, task) and f"author:{name} wrote" in why(anna, task)
    assert is_offered(anna, task, f"author:{name}")

    vouch(anna, task)
    worker.do(task, "echo a > a")
    worker.land()
    site.report(team.head(task), "test", "failure", "a is wrong")
    worker.land()
    assert is_offered(anna, task), why(anna, task)
    dependant = anna.new("Use a", after=[task])
    worker.do(task, "echo b > a")
    worker.land()
    site.merge(number + 1)
    worker.land()
    assert is_offered(anna, dependant), why(anna, dependant)


@pytest.mark.parametrize("name", TOKEN_VARIABLES)
def test_no_policy_passes_a_token_on(name, monkeypatch):
    policy = Policy(variables=(f"{name[0]}*",))
    assert policy.environment({name: "withheld by the worker"}, is_agent=True) == {}
    monkeypatch.setenv(name, "inherited")
    assert policy.environment({name: "inherited"}, is_agent=True) == {}


@pytest.fixture
def confined(tmp_path):
    (tmp_path / "confined").mkdir()
    with opened_site(tmp_path / "confined") as opened:
        yield opened


@pytest.mark.full
@pytest.mark.netns
@pytest.mark.timeout(300)
def test_a_confined_worker_proposes_an_issue_and_its_commands_see_no_token(confined, stand_in):
    """`confined` comes first, so that the stand-in listens in its network namespace."""
    confined.start_node()
    # The files of /proc are those of the sandbox's own processes.
    dump = "cat /proc/[0-9]*/environ | tr '\\0' '\\n'"
    clean = f"! {dump} | grep -q '=token-of[-]'"
    hook = confined.clone / ".git" / "hooks" / "pre-push"
    hook.write_text(f"#!/bin/sh\n{clean}\n")
    hook.chmod(0o755)
    confined.sh(f"git remote set-url origin {stand_in.git_url}; git fetch -qf")
    confined.sh("git config mesh.allowEnv 'GH_* GITHUB_* GITEA_* FORGEJO_*'")
    confined.sh("git config mesh.forgePoll 0.1")
    for author in ("owner", "stranger"):
        stand_in.label(stand_in.open_issue(author, f"For {author}"))
    run = confined.work(
        *("--land", "main", "--pull-request", "--forge-url", stand_in.url, "--issues", "mesh"),
        *("--sandbox", "--trust", "author:owner", "--setup", clean, "--check", clean),
        *("--", "sh", "-c", f"{dump} > seen"),
        **dict.fromkeys(TOKEN_VARIABLES, stand_in.token()),
        GH_OTHER="passed",
    )
    assert run.returncode == 0, run
    (pull,) = stand_in.pulls.values()
    seen = stand_in.git(f"git show {pull['head']['sha']}:seen")
    assert pull["title"] == "For owner" and "GH_OTHER=passed" in seen
    assert stand_in.token().startswith("token-of-") and stand_in.token() not in seen
