"""A worker passes corrections on: attempts of a shell script, against nodes in this process."""

from __future__ import annotations

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from string import Template

import psutil
import pytest
from attrs import evolve, frozen

from mesh.core.workers import job_session
from mesh.features.runs.running_tasks import RunningTasks
from mesh.observe.processes import identity
from mesh.runs.outcomes import Outcome
from mesh.worker.agents.driver import AGENTS, AgentDriver
from mesh.worker.agents.prompt import DEFAULT_TEMPLATE
from mesh.worker.agents.transcript import Launch
from mesh.worker.connection import Connection
from mesh.worker.execution import Execution, Toolkit
from mesh.worker.git.attempts.checkout import GitCheckout
from mesh.worker.git.attempts.workspace import GitWorkspace
from mesh.worker.outcome_sender import OutcomeSender
from mesh.worker.plain import PlainDriver
from mesh.worker.protocols import Assignment
from mesh.worker.shell import Shell
from mesh.worker.steering import TURNS_MAX
from mesh.worker.workspaces import SharedFolder
from tests.mesh.features.landing.test_telling import (
    PERSON,
    alerted,
    comment,
    edit,
    nodes,
    states,
    tell,
)
from tests.mesh.features.members import Member
from tests.mesh.worker.git.projects import ENVIRONMENT, Worker, clone, make_origin, sh
from tests.waiting import wait_until

__all__ = ["nodes"]
pytestmark = pytest.mark.integration

#: It saves each turn's prompt, and ends the turn with the exit code that the test then gives it.
AGENT = """
n=$(($(ls $0 | grep -c prompt) + 1)); cat > $0/new; echo $n > turn
sleep 600 & echo $! > $0/child-$n
trap 'exit 0' TERM; mv $0/new $0/prompt-$n
until [ -s $0/end-$n ]; do sleep 0.02; done; echo "DONE: turn $n"; exit $(cat $0/end-$n)
"""


@frozen
class InProcess(Connection):
    nodes: object = None

    def _send(self, operation, arguments, timeout_s, on_item=None, until=None):
        async def emit(item):
            if on_item:
                on_item(item)

        context = evolve(self.nodes.members.anna.context, emit=emit, has_listener=bool(on_item))
        sent = self.request_arguments(operation, arguments)
        return self.nodes.run(partial(Member(context).do, operation, **sent))


class Site:
    """One job of a worker that lands, and a person at the same node."""

    def __init__(self, nodes, folder, pool):
        self.nodes, self.turns, self.pool = nodes, folder / "turns", pool
        self.turns.mkdir()
        self.ana, self.origin = nodes.client(PERSON), make_origin(folder)
        self.task = self.ana.new("Cache", set=[["max_retries", "0"]])
        process, home = identity(os.getpid()), nodes.members.anna.node.home
        session = job_session(1, process)
        self.job = InProcess(home, process, session, threading.Event(), print, print, nodes)
        self.git = Worker.of(self.job, clone(self.origin, "clone"), Shell(), branch="main")

    def start(self, *, is_plain=False, has_git=True, trust=()):
        argv = ("sh", "-c", AGENT, str(self.turns))
        launch = Launch(None, (), arguments=argv)
        agent = AgentDriver(AGENTS["custom"], launch, Template(DEFAULT_TEMPLATE))
        workspace = self.git.workspace if has_git else SharedFolder(self.turns.parent)
        toolkit = Toolkit(PlainDriver(argv) if is_plain else agent, workspace)
        task = self.job.call("claim", {"node": self.task})
        assignment = Assignment(task, task["claim"]["attempt"], self.job, trust=trust)

        def run():
            try:
                report = Execution(toolkit, self.job, assignment).run()
            finally:
                toolkit.watchdog.close()
            OutcomeSender(self.job, assignment, report, self.git.clone, has_run=True).run()
            return report.outcome

        return self.pool.submit(run)

    def prompt(self, turn):
        wait_until((self.turns / f"prompt-{turn}").exists)
        return (self.turns / f"prompt-{turn}").read_text()

    def end(self, turn, code=0):
        self.prompt(turn)
        (self.turns / f"end-{turn}").write_text(str(code))

    def await_watch(self):
        """Wait until the worker watches its claim, and so hears of each change."""
        runs = self.nodes.members.anna.node.services.get(RunningTasks)
        wait_until(lambda: any(run.watches for run in runs._by_task.copy().values()))

    def landed_turn(self):
        self.git.land()
        assert self.ana.stage(self.task) == "done"
        return int(sh(self.origin, "git show main:turn"))


