"""The trial run of `mesh setup` with real agents. See `test_real_agents` for how to run these."""

from __future__ import annotations

import json

import pytest

from mesh.worker.agents.driver import PROFILES
from tests.agents import programs
from tests.agents.isolation import pytestmark, sandbox
from tests.agents.model import Text
from tests.mesh.worker.git.projects import sh

__all__ = ["pytestmark", "sandbox"]


@pytest.mark.parametrize("agent", PROFILES)
def test_it_tells_a_working_login_from_a_refused_one(sandbox, agent):
    def finding(*arguments):
        variables = sandbox.environment(agent)
        run = sandbox.machine.run("--json", *arguments, cwd=sandbox.repository, **variables)
        data = json.loads(run.stdout)["data"]
        return (data if isinstance(data, list) else data["trial"])[-1]

    host = sandbox.model.url.removeprefix("http://")
    sh(sandbox.repository, f"git config mesh.allowHost {host}; git config mesh.allowEnv 'npm_*'")
    sandbox.model.script = [Text("DONE: ready")]
    working = finding("setup", "--yes", "--agent", agent)
    assert (working["check"], working["ok"]) == ("agent", True), working
    sandbox.model.script = [programs.bad_key(agent)]
    refused = finding("doctor")
    assert (refused["ok"], refused["remedy"][:6]) == (False, "log in"), refused
