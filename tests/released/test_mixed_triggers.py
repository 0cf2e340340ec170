"""Triggers that a node of 0.10.0 has stored, beside a current node."""

import pytest

import mesh
from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.integration, pytest.mark.timeout(600)]
#: A schedule fires once a minute, and each node may wait for its turn.
FIRING_S = 150


def titles(machine):
    return [task["title"] for task in machine.ok("list", "--kind", "task")]


def test_a_current_node_goes_on_after_a_failure_and_reads_the_stage(tmp_path):
    with mixed_mesh(tmp_path, "0.10.0") as (new, old):
        with mesh.connect(home=old.home) as m:
            jobs = m.create("Jobs", kind="swarm")
            hook = {"type": "event", "when": "stage = failed and title = Digest", "create": "Hook"}
            m.ask("trigger_add", **hook)
            m.schedule("* * * * *", "Digest", under=jobs, key="digest", overlap=False)
            (first,) = wait_until(lambda: m.list(under=jobs, kind="task"), within_s=FIRING_S)
            converge(new, old)
            m.update(first, set={"status": "failed"})

        wait_until(lambda: titles(old).count("Digest") == 2, within_s=FIRING_S)
        wait_until(lambda: "Hook" in titles(old), within_s=FIRING_S)
        old.ok("redrive", first.id)
        converge(new, old)
        assert new.ok("show", first.id)["stage"] == "waiting"

        def is_held():
            return any(trigger["problem"] for trigger in new.ok("trigger", "list"))

        wait_until(is_held, within_s=FIRING_S)
        with mesh.connect(home=new.home) as m:
            m.schedule("@yearly", "Owed", under=jobs, key="digest", overlap=False)
            for task in m.list(under=jobs, kind="task"):
                m.cancel(task)
        wait_until(lambda: "Owed" in titles(old), within_s=FIRING_S)
        converge(new, old)
        assert sorted(titles(old)) == ["Digest", "Digest", "Hook", "Owed"]
