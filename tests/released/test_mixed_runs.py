"""Older nodes beside a cancelled swarm, and under a current Python program."""

import pytest

import mesh
from tests.released.mixed import converge, mixed_mesh, wait_for_silence

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]


def test_an_older_node_offers_nothing_below_a_cancelled_swarm(tmp_path):
    with mixed_mesh(tmp_path, "0.6.0") as (new, old):
        new.ok("create", "Reviews", "--kind", "swarm", "--set", "capacity=5")
        new.ok("create", "One", "--under", "/Reviews")
        assert new.ok("cancel", "/Reviews")["status"] == "closed"
        wait_for_silence(new, old, ["/Reviews/One"])
        assert old.ok("ready") == []
        new.ok("reopen", "/Reviews")
        converge(new, old)
        assert [task["title"] for task in old.ok("ready")] == ["One"]
        assert old.ok("show", "/Reviews")["fields"]["capacity"] == 5


def test_a_current_program_works_on_an_older_node_without_pausing(tmp_path):
    def handler(task):
        task.log("dividing")
        return 1 / task.input

    with mixed_mesh(tmp_path, "0.6.0") as (_, old), mesh.connect(home=old.home) as m:
        tasks = [m.create("x", input=n, set={"max_retries": 0}) for n in [0] * 25 + [4]]
        m.serve(handler, until_empty=True)
        assert m.result(tasks[-1]) == 0.25
        with pytest.raises(mesh.TaskFailed) as caught:
            m.result(tasks[0])
        assert "in handler" in caught.value.traceback


def test_a_node_of_0_7_gets_a_responses_tokens_without_its_searches(tmp_path, caplog):
    usage = {
        "input_tokens": 600,
        "output_tokens": 50,
        "server_tool_use": {"web_search_requests": 5},
    }
    with mixed_mesh(tmp_path, "0.7.0") as (_, old), mesh.connect(home=old.home) as m:
        task = m.create("Search", retries=0)
        response = {"model": "claude-haiku-4-5", "usage": usage}
        m.serve(lambda task: task.spend(response), until_empty=True)
        assert (m.show(task).stage, m.show(task)["usage"]["tokens"]) == ("done", 650)
    assert "counts only tokens" in caplog.text
