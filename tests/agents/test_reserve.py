"""Real Claude Code and Codex stop at a reserve, and go on after its reset."""

from __future__ import annotations

import base64
import json
import subprocess
import sys
import time

import pytest

from tests.agents import isolation, programs
from tests.agents.isolation import sandbox  # noqa: F401
from tests.agents.model import Handler, Text
from tests.cli.machine import ROOT

pytestmark = isolation.pytestmark
WINDOW_S = 20


@pytest.mark.parametrize("is_confined", [False, True])
@pytest.mark.parametrize("agent", ["claude", "codex"])
def test_a_worker_stops_at_its_reserve_and_goes_on_after_the_reset(
    sandbox,  # noqa: F811
    agent,
    is_confined,
    monkeypatch,
):
    send, requested_s = Handler._send, []

    def send_as_subscription(handler, status, own, text):
        requested_s.append(time.time())
        reset_s = int(requested_s[0]) + WINDOW_S
        window = (85, reset_s) if time.time() < reset_s else (5, reset_s + 18_000)
        send(handler, status, {**own, **programs.allowance_headers(*window)}, text)

    monkeypatch.setattr(Handler, "_send", send_as_subscription)
    machine, model = sandbox.machine, sandbox.model
    second = machine.ok("create", "Say goodbye", "--set", "max_retries=0")["id"]
    model.script = [Text("DONE: said"), Text("DONE: said")]
    options = ["--reserve", "20", "--fallback", f"{agent}:other"]
    if is_confined:
        isolation.confine(sandbox)
        options += ["--sandbox", "--worktree"]

    stopped = sandbox.work(agent, *options, is_subscriber=True)
    assert stopped.returncode == 7 and "15 % left of its allowance (5 hours)" in stopped.stderr
    used = {it["name"]: it["used_percent"] for it in machine.ok("report")["allowances"]}
    assert used == {"5 hours": 85, "7 days": 30}
    assert len(model.requests) == 1

    environment = sandbox.environment(agent, is_subscriber=True)
    arguments = ("work", "--agent", agent, "--jobs", "2", "--no-sandbox", *options)
    with subprocess.Popen(
        [sys.executable, "-m", "cli", *arguments],
        cwd=sandbox.repository,
        env={**environment, "PYTHONPATH": str(ROOT)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ) as worker:
        try:
            for task in (sandbox.task, second):
                machine.ok("wait", task, "--timeout", "90s")
        finally:
            worker.terminate()
            printed = str(worker.communicate())
    assert "paused until" in printed and "reports no allowance" not in printed
    assert requested_s[-1] >= int(requested_s[0]) + WINDOW_S
    assert len(model.requests) == 2 and "other" not in model.models
    for task in (sandbox.task, second):
        assert [it["outcome"] for it in machine.ok("show", task)["attempts"]] == ["done"]


def test_a_models_own_limit_does_not_hide_the_general_one_of_codex(sandbox, monkeypatch):  # noqa: F811
    send = Handler._send
    configure = programs.configure
    reset_s = programs.RESET_AT_S
    own = {"primary-used-percent": 1, "primary-window-minutes": 300, "limit-name": "Spark"}
    both = programs.allowance_headers(95, reset_s) | {
        f"x-codex-spark-{key}": str(it) for key, it in own.items()
    }

    def tell_usage(handler):
        window = {"used_percent": 95, "limit_window_seconds": 18_000}
        window |= {"reset_after_seconds": 100, "reset_at": reset_s}
        limit = {"allowed": True, "limit_reached": False, "primary_window": window}
        usage = json.dumps({"plan_type": "pro", "rate_limit": limit})
        status = 200 if handler.path.endswith("/usage") else 404
        send(handler, status, {"Content-Type": "application/json"}, usage)

    def configure_with_account(agent, home, url, **options):
        environment = configure(agent, home, url, **options)
        settings = home / ".codex" / "config.toml"
        text = settings.read_text().replace("[features]\n", "[features]\napps = false\n")
        settings.write_text(f'chatgpt_base_url = "{url}/backend-api"\n{text}')
        claims = base64.urlsafe_b64encode(json.dumps({"exp": reset_s}).encode()).decode()
        token = f"e30.{claims.rstrip('=')}.dummy"
        tokens = {"id_token": token, "access_token": token, "refresh_token": "dummy"}
        login = {"auth_mode": "chatgpt", "tokens": tokens | {"account_id": "dummy"}}
        login["last_refresh"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        settings.with_name("auth.json").write_text(json.dumps(login))
        return environment

    monkeypatch.setattr(
        Handler, "_send", lambda it, code, own, text: send(it, code, own | both, text)
    )
    monkeypatch.setattr(Handler, "do_GET", tell_usage, raising=False)
    monkeypatch.setattr(programs, "configure", configure_with_account)
    sandbox.machine.ok("create", "Say goodbye", "--set", "max_retries=0")
    sandbox.model.script = [Text("DONE: said"), Text("DONE: said")]

    stopped = sandbox.work("codex", "--reserve", "20", is_subscriber=True)

    assert stopped.returncode == 7 and "5 % left of its allowance (5 hours)" in stopped.stderr
    used = {it["name"]: it["used_percent"] for it in sandbox.machine.ok("report")["allowances"]}
    assert used == {"5 hours": 95, "5 hours, Spark": 1}
    assert len(sandbox.model.requests) == 1
