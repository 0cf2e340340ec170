"""An agent with its own node, as five processes that are given no address."""

import subprocess
import sys
from contextlib import ExitStack
from functools import partial

import pytest

from tests.acceptance.machine import REPOSITORY
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.netns, pytest.mark.timeout(400)]

#: The agent of 0.5.0's guide, which must keep working.
AGENT = """
import os
import sys

import mesh

name = sys.argv[1]
with mesh.join(os.environ.get("MESH_TICKET"), home=name, name=name) as m:
    for task in m.work(under="/Jobs", until_empty=True):
        with task:
            task.result = task.title.upper()
"""


def is_connected(host, count):
    found = host.path.joinpath("run/node.sock").exists() and host.status()["peers"]
    return sum(peer["state"] == "connected" for peer in found or ()) == count


def test_five_agents_find_each_other_by_mdns_and_share_a_backlog(network, tmp_path):
    hub, *hosts = network(["hub", "a", "b", "c", "d", "e"])
    hub.mesh("init", "--name", "swarm")
    hub.up()
    # The agents stay while this task is claimed, and the others wait for it.
    create = partial(hub.call, "create", under=hub.call("create", title="Jobs", kind="swarm")["id"])
    start = create(title="start")["id"]
    hub.call("claim", node=start, session="person")
    tasks = [create(title=f"job {n}", after=[start])["id"] for n in range(20)]
    unrelated = hub.call("create", title="Fix the footer")["id"]
    ticket = hub.mesh("invite", "--reusable", "--no-address")["ticket"]
    (tmp_path / "agent.py").write_text(AGENT)
    with ExitStack() as stack:
        agents = []
        for host in hosts:
            variables = (f"MESH_TICKET={ticket}", f"PYTHONPATH={REPOSITORY}")
            command = [*host.prefix, "env", *variables, sys.executable, "agent.py", host.name]
            agents.append(stack.enter_context(subprocess.Popen(command, cwd=tmp_path)))
            stack.callback(agents[-1].kill)
        wait_until(lambda: is_connected(hub, 5), "all have joined", within_s=120, pause_s=0.5)
        wait_until(lambda: all(is_connected(it, 5) for it in hosts), "all meet", within_s=120)
        hub.call("done", node=start, session="person")
        assert [agent.wait(120) for agent in agents] == [0] * 5
    results = [hub.call("show", node=task)["result"] for task in tasks]
    assert [result["text"] for result in results] == [f"JOB {n}" for n in range(20)]
    assert len({result["by"] for result in results}) > 1
    assert hub.call("show", node=unrelated)["stage"] == "ready"
    assert (tmp_path / hosts[0].name / ".gitignore").read_text() == "*\n"
