"""What those who watch a task see of its restarts: its log, progress and log records."""

import logging
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import mesh
from mesh.testing import Cluster

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_a_followed_log_has_the_lines_of_every_part():
    def chat(task):
        turn = task.input or 0
        task.log(f"{turn} begins")
        time.sleep(0.6 if turn % 2 else 0)
        task.log(f"{turn} ends")
        if turn < 4:
            task.restart(turn + 1)

    lines = []
    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        task = m.create("Chat")
        reader = threading.Thread(target=lambda: lines.extend(m.logs(task, follow=True)))
        reader.start()
        cluster.sleep("1s")
        cluster.start("a", lambda m: m.serve(chat, under="/", replay=True))
        reader.join()

        assert list(m.logs(task)) == ["4 begins", "4 ends"]
        assert m.ask("logs", name=task.id, part=0)["text"] == "0 begins\n0 ends\n"
    assert lines == [f"{turn} {what}" for turn in range(5) for what in ("begins", "ends")]


def test_a_peer_sees_the_progress_of_a_part_at_its_address_within_seconds():
    def crawl(task):
        task.progress(task.input or 10)
        if not task.input:
            task.restart(80)
        time.sleep(600)

    with Cluster(["a", "b"], virtual=True) as cluster, cluster.connect("b") as m:
        cluster.start("a", lambda m: m.serve(crawl, under="/", replay=True))
        task = m.create("Crawl")
        cluster.sleep("10s")

        assert m.show(task)["fields"]["progress"] == 80


def test_log_records_name_the_address_also_in_the_steps_of_a_pool(m, jobs, caplog):
    log = logging.getLogger("shop")

    def handler(task):
        log.warning("in the handler")
        with ThreadPoolExecutor() as pool:
            pool.submit(task.step, "pay", log.warning, "in the pool").result()
        if not task.input:
            task.restart(1)

    task = m.create("Order", under=jobs)
    caplog.handler.addFilter(mesh.log_fields)
    try:
        m.serve(handler, under=jobs, replay=True, until_empty=True)
    finally:
        caplog.handler.removeFilter(mesh.log_fields)

    records = [(it.mesh_task, it.mesh_step) for it in caplog.records if it.name == "shop"]
    assert records == [(task.id, None), (task.id, "pay")] * 2


def test_a_verdict_has_no_wait_for_a_task_that_works_through_its_restarts():
    def work(task):
        minute = task.input or 1
        task.step("work", time.sleep, 60)
        if minute < 3:
            task.restart(minute + 1)

    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        cluster.start("a", lambda m: m.serve(work, under="/", replay=True))
        task = m.create("Job")
        cluster.sleep("4m")

        assert m.show(task).stage == "done"
        assert cluster.verdict().waited == {}
