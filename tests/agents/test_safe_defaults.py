"""What real agents see, reach and spend by default. See `test_real_agents` for how to run these."""

from __future__ import annotations

import json
import re

import pytest

from mesh.worker.agents.driver import PROFILES
from tests.agents import programs
from tests.agents.isolation import confine, pytestmark, sandbox
from tests.agents.model import Handler, Reject, Text
from tests.mesh.worker.git.projects import sh

__all__ = ["pytestmark", "sandbox"]

KEY = "made-up-key-4f9a1c77e0b2"


def work(sandbox, agent, variables, *options):
    """Run a worker, which is confined unless *options* say otherwise."""
    words = ("work", "--agent", agent, "--until-empty", *options)
    return sandbox.machine.run(*words, cwd=sandbox.repository, **variables)


def with_key(sandbox, agent):
    return {name: KEY if it == "dummy" else it for name, it in sandbox.environment(agent).items()}


def as_openai(sandbox, monkeypatch, settings=""):
    """Have Codex take the model for a gateway to OpenAI, for which it has further tools."""
    variables = {**sandbox.environment("codex"), "CODEX_API_KEY": KEY}
    path = sandbox.home / ".codex/config.toml"
    gateway = f'{settings}\nopenai_base_url = "{sandbox.model.url}/v1"'
    path.write_text(path.read_text().replace('model_provider = "scripted"', gateway))
    # This status tells it to use HTTP instead of a WebSocket.
    monkeypatch.setattr(Handler, "do_GET", lambda it: it._send(426, {}, ""), raising=False)
    return variables


def tools_in(request):
    """Return the names of the tools that a request offers, also those that Codex's `exec` has."""
    names = set(re.findall(r"\b[a-z_]+__\w+", request))

    def visit(value, is_tool=False):
        if isinstance(value, dict):
            if is_tool:
                names.add(value.get("name") or value.get("type") or min(value))
            for key, inner in value.items():
                visit(inner, key in {"tools", "functionDeclarations"})
        for inner in value if isinstance(value, list) else ():
            visit(inner, is_tool)

    visit(json.loads(request))
    return names


@pytest.mark.parametrize("agent", PROFILES)
def test_confinement_gives_it_no_further_tool(sandbox, agent, monkeypatch):
    confine(sandbox)
    variables = as_openai(sandbox, monkeypatch) if agent == "codex" else sandbox.environment(agent)
    sandbox.model.script = [Text("DONE: Looked."), Text("DONE: Looked.")]
    work(sandbox, agent, variables, "--worktree", "--no-sandbox")
    sandbox.machine.ok("create", "Look again")
    run = work(sandbox, agent, variables, "--worktree")
    assert len(sandbox.model.requests) == 2, run
    unconfined, confined = map(tools_in, sandbox.model.requests)
    assert "You work in a sandbox" in sandbox.model.requests[1]
    assert confined and confined <= unconfined
    if agent == "codex":
        # The same tool would have live access to the web.
        assert "web__run" in unconfined - confined
        assert not any("imagegen" in name for name in unconfined)


@pytest.mark.parametrize("options", [(), ("--no-sandbox",)])
@pytest.mark.parametrize("agent", ["claude", "codex"])
def test_its_commands_lack_its_key_unless_that_is_allowed(sandbox, agent, options):
    confine(sandbox)
    show = [programs.shell(agent, "env | grep -e _KEY= -e MESH_TASK_TOKEN"), Text("DONE: Looked.")]
    sandbox.model.script = [*show, *show]
    run = work(sandbox, agent, with_key(sandbox, agent), "--worktree", *options)
    assert "MESH_TASK_TOKEN=" in sandbox.model.requests[1], run
    assert KEY not in sandbox.model.requests[1]
    sh(sandbox.repository, "git config --add mesh.allowEnv 'OPENAI_API_KEY ANTHROPIC_*'")
    sandbox.machine.ok("create", "Look again")
    run = work(sandbox, agent, with_key(sandbox, agent), "--worktree", *options)
    assert KEY in sandbox.model.requests[3], run


