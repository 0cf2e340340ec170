"""The settings `access_log` and `spawn_user`."""

import json
import os
import pwd
from pathlib import Path

import pytest

from tests.cli.machine import LOOPBACK_ONLY
from tests.cli.reading import read_until

pytestmark = pytest.mark.integration


def test_the_access_log_records_reads_without_their_texts(founded):
    log = founded.home / "access.log"
    founded.ok("up", *LOOPBACK_ONLY)
    task = founded.ok("create", "Payroll")["id"]
    founded.ok("config", "set", "access_log", "yes")
    founded.ok("down")
    assert not log.exists()
    founded.ok("up", *LOOPBACK_ONLY)
    founded.ok("show", task)
    founded.ok("comment", task, "Confidential", "--session", "ada")
    lines = [json.loads(line) for line in log.read_text().splitlines()]
    calls = [(line["operation"], line["session"]) for line in lines if line.get("node") == task]
    assert calls == [("show", None), ("comment", "ada")]
    assert "Confidential" not in log.read_text()
    assert log.stat().st_mode & 0o077 == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch users")
def test_a_root_node_spawns_as_the_configured_user(running):
    running.ok("config", "set", "programs", "/usr/bin/id")
    running.ok("config", "set", "spawn_user", "no-such-user")
    assert "is not a user" in running.run("spawn", "--", "/usr/bin/id").stderr
    running.ok("config", "set", "spawn_user", "nobody")
    running.ok("spawn", "--name", "who", "--restart", "never", "--", "/usr/bin/id", cwd=Path("/"))
    read_until(lambda: running.run("logs", "who").stdout, "uid=")
    output = running.run("logs", "who").stdout
    assert f"uid={pwd.getpwnam('nobody').pw_uid}(" in output
    assert "root" not in output
