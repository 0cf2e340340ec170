"""A handler's calls wait for a full disk, so that the run loses no paid work and no attempt."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import mesh
from mesh.api.sdk.loops import node_waits
from mesh.core.errors import StorageError
from mesh.features.files.storage import DISK_RESERVE_BYTES
from mesh.node import driver
from mesh.storage.blobs import BlobStore
from mesh.storage.sqlite import SqliteStore
from tests.waiting import wait_until

pytestmark = pytest.mark.integration

PICTURE = b"picture" * 1_000
#: Each call that writes, and the stage in which it leaves its task once nothing is left to run.
CALLS = {
    "attach": (lambda task: task.mesh.attach(task, data=PICTURE, name="cat.png"), "done"),
    "map": (lambda task: task.map("parts", [1], under="/Parts"), "done"),
    "sleep": (lambda task: task.sleep(2), "done"),
    "receive": (lambda task: task.receive(), "waiting"),
    "confirm": (lambda task: task.confirm("Go on?"), "needs_answer"),
    "ask": (lambda task: task.ask("Which one?"), "needs_answer"),
    "restart": (lambda task: task.restart("again"), "done"),
}


@pytest.fixture
def m(tmp_path, monkeypatch):
    monkeypatch.setattr(node_waits, "RETRY_S", 0.05)
    with mesh.init(home=tmp_path / "a", listen=(), mdns=False) as session:
        yield session


@pytest.fixture
def full(monkeypatch):
    """An event during which only the database's reserve is free. It is set at first."""
    event, free_bytes = threading.Event(), BlobStore.free_bytes
    event.set()
    monkeypatch.setattr(
        BlobStore, "free_bytes", lambda it: DISK_RESERVE_BYTES if event.is_set() else free_bytes(it)
    )
    return event


@pytest.mark.parametrize("as_path", [False, True])
def test_a_handlers_file_waits_for_room(m, full, caplog, tmp_path, as_path):
    task, calls = m.create("Draw", retries=0), []
    (path := tmp_path / "cat.png").write_bytes(PICTURE)

    def draw(task):
        calls.append("paid")
        content = {"files": path} if as_path else {"data": PICTURE, "name": path.name}
        return task.mesh.attach(task, **content)[0]["id"]

    with ThreadPoolExecutor() as pool:
        serving = pool.submit(m.serve, draw, under="/", until_empty=True)
        try:
            wait_until(lambda: "waits for its node: the disk has no room for files" in caplog.text)
        finally:
            full.clear()
        serving.result()
    assert (calls, m.file_read(m.result(task))) == (["paid"], PICTURE)
    assert [file["name"] for file in m.file_list(task)] == ["cat.png"]


@pytest.mark.usefixtures("full")
def test_outside_a_run_the_file_is_refused_at_once(m):
    with pytest.raises(mesh.Precondition, match="no room for files"):
        m.attach(m.create("Draw"), data=PICTURE, name="cat.png")


def test_no_run_waits_for_room_for_one_large_file(m, monkeypatch):
    monkeypatch.setattr(BlobStore, "free_bytes", lambda _: DISK_RESERVE_BYTES + len(PICTURE) - 1)
    task = m.create("Draw", retries=0)
    m.serve(
        lambda it: it.mesh.attach(it, data=PICTURE, name="cat.png"), under="/", until_empty=True
    )
    with pytest.raises(mesh.TaskFailed, match="the file is too large"):
        m.result(task)


@pytest.mark.parametrize("name", CALLS)
def test_a_call_whose_commit_fails_uses_no_attempt(m, monkeypatch, caplog, name):
    call, stage = CALLS[name]
    is_full, commit, errors = threading.Event(), SqliteStore.commit, []
    m.create("Parts", kind="swarm")
    task = m.create("Work", retries=0)

    def commit_unless_full(store, records):
        # A wait first stores a step, which has always waited. So only the next commit fails.
        is_step = any(
            b"_step" in getattr(getattr(it, "entry", None), "body", b"") for it in records
        )
        if is_full.is_set() and not is_step:
            raise StorageError("the disk is full")
        commit(store, records)

    def handler(claimed):
        if claimed.input is not None:
            return
        if claimed.attempt == 1:
            is_full.set()
        try:
            call(claimed)
        except StorageError as error:
            errors.append(error)
            raise

    monkeypatch.setattr(SqliteStore, "commit", commit_unless_full)
    monkeypatch.setattr(driver, "RECOVER_S_MAX", 0.1)
    with ThreadPoolExecutor() as pool:
        serving = pool.submit(m.serve, handler, under="/", until_empty=True, replay=True, jobs=2)
        try:
            wait_until(lambda: "waits for its node: the disk is full" in caplog.text)
        finally:
            is_full.clear()
        serving.result()
    assert (errors, m.show(task).stage) == ([], stage)
