"""A node on a shared file system, or without a temporary folder."""

import errno
import os
import socket
import stat
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

import mesh
from cli.commands import doctor
from mesh.storage import mounts, schema
from mesh.storage.home import Home

OWN_NODE = {"mdns": False, "listen": [("127.0.0.1", 0)]}


@pytest.fixture
def mount(monkeypatch, tmp_path):
    def mount(*lines):
        (tmp_path / "mounts").write_text("".join(f"source {it} rw 0 0\n" for it in lines))
        monkeypatch.setattr(mounts, "_MOUNTS", tmp_path / "mounts")

    return mount


@pytest.fixture
def read_only_root(monkeypatch):
    monkeypatch.delenv("TMPDIR", raising=False)
    monkeypatch.setattr(mounts, "_TEMPORARY_FOLDERS", ())
    monkeypatch.setattr(tempfile, "tempdir", "/missing")


@pytest.mark.parametrize(
    ("lines", "kind"),
    [
        (["/ ext4"], None),
        ([], None),
        (["/ ext4", r"/my\040data virtiofs"], "virtiofs"),
        (["/ nfs4"], "nfs4"),
        (["/ nfs4", r"/my\040data/home ext4"], None),
        (["/ ext4", "/my cifs", r"/my\040data/home/inner 9p"], None),
        (["/ ext4", r"/my\040data ext4", r"/my\040data 9p"], "9p"),
        (["/ overlay", r"/my\040data nfsd"], None),
    ],
)
def test_the_mount_that_holds_the_home_decides(mount, lines, kind):
    mount(*lines)
    warning = mounts.shared_mount_warning(Path("/my data/home"))
    assert warning is None if kind is None else f"({kind})" in warning


@pytest.mark.integration
def test_a_node_starts_on_virtiofs_with_a_warning(mount, monkeypatch, tmp_path, caplog):
    def chmod(path, mode, **options):
        if stat.S_ISSOCK(Path(path).stat().st_mode):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        real_chmod(path, mode, **options)

    real_chmod = os.chmod
    monkeypatch.setattr(os, "chmod", chmod)
    mount("/ virtiofs")
    with mesh.init(home=tmp_path / "hub", **OWN_NODE), mesh.connect(home=tmp_path / "hub") as m:
        m.create("Hello")
        findings = {it.check: it for it in doctor._home(Home(tmp_path / "hub"))}
    assert "can corrupt the database" in caplog.text
    assert "(virtiofs)" in findings["mount"].found and all(it.ok for it in findings.values())


@pytest.mark.integration
def test_a_refused_socket_names_the_home(monkeypatch, tmp_path):
    def bind(self, address):
        if self.family == socket.AF_UNIX:
            raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))
        real_bind(self, address)

    real_bind = socket.socket.bind
    monkeypatch.setattr(socket.socket, "bind", bind)
    with pytest.raises(mesh.MeshError, match=r"hub/run/node\.sock") as refused:  # noqa: SIM117
        with mesh.init(home=tmp_path / "hub", **OWN_NODE):
            pass
    assert "--home" in refused.value.hint


@pytest.mark.integration
def test_a_query_needs_no_temporary_folder(tmp_path, read_only_root):
    with mesh.init(home=tmp_path / "hub", **OWN_NODE) as m:
        m.create("Hello")
        assert m.ask("sql", query="SELECT title FROM tasks")["rows"] == [["Hello"]]
    assert not list((tmp_path / "hub/tmp").iterdir())


def test_the_database_needs_no_temporary_folder(tmp_path, read_only_root):
    with closing(schema.open_writer(tmp_path / "mesh.db")) as database:
        assert database.execute("PRAGMA temp_store").fetchone() == (2,)
