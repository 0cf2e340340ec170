"""A task that restarts beside a node, and a program, of 0.9.0. Neither may run it afresh."""

import json
import time

import pytest

import mesh
from tests.cli.machine import RUN_S_MAX
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import release_python

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]

OLD_WORKER = """
import json, sys, mesh
ran = []
def handler(task):
    ran.append(task.title)
    task.receive()
    task.receive()
with mesh.connect(home=sys.argv[1]) as m:
    m.serve(handler, under="/Chats", replay=True, until_empty=True)
print(json.dumps(ran))
"""


def chat(task):
    got = [*task.input, task.receive(), task.receive()]
    return got if got[-1] == "bye" else task.restart(got)


def old_runs(machine):
    """Return the titles of the tasks that a program of 0.9.0 runs through a machine's node."""
    return json.loads(release_python("-c", OLD_WORKER, machine.home, release="0.9.0"))


def test_no_older_worker_runs_a_part_or_an_address_and_older_messages_arrive(tmp_path):
    with (
        mixed_mesh(tmp_path, "0.9.0") as (new, old),
        mesh.connect(home=new.home) as m,
        mesh.connect(home=old.home) as on_old,
    ):

        def serve(session=m):
            session.serve(chat, under="/Chats", replay=True, until_empty=True)
            converge(new, old)

        task = m.create("Ana", under=m.create("Chats", kind="swarm"), input=[])
        m.send(task, 1)
        converge(new, old)
        assert old_runs(old) == ["Ana"]
        on_old.send(task, 2)
        converge(new, old)
        serve()

        # A message on the address must wake the part. Then only a current worker may take it.
        on_old.send(task, 3)
        converge(new, old)
        part = m.show(task)["part"]["id"]
        assert m.ask("wait", node=part, seconds=20, **{"for": "ready"})["reached"]
        converge(new, old)
        assert (old_runs(old), old_runs(new), old.ok("ready")) == ([], [], [])
        serve(on_old)
        assert m.show(task).stage == "ready"
        for item in (task.id, part):
            old.fails(5, "claim", item)

        m.send(task, "bye")
        serve()
        assert on_old.result(task) == m.result(task) == [1, 2, 3, "bye"]
        assert m.show(task)["flags"] == []


def test_an_older_node_does_not_take_a_part_over_and_refuses_a_restart(tmp_path):
    with mixed_mesh(tmp_path, "0.9.0") as (new, old):
        with mesh.connect(home=new.home) as m:
            task = m.create("Ana", under=m.create("Chats", kind="swarm"), input=[])
            converge(new, old)
            refusal = pytest.raises(mesh.Precondition, match=r"task\.restart needs a node")
            with mesh.connect(home=old.home) as on_old, refusal:
                on_old.serve(lambda task: task.restart(), under="/Chats", until_empty=True)
            converge(new, old)
            with m.claim(task) as claimed:
                claimed.restart([])
            part = m.show(task)["part"]["id"]
        new.ok("claim", part, "--offline", "1s", "--session", "holder")
        converge(new, old)
        new.ok("down")

        deadline_s = time.monotonic() + RUN_S_MAX
        while old.ok("show", part)["claim"]["lease"] != "silent":
            assert time.monotonic() < deadline_s
            time.sleep(1)

        assert old.ok("ready", "--claim") is None
