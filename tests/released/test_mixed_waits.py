"""Sleeps and messages beside a node of 0.8.0, which stores and ignores them."""

import pytest

import mesh
from tests.mesh.api.sdk.waiting_tasks import run_ready, why
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]


def handler(task):
    return task.sleep("3d") if task.input else task.receive()


def test_an_older_node_offers_no_waiting_task_and_refuses_the_calls(tmp_path):
    with mixed_mesh(tmp_path, "0.8.0") as (new, old), mesh.connect(home=new.home) as m:
        orders = m.create("Orders", kind="swarm")
        receiver = m.create("Payment", under=orders)
        sleeper = m.create("Reminder", under=orders, input=True)
        converge(new, old)
        with mesh.connect(home=old.home) as on_old:
            with pytest.raises(mesh.Precondition, match=r"m\.send needs a node of version 0\.9"):
                on_old.send(receiver, "paid")
            for task, call in ((receiver, "receive"), (sleeper, "sleep")):
                refusal = pytest.raises(mesh.Precondition, match=f"task.{call} needs a node")
                with refusal, on_old.claim(task) as claimed:
                    handler(claimed)
        converge(new, old)

        run_ready(m, handler, receiver)
        run_ready(m, handler, sleeper)
        converge(new, old)
        assert old.ok("ready") == []

        old.ok("defer", receiver.id, "--until", "in 3 days")
        m.send(receiver, "paid")
        converge(new, old)
        assert why(m, receiver).startswith("is deferred")
        old.ok("defer", receiver.id, "--until", "now")
        converge(new, old)
        run_ready(m, handler, receiver)
        converge(new, old)
        assert (old.ok("show", receiver.id)["stage"], m.result(receiver)) == ("done", "paid")
        assert (old.ok("ready"), why(m, sleeper)) == ([], "sleeps for 3 days")