@pytest.fixture
def site(nodes, tmp_path, monkeypatch):
    for name, value in {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr("mesh.worker.execution.STATUS_S", 0.05)
    with ThreadPoolExecutor() as pool:
        made = Site(nodes, tmp_path, pool)
        yield made
        made.job.stopping.set()


def test_corrections_during_a_turn_arrive_together_in_order_and_once(site):
    ana, task = site.ana, site.task
    ana.call("tell", {"to": task, "text": "Be quick"})
    run = site.start()
    assert "Be quick" in site.prompt(1)
    ana.call("comment", {"node": task, "text": "Stop: $wrong `approach`"})
    ana.call("update", {"node": task, "set": [["description", "In memory"]]})
    edit(ana, task)
    ana.call("tell", {"to": task, "text": "Keep the API"})
    site.end(1)
    prompt = site.prompt(2)
    said = ("Be quick", "Stop: $wrong `approach`", "Use Redis", "Keep the API")
    assert [prompt.count(text) for text in said] == [1] * 4 and "In memory" not in prompt
    assert sorted(said, key=prompt.index) == list(said)
    assert states(ana, task) == ["seen"] * 5
    site.end(2)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 2 and not alerted(ana)
    assert ana.show(task)["summary"].startswith("turn 2")


def test_now_ends_the_turn_and_its_children_and_brings_what_was_queued(site):
    run = site.start()
    site.prompt(1)
    site.await_watch()
    site.ana.call("tell", {"to": site.task, "text": "Keep the API"})
    tell(site.ana, site.task, now=True)
    site.await_watch()
    assert all(text in site.prompt(2) for text in ("interrupted", "Keep the API", "Use Redis"))
    child = int((site.turns / "child-1").read_text())
    assert not psutil.pid_exists(child) or psutil.Process(child).status() == "zombie"
    site.end(2)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 2 and len(site.ana.show(site.task)["attempts"]) == 1


def test_after_three_further_turns_the_work_lands_flagged(site):
    run = site.start()
    for turn in range(1, TURNS_MAX + 2):
        site.prompt(turn)
        assert tell(site.ana, site.task) == ("next_turn" if turn <= TURNS_MAX else "flagged")
        site.end(turn)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 4 and alerted(site.ana) == {site.task}
    assert states(site.ana, site.task) == [*["seen"] * 3, "missed"]


def test_a_failed_further_turn_does_not_deliver_the_earlier_work(site):
    run = site.start()
    site.prompt(1)
    comment(site.ana, site.task)
    site.end(1)
    site.end(2, code=1)
    assert run.result(60) is Outcome.TASK_FAILED


def test_corrections_during_the_set_up_and_the_commit_are_not_missed(site, monkeypatch):
    def after(cls, name, action):
        original = getattr(cls, name)

        def wrapper(*arguments):
            result = original(*arguments)
            monkeypatch.setattr(cls, name, original)
            action(site.ana, site.task)
            return result

        monkeypatch.setattr(cls, name, wrapper)

    after(GitWorkspace, "prepare", edit)
    after(GitCheckout, "finish", lambda ana, task: ana.call("tell", {"to": task, "text": "Late"}))
    run = site.start()
    assert "Use Redis" in site.prompt(1)
    site.end(1)
    assert run.result(60) is Outcome.DEFERRED
    run = site.start()
    assert "Late" in site.prompt(2) and "turn 1" in site.prompt(2)
    site.end(2)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 2 and not alerted(site.ana)


def test_untrusted_text_neither_interrupts_nor_reaches_the_agent(site):
    ben, run = site.nodes.client("@ben", "ben"), site.start(trust=("me",))
    site.prompt(1)
    site.nodes.agree()
    for change in (comment, edit, partial(tell, now=True)):
        change(ben, site.task)
    site.nodes.agree()
    site.await_watch()
    site.ana.call("tell", {"to": site.task, "text": "Keep the API"})
    site.end(1)
    assert "Keep the API" in site.prompt(2)
    assert "Redis" not in site.prompt(2) and "interrupted" not in site.prompt(2)
    site.end(2)
    assert run.result(60) is Outcome.DONE


def test_a_plain_command_is_not_interrupted_but_its_delivery_returns(site):
    run = site.start(is_plain=True)
    site.prompt(1)
    assert tell(site.ana, site.task, now=True) == "unknown"
    site.await_watch()
    site.end(1)
    assert run.result(60) is Outcome.DONE
    site.git.land()
    run = site.start(is_plain=True)
    assert "Use Redis" in site.prompt(2)
    site.end(2)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 2 and not alerted(site.ana)


def test_messages_to_its_goal_reach_an_agent_once_and_interrupt_it(site):
    goal = site.ana.new("Speed", breakdown=True)
    site.task = site.ana.new("Prices", under=goal)
    site.ana.call("tell", {"to": goal, "text": "Be quick"})
    run = site.start()
    assert site.prompt(1).count("Be quick") == 1
    site.await_watch()
    tell(site.ana, goal, now=True)
    site.await_watch()
    assert site.prompt(2).count("Use Redis") == 1
    site.end(2)
    assert run.result(60) is Outcome.DONE
    assert site.landed_turn() == 2 and not alerted(site.ana)
