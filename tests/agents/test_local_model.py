"""The offline guide's recipe for a local model, with Claude Code. See `test_real_agents`."""

from __future__ import annotations

import json
import re
import subprocess

from tests.agents import programs
from tests.agents.billing import has_tools
from tests.agents.isolation import pytestmark, sandbox
from tests.agents.model import Model, Text, Tokens, serving
from tests.cli.machine import ROOT
from tests.mesh.worker.git.projects import sh
from tests.waiting import wait_until

__all__ = ["pytestmark", "sandbox"]


class Local(Model):
    """Approves each delivery. At any price, its first request would exhaust the budget."""

    def charge(self, _body, _path):
        return Tokens(20_000, 500)

    def next_step(self, body, path):
        if has_tools(body) and "You are reviewing" in json.dumps(json.loads(body)["messages"][0]):
            return Text("APPROVE: Fine.")
        return super().next_step(body, path)


def test_a_chain_is_done_offline_at_no_cost_and_lands_later(sandbox, tmp_path):
    machine, clone, origin = sandbox.machine, sandbox.repository, tmp_path / "origin"
    page = (ROOT / "docs/reference/agents/machines.md").read_text()
    recipe = re.search(r"(?s)```sh\n(git config --add mesh.freeModel.*?)```", page)[1]
    (clone / "Makefile").write_text("test:\n\t@! git grep -q 'BU[G]'\n")
    sh(clone, "git add . && git commit -qm check && git clone -q --bare . ../origin")
    sh(clone, "git remote add origin ../origin && git fetch -q")
    machine.ok("cancel", sandbox.task)
    environment = sandbox.environment("claude")
    setup = ("setup", "--yes", "--unattended", "--budget", "0.01", "--agent", "claude")
    assert (run := machine.run(*setup, cwd=clone, **environment)).returncode == 0, run
    first = machine.ok("create", "First", cwd=clone)["id"]
    second = machine.ok("create", "Second", "--after", first, cwd=clone)["id"]
    away = origin.rename(tmp_path / "away")
    with serving(Local()) as model:
        model.script = [
            *programs.delegate("claude", "one"),
            programs.shell("claude", "echo hello > first"),
            Text("Wrote it."),
            Text("DONE: Wrote it."),
            programs.shell("claude", "cp first second"),
            Text("DONE: Copied it."),
        ]
        script = recipe.replace("http://127.0.0.1:8080", model.url)
        script = script.replace("mesh work", "exec mesh work")
        bare = {name: environment[name] for name in ("PATH", "HOME", "MESH_HOME")}
        with subprocess.Popen(["sh", "-ec", script], cwd=clone, env=bare) as worker:

            def has_reached(stage):
                assert worker.poll() is None
                assert machine.ok("budget", "show")[0]["estimated_cost_usd"] == 0, model.models
                return machine.ok("show", second)["stage"] == stage

            try:
                wait_until(lambda: has_reached("landing"), within_s=150)
                away.rename(origin)
                wait_until(lambda: has_reached("done"), within_s=150)
            finally:
                worker.terminate()
    assert sh(origin, "git show main:second").strip() == "hello"
    assert set(model.models) == {"qwen3-coder"}
    assert machine.ok("budget", "show")[0]["used"]["tokens"] >= 6 * 20_500
