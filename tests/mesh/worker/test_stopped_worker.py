"""The error that ended a `mesh work --until-empty` outlasts the process."""

from __future__ import annotations

import os
import threading

import pytest

from cli.output import monitoring, query, tasks
from mesh.core import sessions
from mesh.features.runs import paused_workers
from mesh.observe.process_tree import WORKER_MARKER
from mesh.observe.processes import identity
from mesh.runs.breaker import Breaker
from mesh.runs.outcomes import Fault, Outcome, Report
from mesh.worker.connection import Connection
from mesh.worker.execution import Execution, Toolkit
from mesh.worker.plain import PlainDriver
from mesh.worker.runner import Worker
from mesh.worker.workspaces import SharedFolder
from tests.mesh.worker.git.projects import running_nodes

pytestmark = [pytest.mark.integration, pytest.mark.full]


@pytest.mark.parametrize(("fault", "remedy"), [(Fault.QUOTA, "to reset"), (Fault.LOGIN, "API key")])
def test_the_cause_is_shown_everywhere_until_a_worker_runs_again(
    tmp_path, monkeypatch, fault, remedy
):
    with running_nodes(tmp_path) as nodes:
        anna, ben = nodes.client(), nodes.client(node="ben")
        node, task = nodes.by_name["anna"].node, anna.new("Add login")
        monkeypatch.setenv(WORKER_MARKER, "")
        monkeypatch.setattr(
            Connection,
            "_call_once",
            lambda self, op, arguments, *_, **__: nodes.client(self.session).call(op, arguments),
        )

        def work(report):
            monkeypatch.setattr(Execution, "run", lambda _: report)
            process, stopping = identity(os.getpid()), threading.Event()
            session = sessions.of_process("worker", process)
            connection = Connection(node.home, process, session, stopping, print, print)
            worker = Worker(
                Toolkit(PlainDriver(("true",)), SharedFolder(tmp_path)),
                connection,
                {},
                True,
                Breaker(),
            )
            worker.run(1)
            nodes.run(paused_workers.publish, node)
            nodes.agree()
            return worker.failure

        def views(client):
            return query.report(client.call("report", {})), monitoring.health(
                client.call("health", {})
            )

        assert work(Report(Outcome.WORKER_FAILED, "refused by the provider", fault=fault))
        assert ben.stage(task) == "ready"
        for text in (*views(anna), *views(ben), tasks.why(ben.call("why", {"node": task}))):
            assert "on anna has stopped: refused by the provider" in text and remedy in text
        with monkeypatch.context() as later:
            later.setattr(paused_workers, "STOPPED_MS", 0)
            assert "has stopped" not in "".join(views(ben))
        assert work(Report(Outcome.DONE, "added")) is None
        assert "has stopped" not in "".join((*views(anna), *views(ben)))
