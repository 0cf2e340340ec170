"""Tasks whose attached files are on the other side of a split."""

from contextlib import contextmanager

import pytest

import mesh
from mesh.features.files import replication
from mesh.features.tasks.outcomes import reruns
from tests.regions.scene import BY_REGION, TWO, regional

pytestmark = pytest.mark.full


@contextmanager
def with_files_in_paris(tmp_path, fields=None, *, count=1, region="eu", **task_fields):
    """Yield a scene and its tasks. Ohio has the tasks but not their files, and is cut off."""
    with regional(TWO, fields) as scene, pytest.MonkeyPatch.context() as patch:
        # A mesh this small would copy each file to every node within seconds.
        patch.setattr(replication, "fetch_packs", copy_no_pack)
        patch.setattr(replication, "ensure_local", copy_no_file)
        tasks = scene.create("upload", count, region, **task_fields)
        for number, task in enumerate(tasks):
            (path := tmp_path / f"{number}.txt").write_text(f"text {number}")
            scene.m.attach(task, path)
        scene.cluster.converge()
        scene.cluster.partition("paris", "ohio")
        yield scene, tasks


async def copy_no_pack(node, records):
    return set()


async def copy_no_file(context, record):
    raise mesh.Unavailable("not now")


def read(m, task):
    return m.file_read(m.file_list(task)[0]["id"])


def read_in_a_library(m, task):
    try:
        task.step("read", lambda: read(m, task).decode())
    except mesh.Unavailable as error:
        raise RuntimeError("no document") from error


def outcomes(m, task):
    return [(run["outcome"], run.get("cause")) for run in m.show(task)["attempts"]]


@pytest.mark.parametrize("handler", [read, read_in_a_library])
def test_a_failed_fetch_defers_its_task_and_does_not_pause_the_worker(tmp_path, handler):
    with with_files_in_paris(tmp_path, count=4, max_retries=1) as (scene, tasks):
        us = scene.on["ohio"]
        scene.serve("ohio", handler=handler)
        scene.cluster.sleep(100)
        assert {tuple(outcomes(us, task)) for task in tasks} == {2 * (("released", "deferred"),)}
        assert {it["state"] for it in us.ask("worker_list")} == {"idle"}
        scene.cluster.heal()
        scene.cluster.sleep(65)
        assert scene.ran("upload") == {"ohio": 4}


def test_after_its_deferrals_the_error_counts_as_a_failure(tmp_path, monkeypatch):
    assert reruns.RERUNS_MAX[reruns.FILE_AWAY] * reruns.FILE_DEFERRAL_S == 30 * 60
    monkeypatch.setitem(reruns.RERUNS_MAX, reruns.FILE_AWAY, 2)
    with with_files_in_paris(tmp_path, max_retries=1) as (scene, (task,)):
        scene.serve("ohio", handler=read)
        scene.cluster.sleep("4m", leap=True)
        expected = 2 * [("released", "deferred")] + 2 * [("failed", None)]
        assert outcomes(scene.on["ohio"], task) == expected


def give_up(m, task):
    try:
        read(m, task)
    except mesh.Unavailable as error:
        raise mesh.Fail("no document") from error


def meet_another_outage(m, task):
    raise mesh.Unavailable("the provider is down")


@pytest.mark.parametrize(
    ("handler", "retries", "reason"),
    [(read, 0, "cannot fetch"), (give_up, 3, "no document"), (meet_another_outage, 3, "provider")],
)
def test_other_ends_are_failures_at_once(tmp_path, handler, retries, reason):
    with with_files_in_paris(tmp_path, max_retries=retries) as (scene, (task,)):
        scene.serve("ohio", handler=handler)
        scene.cluster.sleep(10)
        first = scene.on["ohio"].show(task)["attempts"][0]
        assert first["outcome"] == "failed" and reason in first["reason"]


def test_under_share_by_region_the_task_waits_and_later_needs_a_person(tmp_path):
    with with_files_in_paris(tmp_path, BY_REGION, region="us", skills="ocr") as (scene, (task,)):
        cluster, us = scene.cluster, scene.on["ohio"]
        cluster.heal()
        scene.serve("ohio", skills=[])
        cluster.sleep(8)
        cluster.partition("paris", "ohio")
        cluster.sleep(6)
        scene.serve("ohio", handler=read, skills=["ocr"], until_empty=True)
        cluster.sleep(10)
        shown = us.show(task)
        assert (shown["attempts"], shown["wait"]["code"]) == ([], "file_away")
        assert "0.txt" in shown["wait"]["message"] and not shown["wait"]["needs_person"]
        cluster.sleep("31m", leap=True)
        assert us.show(task)["wait"]["needs_person"]
        cluster.heal()
        cluster.sleep(10)
        assert outcomes(us, task) == [("done", None)]


def test_an_exclusive_tasks_failed_fetch_is_a_failure(tmp_path):
    with regional(TWO) as scene, pytest.MonkeyPatch.context() as patch:
        patch.setattr(replication, "fetch_packs", copy_no_pack)
        patch.setattr(replication, "ensure_local", copy_no_file)
        scene.m.ask("voters_add", who="paris")
        task = scene.m.ask("create", title="upload", under="/Docs", exclusive=True)["id"]
        scene.cluster.converge()
        scene.on["ohio"].attach(task, data=b"text", name="upload.txt")
        scene.cluster.converge()
        scene.cluster.kill("ohio")
        scene.serve("paris", handler=read)
        scene.cluster.sleep(10)
        first = scene.m.show(task)["attempts"][0]
        assert first["outcome"] == "failed" and "cannot fetch" in first["reason"]
