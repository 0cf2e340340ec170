"""Real Claude Code and Codex stop at a reserve, and go on after its reset."""

from __future__ import annotations

import subprocess
import sys
import time

import pytest

from tests.agents import isolation
from tests.agents.isolation import sandbox  # noqa: F401
from tests.agents.model import Handler, Text
from tests.cli.machine import ROOT

pytestmark = isolation.pytestmark
WINDOW_S = 20
_WEEK_S = 7 * 86_400


def headers(used_percent, reset_s):
    """Return what both providers add to a subscriber's response. The week is far from used up."""
    anthropic = {
        "status": "allowed",
        "representative-claim": "five_hour",
        "reset": reset_s,
        "5h-utilization": used_percent / 100,
        "5h-reset": reset_s,
        "7d-utilization": 0.3,
        "7d-reset": reset_s + _WEEK_S,
    }
    openai = {
        "primary-used-percent": used_percent,
        "primary-window-minutes": 300,
        "primary-reset-at": reset_s,
        "secondary-used-percent": 30,
        "secondary-window-minutes": _WEEK_S // 60,
        "secondary-reset-at": reset_s + _WEEK_S,
    }
    return {
        **{f"anthropic-ratelimit-unified-{key}": str(it) for key, it in anthropic.items()},
        **{f"x-codex-{key}": str(it) for key, it in openai.items()},
    }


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
        send(handler, status, {**own, **headers(*window)}, text)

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
    arguments = ("work", "--agent", agent, "--jobs", "2", *options)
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
