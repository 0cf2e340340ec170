"""The node's configuration file, overridden by the environment and the command line."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from cli.daemon import settings
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.waiting import wait_until


def test_up_options_and_config_set_share_one_file(founded: Machine) -> None:
    founded.ok("up", *LOOPBACK_ONLY)
    founded.ok("down")
    file = founded.home / "config.toml"
    assert 'listen = ["127.0.0.1:0"]' in file.read_text()
    file.write_text("# for the office\n" + file.read_text())
    founded.ok("config", "set", "listen", "127.0.0.2:0", "127.0.0.3:0")
    assert file.read_text().startswith("# for the office\n")
    founded.ok("up")
    assert [row.rpartition(":")[0] for row in founded.ok("status")["listen"]] == [
        "127.0.0.2",
        "127.0.0.3",
    ]
    founded.ok("down")
    assert founded.ok("config", "get", "mdns") == {"name": "mdns", "value": False, "from": "file"}
    assert founded.ok("config", "set", "mdns")["from"] == "default"
    assert "mdns" not in file.read_text()


def test_environment_overrides_the_file_and_is_not_saved(founded: Machine) -> None:
    founded.ok("up", *LOOPBACK_ONLY, MESH_REGION="eu", MESH_ADVERTISE="a.example:1,b.example:2")
    assert founded.ok("status")["advertised"] == ["a.example:1", "b.example:2"]
    founded.ok("down")
    by = {row["name"]: row["from"] for row in founded.ok("config", "get", MESH_REGION="eu")}
    assert (by["region"], by["listen"], by["advertise"]) == ("environment", "file", "default")
    assert "MESH_BEAT_S" in founded.fails(2, "up", MESH_BEAT_S="often")["message"]


def test_development_profile_keeps_the_node_local(founded: Machine) -> None:
    assert founded.ok("config", "set", "profile", "Development")["value"] == "development"
    founded.ok("up")
    status = founded.ok("status")
    assert status["mdns"] == "off" and [at[:10] for at in status["listen"]] == ["127.0.0.1:"]
    assert founded.ok("config", "get", "mdns")["from"] == "profile"
    founded.ok("config", "set", "mdns", "yes")
    assert founded.ok("config", "get", "mdns") == {"name": "mdns", "value": True, "from": "file"}
    assert "production" in founded.fails(2, "config", "set", "profile", "live")["message"]


def test_production_profile_requires_backups(founded: Machine, tmp_path: Path) -> None:
    assert founded.ok("config", "get", "alerts", MESH_PROFILE="production")["value"] == ["console"]
    assert "127.0.0.1:9464" in founded.run("config", "set", "profile", "production").stdout
    for arguments in (["config", "check"], ["doctor"]):
        run = founded.run(*arguments)
        assert run.returncode == 1 and "mesh config set backup_folder" in run.stdout
    founded.ok("config", "set", "backup_folder", str(tmp_path))
    assert founded.ok("config", "check") == []


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_file_saved_on_windows_is_read(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / settings.FILE
    file.write_text('# Büro\r\nregion = "eu"\r\n', encoding=encoding)
    settings.write(tmp_path, settings.load(tmp_path) | {"mdns": False})
    assert file.read_text(encoding="utf-8") == '# Büro\nregion = "eu"\nmdns = false\n'


def test_invalid_setting_is_reported_with_a_suggestion(founded: Machine) -> None:
    assert "did you mean listen?" in founded.fails(2, "config", "set", "lisen", "x")["hint"]
    assert "'x' is not HOST:PORT" in founded.fails(2, "config", "set", "listen", "x")["message"]
    assert founded.ok("config", "check") == []
    (founded.home / "config.toml").write_text('peer = ["a:1"]\nbeat_s = "soon"\n')
    assert "did you mean peers?" in founded.fails(2, "up")["hint"]
    run = founded.run("config", "check")
    assert run.returncode == 1 and run.stdout.count("BAD") == 2
    (founded.home / "config.toml").write_text("listen = [")
    assert "--reset" in founded.fails(2, "up")["hint"]
    founded.ok("up", "--reset", *LOOPBACK_ONLY)


def test_settings_of_an_earlier_version_still_apply(founded: Machine) -> None:
    legacy = founded.home / "up.json"
    legacy.write_text('{"listen": [["127.0.0.1", 0]], "mdns": false, "advertise": []}')
    founded.ok("up")
    status = founded.ok("status")
    assert (status["mdns"], status["advertised"]) == ("off", [])
    founded.ok("down")
    assert not legacy.exists()
    assert founded.ok("config", "get", "advertise")["value"] == []


def test_backup_is_made_when_none_is_from_the_last_hour(founded: Machine, tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    founded.fails(2, "config", "set", "backup_folder", str(folder))
    folder.mkdir()
    founded.ok("config", "set", "backup_folder", str(folder))
    for _ in range(2):
        founded.ok("up", *LOOPBACK_ONLY)
        wait_until(lambda: list(folder.glob("*.backup")), within_s=20)
        founded.ok("down")
    (file,) = folder.glob("*.backup")
    findings = {
        row["check"]: row for row in json.loads(founded.run("--json", "doctor").stdout)["data"]
    }
    assert findings["backups"]["ok"]
    other = Machine(tmp_path / "other")
    assert other.ok("restore", str(file))["entries"] == 1
    assert other.ok("config", "get", "backup_folder")["value"] == str(folder)
    # A missing backup disk is reported, but does not prevent the start.
    folder.rename(tmp_path / "away")
    assert "is not a folder" in founded.run("config", "check").stdout
    founded.ok("up")
