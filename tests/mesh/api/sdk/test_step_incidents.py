"""A flag on a task's steps is brought to a person, also if the task has nothing to land."""

import pytest

import mesh

pytestmark = pytest.mark.integration


def test_a_mixed_up_task_needs_a_person_until_one_comments(node_home):
    runs = []

    def handler(task):
        runs.append(task.id)
        task.step(f"pay in run {len(runs)}", str)
        if len(runs) == 1:
            raise mesh.Snooze(0)

    with mesh.connect(home=node_home, session="ana") as m:
        swarm = m.create("Refunds", kind="swarm")
        task = m.create("Order 17", under=swarm)
        m.serve(handler, under=swarm, replay=True, until_empty=True)

        def causes():
            return [it["code"] for it in m.ask("report", node=swarm["id"])["causes"]]

        assert causes() == ["steps_mixed"]
        m.ask("comment", node=task["id"], text="Checked: it was paid once")
        assert causes() == []
