"""Work after a pruning, with real commands and processes."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest

from mesh import Pruned, connect
from mesh.worker.git.clones.repository import Repository
from tests.cli.coding_agents.mcp_requests import lines
from tests.cli.commands.clones import PUSH, _isolated, set_up, shop, work
from tests.cli.commands.web_ui import call
from tests.cli.machine import LOOPBACK_ONLY, ROOT
from tests.mesh.worker.git.projects import sh
from tests.released.mixed import converge

__all__ = ["_isolated", "shop"]
pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(600)]
PRUNE = ("prune", "--older-than", "0s", "--yes")


@pytest.fixture
def start_worker(tmp_path):
    with ExitStack() as stack:

        def start(machine, script):
            command = (sys.executable, "-m", "cli", "--home", machine.home, "work", "--")
            variables = {**os.environ, "PYTHONPATH": str(ROOT)}
            process = subprocess.Popen([*command, "sh", "-c", script], cwd=tmp_path, env=variables)
            stack.enter_context(process)
            stack.callback(process.terminate)

        yield start


def test_a_machine_returns_from_three_prunings_with_offline_work(
    running, machine, start_worker, tmp_path
):
    keeper, laptop, ran = running, machine("laptop"), tmp_path / "ran"
    old = keeper.ok("create", "old", "--description", "The old text")["id"]
    keeper.ok("done", old)
    queue = keeper.ok("create", "queue", "--kind", "project")["id"]
    keeper.ok("pause", queue)
    twice, *stale = (keeper.ok("create", title, "--under", queue)["id"] for title in "abcd")
    for member in (laptop, machine("witness")):
        member.ok("join", keeper.ok("invite")["ticket"], *LOOPBACK_ONLY)
    start_worker(laptop, f"echo $MESH_TASK_TITLE >> {ran}")
    keeper.ok("wait", keeper.ok("create", "first")["id"])
    converge(keeper, laptop)
    laptop.ok("down")

    # From here on, the laptop believes that the stale tasks are ready.
    laptop.ok("resume", queue)
    laptop.ok("reopen", old, "--reason", "It is back")
    laptop.ok("done", twice, "--result", "The offline result")
    part = laptop.ok("create", "part", "--under", twice)["id"]
    new = laptop.ok("create", "new")["id"]
    keyed = laptop.ok("create", "keyed", "--key", "once")["id"]
    keeper.ok("create", "keyed", "--key", "once")
    for task in (twice, keyed):
        keeper.ok("done", task)
    for generation, task in enumerate(stale, 1):
        keeper.ok("done", task)
        assert keeper.ok(*PRUNE)["generation"] == generation
    assert keeper.fails(3, "show", keyed)["code"] == "pruned"

    laptop.ok("up", *LOOPBACK_ONLY)
    for task in (part, new):
        laptop.ok("wait", task)
    converge(keeper, laptop)
    assert sorted(ran.read_text().split()) == ["first", "new", "part"]
    for member in (keeper, laptop):
        shown = member.run("show", old, twice).stdout
        assert all(it in shown for it in ("The old text", "It is back", "The offline result"))
        assert {"pruned_reopened", "pruned_written"} <= {
            cause["code"] for cause in member.ok("report")["causes"]
        }
        assert "pruning" in member.fails(3, "wait", stale[0])["message"]


def test_a_clone_that_is_set_up_lands_work_after_a_pruning(machine, shop):
    keeper = machine("keeper")
    assert set_up(keeper, shop)[0] == 0
    sh(shop, PUSH)
    first = keeper.ok("create", "first", cwd=shop)["id"]
    work(keeper, shop)
    # The last landing of each branch stays.
    keeper.ok("create", "second", cwd=shop)
    work(keeper, shop)
    keeper.ok(*PRUNE)
    assert "pruning" in keeper.fails(3, "cancel", first, "--revert")["message"]
    leftover = Repository.open(shop).tasks_folder / first[:8]
    leftover.mkdir(parents=True)
    third = keeper.ok("create", "third", cwd=shop)["id"]
    work(keeper, shop)
    landed = sh(shop, "git fetch -q; git ls-tree --name-only origin/main").split()
    assert {"first", "second", "third"} <= set(landed)
    assert keeper.ok("why", third)[0]["stage"] == "done"
    assert keeper.ok("report", cwd=shop)["causes"] == []
    assert leftover.exists()


def test_imports_repeat_nothing_and_each_interface_names_the_pruning(running, tmp_path):
    database, plan = tmp_path / "tasks.db", tmp_path / "plan.md"
    with connect(f"sqlite:{database}") as solo:
        solo.done(solo.create("old"), result="two\nlines")
    plan.write_text("# Steps\n- [ ] one\n- [ ] two\n")
    imports = ("migrate", str(database)), ("import", "list", str(plan), "--in-order")
    for command in imports:
        running.ok(*command)
    while ready := running.ok("ready"):
        running.ok("done", task := ready[0]["id"])
    running.ok(*PRUNE)
    assert [running.ok(*command)["created"] for command in imports] == [0, 0]
    plan.write_text(plan.read_text() + "- [ ] three\n")
    running.ok(*imports[1])
    assert [it["title"] for it in running.ok("ready")] == ["three"]

    with connect(home=running.home) as blocking, pytest.raises(Pruned):
        blocking.result(task)
    show = {"name": "show", "arguments": {"id": task}}
    answer = running.run("mcp", stdin=lines({"id": 1, "method": "tools/call", "params": show}))
    assert "pruning" in answer.stdout and json.loads(answer.stdout)["result"]["isError"]
    token = running.ok("token", "create", "--name", "reader")["token"]
    with closing(HTTPConnection(urlsplit(call(running, "ui")["url"]).netloc)) as http:
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        http.request("POST", "/v1/op/show", json.dumps({"node": task}), headers)
        response = http.getresponse()
        assert (response.status, json.load(response)["error"]["code"]) == (404, "pruned")
