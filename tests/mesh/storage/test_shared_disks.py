"""A shared file system gets no new database, and admits one host at a time to an existing one."""

import os
import time

import pytest

import mesh
from mesh.core.errors import Precondition
from mesh.storage import mounts, shared_disks
from mesh.storage.home import Home


@pytest.fixture
def share(monkeypatch, tmp_path):
    """Return a function that makes *tmp_path* a mount of some type."""
    monkeypatch.delenv(shared_disks.ALLOW, raising=False)

    def mount(kind="nfs4", folder=tmp_path):
        (tmp_path / "mounts").write_text(f"source {folder.resolve()} {kind} rw 0 0\n")
        monkeypatch.setattr(mounts, "_MOUNTS", tmp_path / "mounts")

    return mount


@pytest.fixture
def become(monkeypatch):
    return lambda host: monkeypatch.setattr(shared_disks, "_view_of", lambda _: host)


def open_home(folder):
    return (Home if (folder / "home").exists() else Home.create)(folder / "home").lock()


def open_task_file(folder):
    return mesh.connect(f"sqlite:{folder}/tasks.db")


both = pytest.mark.parametrize("opened", [open_home, open_task_file])


@both
@pytest.mark.parametrize("kind", ["nfs4", "lustre", "fuse.sshfs"])
def test_a_new_one_is_refused_unless_it_is_allowed(share, monkeypatch, tmp_path, opened, kind):
    share(kind)
    with pytest.raises(Precondition, match=kind) as refused, opened(tmp_path):
        pass
    assert shared_disks.ALLOW in refused.value.hint
    assert [it.name for it in tmp_path.iterdir()] == ["mounts"]
    monkeypatch.setenv(shared_disks.ALLOW, "1")
    with opened(tmp_path):
        assert len(list(tmp_path.rglob("*-open-*"))) == 1
    assert not list(tmp_path.rglob("*-open-*"))


def test_a_task_file_is_refused_only_while_another_host_has_it_open(share, become, tmp_path):
    with open_task_file(tmp_path) as m:
        task = m.create("Kept")
    share()
    with open_task_file(tmp_path), open_task_file(tmp_path):
        become("other")
        with pytest.raises(Precondition, match="is open on the host"), open_task_file(tmp_path):
            pass
    with open_task_file(tmp_path) as m:
        assert m.show(task.id).title == "Kept"


@both
def test_the_mark_of_a_crashed_host_counts_for_a_minute(share, tmp_path, opened):
    with opened(tmp_path):
        pass
    share()
    mark = tmp_path / ("home/mesh.db" if opened is open_home else "tasks.db")
    mark = mark.with_name(f"{mark.name}-open-other-1")
    mark.write_text("ohio")
    with pytest.raises(Precondition, match="on the host ohio"), opened(tmp_path):
        pass
    os.utime(mark, (time.time() - shared_disks.STALE_S - 1,) * 2)
    with opened(tmp_path):
        assert len(list(tmp_path.rglob("*-open-*"))) == 2
