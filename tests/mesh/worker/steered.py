"""A worker whose attempts are shell scripts, against nodes in this process."""

from __future__ import annotations

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from string import Template

import pytest
from attrs import evolve, frozen

from mesh.core.workers import job_session
from mesh.features.runs.running_tasks import RunningTasks
from mesh.observe.processes import identity
from mesh.worker.agents.driver import AGENTS, AgentDriver
from mesh.worker.agents.prompt import DEFAULT_TEMPLATE
from mesh.worker.agents.transcript import Launch
from mesh.worker.connection import Connection
from mesh.worker.execution import Execution, Toolkit
from mesh.worker.outcome_sender import OutcomeSender
from mesh.worker.plain import PlainDriver
from mesh.worker.protocols import Assignment
from mesh.worker.shell import Shell
from mesh.worker.workspaces import SharedFolder
from tests.mesh.features.landing.proposals import PERSON
from tests.mesh.features.members import Member
from tests.mesh.worker.git.projects import ENVIRONMENT, Worker, clone, make_origin, sh
from tests.waiting import wait_until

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
