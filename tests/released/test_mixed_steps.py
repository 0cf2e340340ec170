"""Steps, confirmations, batches and schedules beside older nodes."""

import pytest

import mesh
from tests.bench.capacity.nodes import wait_until
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import ReleasedMachine

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]


def agent(calls):
    def handler(task):
        if task.input:
            return calls.append(task.input) or task.input * 10
        task.step("plan", calls.append, "plan")
        found = task.map("research", [1], under="/Calls")
        return [found, task.confirm("Refund it?"), task.map("check", [2], under="/Calls")]

    return handler


def test_an_older_keeper_prunes_nothing_that_an_open_agent_needs(tmp_path):
    old, new, calls = ReleasedMachine(tmp_path / "old", "0.6.0"), Machine(tmp_path / "new"), []
    try:
        old.ok("init", "--name", "acme", "--node-name", "old")
        old.ok("up", *LOOPBACK_ONLY)
        ticket = old.ok("invite", "--role", "coordinator")["tickets"][0]
        new.ok("join", ticket, "--name", "new", *LOOPBACK_ONLY)
        with mesh.connect(home=new.home) as m:
            m.create("Calls", kind="swarm")
            task, unneeded = m.create("Agent"), m.create("Unneeded", input=7)
            m.serve(agent(calls), until_empty=True)
        converge(new, old)
        assert old.ok("prune", "--older-than", "0s", "--yes")["done"]
        wait_until(lambda: new.run("show", unneeded.id).returncode, "the pruning")
        converge(new, old)

        for answer, stage in (("go ahead", "needs_answer"), ("yes", "done")):
            old.ok("answer", task.id, answer)
            converge(new, old)
            with mesh.connect(home=new.home) as m:
                m.serve(agent(calls), until_empty=True)
            converge(new, old)
            assert old.ok("show", task.id)["stage"] == stage
        with mesh.connect(home=old.home) as m:
            assert m.result(task) == [[10], True, [20]]
        assert sorted(map(str, calls)) == ["1", "2", "7", "plan"]

        assert old.ok("prune", "--older-than", "0s", "--yes")["done"]
        assert old.ok("list", "--kind", "task") == []
    finally:
        new.end()
        old.end()


def test_an_older_node_follows_a_cancelled_batch_and_prevents_a_scheduled_input(tmp_path):
    with mixed_mesh(tmp_path, "0.6.0") as (new, old), mesh.connect(home=new.home) as m:
        m.ask("create", title="One", batch="march", batch_size=2)
        assert new.ok("cancel", "--batch", "march")["batch"] == {"key": "march", "cancelled": 1}
        m.schedule("0 9 * * *", "Digest", key="digest")
        with pytest.raises(mesh.MeshError, match="which old lacks"):
            m.schedule("0 9 * * *", "Digest", key="digest", input=1)
        converge(new, old)
        assert (old.ok("ready"), len(old.ok("trigger", "list"))) == ([], 1)


def test_a_member_that_cannot_read_inputs_is_named(tmp_path):
    with mixed_mesh(tmp_path, "0.5.0") as (new, old):
        converge(new, old)
        assert "without its input" in new.run("create", "Refund", "--input", "17").stderr
        assert "without its input" not in new.run("create", "Plain").stderr
        checked = new.run("upgrade", "--check")
        assert (checked.returncode, "without its input" in checked.stdout) == (0, True)
