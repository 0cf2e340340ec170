"""A filling disk and a recovery code in the home are named while there is time to act."""

import os
import shutil

import pytest

import mesh
from cli.output.status import status
from mesh.features.monitoring import checks

OWN_NODE = {"mdns": False, "listen": [("127.0.0.1", 0)]}


@pytest.mark.full
def test_a_disk_is_reported_a_week_before_it_is_full(tmp_path, monkeypatch, caplog):
    def is_reported(free_bytes):
        usage = real._replace(free=free_bytes)
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
        caplog.clear()
        assert all(it["ok"] for it in m.ask("health"))
        return "may be full within a week" in caplog.text

    real = shutil.disk_usage(tmp_path)
    with mesh.init(home=tmp_path / "hub", **OWN_NODE) as m:
        assert not is_reported(checks.SPACE_BYTES_MIN)
        monkeypatch.undo()
        (tmp_path / "scan").write_bytes(os.urandom(12 << 20))
        m.create("Scan", attach=tmp_path / "scan")
        assert not is_reported(200 << 20)
        assert is_reported(80 << 20)


@pytest.mark.full
def test_status_names_the_recovery_code_from_the_second_member_until_it_is_moved(tmp_path):
    with mesh.init(home=tmp_path / "hub", **OWN_NODE) as m:
        assert "recovery" not in status(m.ask("status")).replace(str(tmp_path), "")
        with mesh.join(m.invite(), home=tmp_path / "agent", **OWN_NODE):
            assert "\nrecovery move" in status(m.ask("status"))
            (tmp_path / "hub/recovery/code").rename(tmp_path / "paper")
            assert m.ask("status")["recovery_code_file"] is None
