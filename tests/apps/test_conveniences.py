"""What a service for many customers needs around its handlers."""

import tempfile
import time
from datetime import timedelta
from pathlib import Path

import pytest

import mesh
from mesh.features.monitoring.monitor import OPEN_ALERTS_FILE, read_open_alerts
from mesh.testing import Cluster, RehearsalFailed, rehearsals

pytestmark = [pytest.mark.full, pytest.mark.integration]


@pytest.fixture
def cluster():
    with Cluster(["a", "b"], virtual=True, seed=1) as cluster:
        yield cluster


@pytest.fixture
def m(cluster):
    with cluster.connect("a") as m:
        yield m


def indexing(**options):
    app = mesh.App("Search")

    @app.handler(**options)
    def index(task: mesh.BlockingTask, seconds: int) -> None:
        task.spend(cost=1)
        time.sleep(seconds)

    return app, index


def test_tasks_are_listed_and_cancelled_by_tenant_and_lock(m):
    app, index = indexing()
    m.set_tenants(app.swarm(m))
    wiki = index.submit(m, 1, tenant="globex", lock="wiki")
    mail = index.submit(m, 1, tenant="globex", lock="mail")
    other = index.submit(m, 1, tenant="hooli", lock="wiki")

    def listed(**filters):
        return {it.id for it in m.list(**filters)}

    assert listed(tenant="globex") == {wiki, mail}
    assert listed(lock="wiki") == {wiki, other}
    assert not listed(tenant="initech")
    assert index.cancel(m, "globex", lock="wiki") == [wiki]
    assert listed(stage="open") == {mail, other}


def test_a_wait_for_a_tenants_slot_or_budget_is_explained(cluster, m):
    app, index = indexing()
    m.set_tenants(app.swarm(m), running=1)
    m.set_budget(app.swarm(m), cost=2, per="30d", each_tenant=True)
    *_, last = index.submit_many(m, [5, 6, 7], tenant="globex")
    cluster.start(["a"], lambda m: app.serve(m, jobs=2))
    cluster.sleep("2s")
    assert "(the tenant globex)" in m.show(last)["why"]
    cluster.sleep("20s")
    assert "budget" in m.show(last)["why"]


def test_a_timedelta_delays_a_task(cluster, m):
    _, index = indexing()
    task = index.submit(m, 0, set={"not_before": timedelta(minutes=1)})
    assert m.show(task).stage != "ready"
    cluster.sleep("61s")
    assert m.show(task).stage == "ready"


def test_bytes_are_attached_by_name_and_leave_no_file(m, tmp_path, monkeypatch):
    _, index = indexing()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    task = index.submit(m, 0, attach={"scan.pdf": b"%PDF"})
    (file,) = m.show(task)["files"]
    assert (file["name"], m.file_read(file["id"])) == ("scan.pdf", b"%PDF")
    for wrong in ({"../scan.pdf": b""}, {"": b""}, {"scan.pdf": "text"}):
        with pytest.raises(mesh.UsageError, match="invalid attachment"):
            index.submit(m, 0, attach=wrong)
    assert not list(tmp_path.glob("mesh-*"))


def test_a_map_with_attached_bytes_resumes():
    app, index = indexing()

    @app.handler
    def crawl(task: mesh.BlockingTask, _: None) -> int:
        return len(index.map(task, [0], attach={"page.html": b"<p>"}))

    assert {rehearsal.run() for rehearsal in rehearsals(crawl, virtual=True)} == {1}


@pytest.mark.parametrize(("seconds", "needs_person"), [(2, False), (40, True)])
def test_a_result_that_only_crosses_its_cancellation_needs_no_person(
    cluster, m, seconds, needs_person
):
    app, index = indexing()
    cluster.start(["b"], app.serve)
    task = index.submit(m, seconds)
    cluster.sleep("1s")
    cluster.partition(["a"], ["b"])
    m.cancel(task)
    cluster.sleep(seconds + 1)
    cluster.heal()
    cluster.sleep("1m")
    assert [it["code"] for it in m.show(task)["flags"]] == ["despite_cancellation"]
    assert any(it["needs_person"] for it in m.ask("report")["causes"]) is needs_person


def test_a_payment_that_crosses_its_cancellation_needs_a_person(cluster, m):
    app = mesh.App("Shop")

    @mesh.step(once=True)
    def charge() -> None:
        pass

    @app.handler
    def sell(task: mesh.BlockingTask, _: None) -> None:
        task.step("charge", charge)
        time.sleep(2)

    cluster.start(["b"], app.serve)
    task = sell.submit(m, None)
    cluster.sleep("1s")
    cluster.partition(["a"], ["b"])
    m.cancel(task)
    cluster.sleep("3s")
    cluster.heal()
    cluster.sleep("1m")
    causes = m.ask("report")["causes"]
    assert [it["code"] for it in causes if it["needs_person"]] == ["despite_cancellation"]


def test_a_result_that_crosses_its_undo_needs_a_person(cluster, m):
    app, index = indexing()

    @index.on_failure
    def undo(task: mesh.BlockingTask, seconds: int, failure: mesh.Failure) -> None:
        pass

    cluster.start(["a"], app.serve)
    cluster.start(["b"], app.serve)
    task = index.submit(m, 1, set={"not_before": "20s"})
    cluster.sleep("18s")
    cluster.partition(["a"], ["b"])
    m.cancel(task)
    cluster.sleep("2m")
    cluster.heal()
    cluster.sleep("1m")
    assert m.show(task).stage == "done"
    assert any(it["needs_person"] for it in m.ask("report")["causes"])


@pytest.mark.parametrize("virtual", [False, True])
def test_a_rehearsal_has_its_attachment_and_runs_on_failure(virtual):
    app = mesh.App("Documents")
    undone = []

    @app.handler
    def review(task: mesh.BlockingTask, _: None) -> None:
        (file,) = task.mesh.show(task)["files"]
        raise mesh.Fail(task.mesh.file_read(file["id"]).decode())

    @review.on_failure
    def tell(task: mesh.BlockingTask, _: None, failure: mesh.Failure) -> None:
        task.sleep("1h", name="pause")
        undone.append(failure.reason)

    rehearsal = next(iter(rehearsals(review, attach={"a.txt": b"virus"}, virtual=virtual)))
    with pytest.raises(RehearsalFailed, match="virus"):
        rehearsal.run()
    assert undone == ["virus"]


def test_an_alert_that_was_open_before_the_upgrade_belongs_to_the_renamed_check(tmp_path: Path):
    (tmp_path / OPEN_ALERTS_FILE).write_text(
        '[["landing", "held", "found", "remedy", false, "", ""]]'
    )
    assert list(read_open_alerts(tmp_path)) == [("tasks", "held")]
