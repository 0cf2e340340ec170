"""Hard budgets with the real agents, by the model's own count. See `test_real_agents`."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from mesh.worker.agents.driver import PROFILES
from tests.agents import programs
from tests.agents.billing import MODELS, price
from tests.agents.isolation import REQUEST_TOKENS, Sandbox, confine, pytestmark, sandbox
from tests.agents.model import Model, Text, Tokens, serving
from tests.cli.machine import Machine
from tests.mesh.worker.git.projects import sh
from tests.waiting import wait_until

__all__ = ["pytestmark", "sandbox"]

JOBS, LIMIT = 3, 18
#: A request takes at least two heartbeats, so the bound is one request for each job.
BEAT_S, REQUEST_S = 1, 2


class Endless(Model):
    """Lets no task finish until `may_finish`, and counts the requests that it answers."""

    def __init__(self, agent):
        super().__init__()
        self.agent, self.may_finish, self.begun = agent, False, set()

    def next_step(self, body, path):
        if '"tools":[{' not in body.replace(" ", ""):
            return Text("ok")
        name = re.search(r"part-\d", body)[0]
        if self.may_finish:
            return Text("DONE: Wrote it.")
        # On a busy machine, one agent might spend it all before the last has started.
        self.begun.add(name)
        wait_until(lambda: len(self.begun) == JOBS, within_s=150)
        self.requests.append(name)
        return programs.shell(
            self.agent, f"touch {name} && sleep {REQUEST_S}.0{len(self.requests)}"
        )


def listen(machines, first_port):
    """Restart the nodes. At ports that are new to both, they do not find each other."""
    for machine in machines:
        machine.ok("down")
    for port, machine in enumerate(machines, first_port):
        machine.ok("up", "--listen", f"127.0.0.1:{port}", "--no-mdns", "--beat", str(BEAT_S))


def start_workers(stack, sandbox, second, places):
    """Start two confined jobs on the first machine, and an unconfined one on the second."""
    model, agent = sandbox.model, sandbox.model.agent
    pool = stack.enter_context(ThreadPoolExecutor())
    other = Sandbox(second, model, sandbox.home, sandbox.home.with_name("other"), "")
    environments = [site.environment(agent) for site in (sandbox, other)]
    for site, variables, more in zip(
        (sandbox, other),
        environments,
        (("--sandbox", "--jobs", "2"), ("--no-sandbox",)),
        strict=True,
    ):
        words = (
            "work",
            "--agent",
            agent,
            "--model",
            programs.main_model(agent),
            "--land",
            "main",
            "--under",
            places[site.machine],
            *more,
        )
        run = pool.submit(site.machine.run, *words, cwd=site.repository, **variables)
        run.add_done_callback(lambda it: print(it.result().stdout, it.result().stderr))
        stack.callback(site.machine.run, "drain")
    stack.callback(setattr, model, "may_finish", True)


@pytest.mark.parametrize("is_apart", [False, True], ids=["connected", "partitioned"])
@pytest.mark.parametrize("unit", ["cost", "tokens"])
@pytest.mark.parametrize("agent", PROFILES)
def test_three_jobs_on_two_nodes_stop_at_the_limit_and_go_on(
    sandbox, tmp_path, agent, unit, is_apart
):
    machines = first, second = sandbox.machine, Machine(tmp_path / "second")
    with ExitStack() as stack:
        model = sandbox.model = stack.enter_context(serving(Endless(agent)))
        stack.callback(second.end)
        confine(sandbox)
        sh(tmp_path, "git clone -q -c user.name=t -c user.email=t@example.com origin other")
        listen([first], 7001)
        ticket = first.ok("invite")["ticket"]
        second.ok("join", ticket, "--listen", "127.0.0.1:7002", "--no-mdns", "--beat", str(BEAT_S))
        each = price(MODELS[agent][0], Tokens()) if unit == "cost" else REQUEST_TOKENS
        first.ok("budget", "set", "/", f"--{unit}", str(round(LIMIT * each, 6)), "--hard")
        # A session stays on its machine, so each machine has its own tasks.
        places = {
            it: first.ok("create", f"P{n}", "--kind", "project")["id"]
            for n, it in enumerate(machines)
        }
        tasks = {
            first.ok("create", f"part-{n}", "--under", places[it])["id"]: it
            for n, it in enumerate((first, first, second))
        }
        for place in places.values():
            first.ok("pause", place)
        second.wait_for_sync()
        start_workers(stack, sandbox, second, places)
        wait_until(
            lambda: all((it.home / "budget-shares.json").exists() for it in machines), within_s=150
        )
        if is_apart:
            listen(machines, 7003)
        for machine, place in places.items():
            machine.ok("resume", place)

        def shown():
            return [machine.ok("show", task) for task, machine in tasks.items()]

        wait_until(lambda: len(model.requests) >= LIMIT - JOBS, within_s=150)
        wait_until(
            lambda: all((it["wait"] or {}).get("code") == "budget" for it in shown()), within_s=150
        )
        print(f"{agent}: {len(model.requests)} requests for a limit of {LIMIT}")
        assert LIMIT <= len(model.requests) <= LIMIT + JOBS
        assert bool(first.ok("budget", "show", "/")[0]["out_of_reach"]) == is_apart
        if is_apart:
            listen(machines, 7001)
        model.may_finish = True
        first.ok("budget", "set", "/", f"--{unit}", str(round(1_000 * each)))
        wait_until(lambda: all(it["stage"] == "done" for it in shown()), within_s=150)
        for task in shown():
            assert {run["outcome"] for run in task["attempts"]} == {"released", "done"}
            assert len({run["agent_session"] for run in task["attempts"]} - {None}) == 1
        assert sh(tmp_path / "origin", "git ls-tree --name-only main").split() == sorted(
            model.begun
        )
        # A request that is in flight at a stop may be missed, but none is counted twice.
        counted = sum(task["usage"]["tokens"] for task in shown()) / REQUEST_TOKENS - JOBS
        assert len(model.requests) - JOBS <= counted <= len(model.requests)
