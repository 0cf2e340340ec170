"""The logins of real coding agents in the sandbox. See `test_real_agents` for how to run these."""

from __future__ import annotations

import json
from functools import partial

import pytest

from tests.agents import programs
from tests.agents.isolation import confine, pytestmark, sandbox
from tests.agents.model import Text, serving
from tests.agents.provider import Provider
from tests.mesh.worker.git.projects import sh

__all__ = ["pytestmark", "sandbox"]


@pytest.fixture
def provider(tmp_path):
    with serving(Provider(tmp_path)) as server:
        yield server


def work(sandbox, provider, agent, *options, **variables):
    own = {name: sandbox.environment("claude")[name] for name in ("PATH", "HOME")}
    (sandbox.home / ".codex").mkdir(exist_ok=True)
    (sandbox.home / ".codex/config.toml").write_text(
        "[analytics]\nenabled = false\n[features]\nplugins = false\n"
        "enable_request_compression = false\n"
    )
    words = ("work", "--agent", agent, "--sandbox", "--worktree", "--until-empty", *options)
    environment = {**own, **provider.environment(), **variables}
    return sandbox.machine.run(*words, cwd=sandbox.repository, **environment)


@pytest.mark.parametrize(("agent", "jobs"), [("claude", 8), ("codex", 3)])
def test_many_jobs_renew_an_expired_token_once(sandbox, provider, agent, jobs):
    store = provider.log_in(agent, sandbox.home)
    more = [
        sandbox.machine.ok("create", f"Task {number}", "--set", "max_retries=0")["id"]
        for number in range(1, jobs)
    ]
    provider.script = [Text("DONE: Nothing to do.")] * jobs
    run = work(sandbox, provider, agent, "--jobs", str(jobs))
    stages = {sandbox.machine.ok("show", task)["stage"] for task in (sandbox.task, *more)}
    assert (run.returncode, stages) == (0, {"done"}), run
    assert provider.renewals == [True]
    assert provider.refresh in store.read_text()


@pytest.mark.parametrize("agent", ["claude", "codex"])
def test_an_attempt_outlasts_a_renewal_by_the_users_own_session(sandbox, provider, agent):
    provider.issue()
    provider.log_in(agent, sandbox.home)
    take_step = provider.next_step

    def next_step(body, path):
        step = take_step(body, path)
        if not isinstance(step, Text):
            provider.issue()
            provider.log_in(agent, sandbox.home)
        return step

    provider.next_step = next_step
    look = programs.shell(agent, "cat ~/.claude/.credentials.json ~/.codex/auth.json; sleep 1")
    provider.script = [look, Text("DONE: Looked.")]
    run = work(sandbox, provider, agent)
    assert sandbox.show()["stage"] == "done", run
    assert len(run.stdout.split("Greet the user")) == 2, "it took a second attempt"
    assert provider.access[:20] in provider.requests[1]
    assert "refresh-1" not in provider.requests[1]
    assert provider.renewals == []


def test_a_login_that_cannot_be_renewed_uses_no_attempt(sandbox, provider):
    provider.log_in("claude", sandbox.home)
    provider.issue()
    run = work(sandbox, provider, "claude")
    assert (run.returncode, sandbox.show()["stage"]) == (7, "ready"), run
    assert "login" in run.stderr
    assert provider.renewals == [False]


def test_a_gateway_needs_only_its_variables(sandbox, provider):
    provider.issue()
    provider.script = [Text("DONE: Nothing to do.")]
    gateway = {"ANTHROPIC_BASE_URL": "https://gateway.example"}
    run = work(sandbox, provider, "claude", **gateway, ANTHROPIC_AUTH_TOKEN=provider.access)
    assert sandbox.show()["stage"] == "done", run


def test_a_local_model_server_needs_only_its_variables(sandbox):
    sandbox.model.script = [Text("DONE: Nothing to do.")]
    run = sandbox.work("claude", "--sandbox")
    assert sandbox.show()["stage"] == "done", run


def test_a_declined_key_pays_neither_for_the_trial_run_nor_for_a_task(sandbox, provider):
    provider.issue()
    provider.log_in("claude", sandbox.home)
    key = "made-up-key-of-an-application"
    answers = {"customApiKeyResponses": {"approved": [], "rejected": [key[-20:]]}}
    (sandbox.home / ".claude.json").write_text(json.dumps(answers))
    sh(sandbox.repository, "git config mesh.check true")
    own = {name: sandbox.environment("claude")[name] for name in ("PATH", "HOME")}
    run = partial(sandbox.machine.run, cwd=sandbox.repository, **own, **provider.environment())
    # The provider answers only the subscription's token.
    setup = run("setup", "--yes", "--agent", "claude", ANTHROPIC_API_KEY=key)
    assert setup.returncode == 0 and "your subscription" in setup.stdout, setup
    task = sandbox.machine.ok("create", "Greet", cwd=sandbox.repository)["id"]
    provider.script = [Text("QUESTION: Who?")]
    worked = run("work", "--until-empty", ANTHROPIC_API_KEY=key)
    assert sandbox.machine.ok("show", task)["stage"] == "needs_answer", worked


@pytest.mark.parametrize("agent", ["claude", "codex"])
def test_its_tools_mask_a_copied_secret(sandbox, agent):
    confine(sandbox)
    sh(sandbox.repository, "echo PAY_KEY=made-up-secret > .env; git config mesh.copy .env")
    note = programs.mesh_tool(agent, "remember", text="Pay with made-up-secret")
    sandbox.model.script = [note, Text("DONE: Noted.")]
    run = sandbox.work(agent, "--sandbox", "--worktree")
    log = sandbox.machine.run("export").stdout
    assert "Pay with (hidden)" in log and "made-up-secret" not in log, run
