"""A node of 0.3.0 works on the subtasks of a judged goal, and never completes the goal."""

import json

import pytest

from mesh.api.socket import client
from mesh.storage.home import Home
from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]
PLAN = json.dumps([{"title": "Part", "acceptance_criteria": "It works", "files": ["a"]}])
AGENT = ("work", "--until-empty", "--no-sandbox", "--agent", "custom", "--", "sh", "-c")


@pytest.mark.slow
def test_a_released_node_cannot_complete_a_judged_goal(tmp_path):
    with mixed_mesh(tmp_path, "0.3.0") as (new, old):
        judged = new.ok("create", "Judged", "--breakdown", "--judge")["id"]
        plain = new.ok("create", "Plain", "--breakdown")["id"]
        after = new.ok("create", "After", "--after", judged)["id"]
        for goal in (judged, plain):
            new.ok("claim", goal)
            new.ok("done", goal, "--subtasks", PLAN)
        new.ok("grant", "old", "--role", "executive")
        converge(new, old)
        new.ok("down")

        # Alone, the old node approves both breakdowns, does their subtasks, and ends one goal.
        for goal in (judged, plain):
            old.ok("review", goal, "--approve")
        old.run(*AGENT, "echo 'DONE: did it'", cwd=tmp_path)
        old.ok("wait", plain)
        assert [old.ok("show", task)["stage"] for task in (judged, after)] == ["waiting"] * 2

        new.ok("up", "--listen", "127.0.0.1:0", "--no-mdns")
        converge(new, old)
        assert new.ok("show", plain)["judgement"]["verdict"] == "not_judged"
        assert new.ok("show", judged)["wait"]["code"] == "judge"
        new.run(*AGENT, "echo 'MET: I ran it.'", cwd=tmp_path)
        assert new.ok("show", judged)["judgement"]["verdict"] == "met"
        converge(new, old)
        assert old.ok("show", judged)["stage"] == "done"
        assert old.ok("show", after)["stage"] != "waiting"


@pytest.mark.slow
def test_only_a_node_that_holds_the_budget_approves_an_unattended_plan(tmp_path):
    with mixed_mesh(tmp_path, "0.4.0") as (new, old):
        new.ok("budget", "set", "/", "--runs", "100", "--hard")
        client.call(Home(new.home).find_socket(), "project_mode", {"unattended": True}, warn=print)
        goal = new.ok("create", "Goal", "--breakdown")["id"]
        converge(new, old)
        assert old.ok("breakdown", "approval")["required"]
        old.ok("claim", goal)
        old.ok("done", goal, "--subtasks", PLAN)
        wait_until(lambda: old.ok("show", "/Goal/Part")["stage"] == "ready", within_s=120)
        converge(new, old)
