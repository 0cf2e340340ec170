"""The cost of the real agents' runs, against the model's own bill. See `test_real_agents`."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from mesh.worker.agents.driver import PROFILES
from tests.agents import programs
from tests.agents.billing import MODELS, Billing, has_tools, model_of
from tests.agents.isolation import confine, pytestmark, sandbox
from tests.agents.model import Text, Tokens, ToolCall, serving
from tests.waiting import wait_until

__all__ = ["pytestmark", "sandbox"]


class Delegating(Billing):
    """One subagent finishes, and a second one works until the run is stopped."""

    def __init__(self, agent):
        super().__init__(Tokens(plain=4_000, output=1_000, read=30_000, written=6_000))
        self.main = MODELS[agent][0]
        self.script = [
            programs.shell(agent, "touch first"),
            *programs.delegate(agent, "one"),
            *programs.delegate(agent, "two"),
        ]
        self.subagents = [
            programs.shell(agent, "touch second"),
            Text("Did it."),
            programs.shell(agent, "touch third"),
            programs.shell(agent, "sleep 1; touch busy; timeout 100 tail -f /dev/null"),
        ]
        if agent == "gemini":
            self.subagents[1] = ToolCall("complete_task", {"result": {"response": "Did it."}})

    def charge(self, body, path):
        # Conversations grow, and answers vary.
        output = 1_000 + 100 * (len(self.bill) % 3)
        self.step = self.step._replace(read=self.step.read + 2_000, output=output)
        return super().charge(body, path)

    def next_step(self, body, path):
        if has_tools(body) and not model_of(body, path).startswith(self.main):
            return self.subagents.pop(0)
        return super().next_step(body, path)


@pytest.mark.parametrize("where", ["--sandbox", "--no-sandbox"], ids=["confined", "open"])
@pytest.mark.parametrize("agent", PROFILES)
def test_two_models_a_cache_a_stop_and_a_resume_cost_what_was_billed(
    sandbox, tmp_path, agent, where
):
    machine, name = sandbox.machine, programs.main_model(agent)

    def work():
        # A subscriber's cache lasts an hour, and costs more.
        run = sandbox.work(agent, where, "--worktree", "--model", name, is_subscriber=True)
        assert run.returncode == 0, run

    def compare():
        usage = sandbox.show()["usage"]
        ours = usage.get("estimated_cost_usd", usage["cost_usd"])
        print(f"{agent} {where}: ${ours:.4f} for a bill of ${model.usd:.4f}")
        assert ours == pytest.approx(model.usd, rel=0.05)
        assert machine.ok("budget", "show", "/")[0]["estimated_cost_usd"] == pytest.approx(ours)

    with serving(Delegating(agent)) as model, ThreadPoolExecutor() as pool:
        sandbox.model = model
        confine(sandbox)
        machine.ok("budget", "set", "/", "--cost", "100", "--hard")
        first = pool.submit(work)
        wait_until(
            lambda: first.done() or (not model.subagents and any(tmp_path.rglob("busy"))),
            within_s=150,
        )
        assert not model.subagents
        machine.ok("pause", sandbox.task, "--now")
        first.result()
        compare()
        model.script = [programs.shell(agent, "touch last"), Text("DONE: Wrote them.")]
        machine.ok("resume", sandbox.task)
        work()
        compare()
    runs = sandbox.show()["attempts"]
    assert [run["outcome"] for run in runs] == ["released", "done"]
    assert len({run["agent_session"] for run in runs}) == 1


def test_claude_does_not_wait_for_a_server_that_it_has_started(sandbox):
    server = programs.shell("claude", "tail -f /dev/null > /dev/null 2>&1 &")
    sandbox.model.script = [server, Text("DONE: It runs.")]
    assert sandbox.work("claude", "--stall", "45s").returncode == 0
    assert sandbox.show()["stage"] == "done"