@pytest.mark.parametrize("is_file", [False, True])
def test_the_users_own_settings_apply_and_still_hide_the_key(sandbox, is_file):
    settings = json.dumps({"env": {"OWN_SETTING": "on"}})
    if is_file:
        (sandbox.home / "own.json").write_text(settings)
        settings = str(sandbox.home / "own.json")
    show = programs.shell("claude", "env | grep -e _KEY= -e OWN_SETTING")
    sandbox.model.script = [show, Text("DONE: Looked.")]
    options = ("--no-sandbox", "--", "--settings", settings)
    run = work(sandbox, "claude", with_key(sandbox, "claude"), *options)
    assert "OWN_SETTING=on" in sandbox.model.requests[1], run
    assert KEY not in sandbox.model.requests[1]


def test_the_sandbox_allows_the_gateway_of_codex_and_its_tier_is_priced(sandbox, monkeypatch):
    sandbox.machine.ok("budget", "set", "/", "--cost", "20")
    costs = []
    for settings in ("", 'service_tier = "fast"'):
        task = sandbox.machine.ok("create", "Again")["id"] if costs else sandbox.task
        sandbox.model.script = [Text("DONE: Looked.")]
        run = work(sandbox, "codex", as_openai(sandbox, monkeypatch, settings), "--worktree")
        shown = sandbox.machine.ok("show", task)
        assert shown["stage"] == "done", run
        costs.append(shown["usage"]["estimated_cost_usd"])
    assert costs[1] > 1.5 * costs[0]


@pytest.mark.parametrize("agent", ["claude", "codex"])
def test_it_goes_on_with_paid_credits_only_if_that_is_allowed(sandbox, agent, monkeypatch):
    send = Handler._send
    paying = programs.allowance_headers(100, programs.RESET_AT_S) | {
        "anthropic-ratelimit-unified-status": "rejected",
        "anthropic-ratelimit-unified-overage-status": "allowed",
        "x-codex-credits-has-credits": "true",
        "x-codex-credits-unlimited": "false",
    }
    monkeypatch.setattr(
        Handler, "_send", lambda it, code, own, text: send(it, code, own | paying, text)
    )
    second = sandbox.machine.ok("create", "Say goodbye")["id"]
    sandbox.model.script = [programs.shell(agent, "sleep 5")] * 4
    for _ in range(2):
        run = sandbox.work(agent, is_subscriber=True)
        assert run.returncode == 7 and "--paid-credits" in run.stderr, run
        # Codex notes its limits only after a request's tools have run.
        assert len(sandbox.model.requests) <= {"claude": 1, "codex": 2}[agent]
    assert sandbox.machine.ok("show", second)["attempts"] == []
    sandbox.model.script = [Text("DONE: said"), Text("DONE: said")]
    run = sandbox.work(agent, "--paid-credits", is_subscriber=True)
    for task in (sandbox.task, second):
        assert sandbox.machine.ok("show", task)["stage"] == "done", run


def test_claude_code_goes_on_under_another_login(sandbox):
    sandbox.model.script = [Text("QUESTION: Who?"), Text("DONE: Greeted.")]
    sandbox.work("claude", is_subscriber=True)
    sandbox.machine.ok("answer", sandbox.task, "Everybody")
    run = sandbox.work("claude")
    assert [it["outcome"] for it in sandbox.show()["attempts"]] == ["asked", "done"], run
    assert "Everybody" in sandbox.model.requests[1]


def test_an_outage_uses_no_run_of_the_budget(sandbox):
    sandbox.machine.ok("budget", "set", "/", "--runs", "1")
    error = {"type": "overloaded_error", "message": "Overloaded"}
    variables = {**sandbox.environment("claude"), "CLAUDE_CODE_MAX_RETRIES": "0"}
    rejections = iter([Reject(529, {"type": "error", "error": error})])
    sandbox.model.refuse = lambda body: next(rejections, None) if "Greet" in body else None
    sandbox.model.script = [Text("DONE: Greeted.")]
    run = work(sandbox, "claude", variables, "--no-sandbox")
    shown = sandbox.show()
    assert (shown["stage"], len(shown["attempts"]), shown["usage"]["runs"]) == ("done", 2, 1), run
