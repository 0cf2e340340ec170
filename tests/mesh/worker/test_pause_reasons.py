"""Which pauses of a worker have a known end, and so ask for no person."""

import os
import threading
import time

import pytest

from mesh.observe.processes import identity
from mesh.runs.breaker import Breaker
from mesh.runs.outcomes import Fault, Outcome, Report
from mesh.storage import Home
from mesh.storage.worker_registry import resumes_at_ms
from mesh.worker.agents.outages import OUTAGE_S_MAX
from mesh.worker.connection import Connection
from mesh.worker.execution import Toolkit
from mesh.worker.plain import PlainDriver
from mesh.worker.runner import Worker
from mesh.worker.workspaces import SharedFolder


@pytest.mark.parametrize(
    ("fault", "age_s", "has_end"),
    [(Fault.CAPACITY, 0, True), (Fault.CAPACITY, OUTAGE_S_MAX, False), (Fault.LOGIN, 0, False)],
)
def test_only_a_recent_outage_passes_by_itself(tmp_path, fault, age_s, has_end):
    process = identity(os.getpid())
    connection = Connection(Home(tmp_path), process, "worker", threading.Event(), print, print)
    toolkit = Toolkit(PlainDriver(("true",)), SharedFolder(tmp_path))
    worker = Worker(toolkit, connection, {}, False, Breaker())
    report = Report(Outcome.WORKER_FAILED, "claude: Sorry", fault, is_agents_fault=True)
    for now_s in (time.time() - age_s, time.time()):
        worker.breaker.record("job", "task", report, releases=0, now_s=now_s)
    assert (resumes_at_ms(worker.pause_reason()) is not None) == has_end
