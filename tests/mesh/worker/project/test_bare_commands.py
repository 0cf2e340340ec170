"""A bare `mesh work` and `mesh land`, as a user runs them in a clone that is set up."""

import pytest

from tests.mesh.worker.git.projects import clone, landed_titles, sh
from tests.mesh.worker.landing.observing import succeeds
from tests.mesh.worker.project.clones import FILE, set_up

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]


@pytest.mark.full
@pytest.mark.parametrize("via", ["origin", "mesh"])
def test_one_worker_implements_reviews_in_another_session_and_lands(running, origin, via):
    folder = set_up(origin, f'{FILE}via = "{via}"')
    running.ok("gate", "add", "read", "--review", "Is it fine?")
    first = running.ok("create", "first")["id"]
    running.ok("create", "second", "--after", first)
    assert succeeds(running, folder, "work", "--until-empty").endswith("2 landed, 2 reviewed\n")
    assert landed_titles(origin if via == "origin" else folder) == ["first", "second"]
    assert running.ok("show", first)["landing"]["status"] == "checked"
    runs = [line.split(" ", 1) for line in (origin.parent / "agent.log").read_text().splitlines()]
    sessions = {title: session for session, title in runs}
    assert sessions["first"] != sessions["Check: first"]


@pytest.mark.full
def test_it_plans_and_judges_a_goal(running, origin):
    folder = set_up(origin)
    goal = running.ok("create", "goal", "--breakdown", "--judge")["id"]
    succeeds(running, folder, "work", "--until-empty")
    running.ok("review", goal, "--approve")
    succeeds(running, folder, "work", "--until-empty")
    assert (landed_titles(origin), running.ok("show", goal)["stage"]) == (["part"], "done")


@pytest.mark.full
def test_only_a_bare_command_takes_the_target(running, origin):
    folder = set_up(origin)
    agent = ("--agent", "custom", "--", "sh", str(origin.parent / "agent"))
    for words in (("--", "true"), ("--worktree", *agent)):
        task = running.ok("create", "task")["id"]
        succeeds(running, folder, "work", "--until-empty", *words)
        assert (running.ok("show", task)["stage"], landed_titles(origin)) == ("done", [])
    running.ok("gate", "add", "read", "--human")
    task = running.ok("create", "held")["id"]
    succeeds(running, folder, "work", "--until-empty")
    running.ok("review", task, "--approve")
    assert running.ok("land", cwd=folder)["landed"] == 1


@pytest.mark.parametrize("command", ["work", "land"])
def test_a_file_that_nobody_has_accepted_is_not_used(founded, origin, command):
    folder = clone(origin, "shop")
    sh(folder, f"mkdir .mesh; echo '{FILE}' > .mesh/project.toml; git add .; git commit -qm file")
    run = founded.run(command, cwd=folder)
    assert (run.returncode, "mesh setup" in run.stderr) == (2, True)


def test_a_dry_run_shows_where_each_setting_comes_from(founded, origin):
    folder = set_up(origin, f'{FILE}protect = ["ci/**"]')
    sh(folder, "git config mesh.setup make; git config mesh.protect Makefile")
    shown = founded.ok("work", "--dry-run", "--squash", cwd=folder)["settings"]
    assert {name: shown[name]["source"] for name in ("squash", "setup", "check", "stack")} == {
        "squash": "option",
        "setup": "git config",
        "check": "project file",
        "stack": "default",
    }
    assert shown["protect"]["value"] == ["ci/**", "Makefile", ".mesh/project.toml"]
    named = founded.ok("work", "--dry-run", "--agent", "codex", cwd=folder)["settings"]
    assert (shown["target"]["value"], named["target"]["value"]) == ("main", None)
