"""File permission errors in a home give one line with the cause and a hint."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine

#: Root ignores file permissions unless it drops these capabilities.
AS_USER = ("setpriv", "--bounding-set", "-dac_override,-dac_read_search") if not os.getuid() else ()
COMMANDS = [
    ("up", *LOOPBACK_ONLY),
    ("up", "--foreground", *LOOPBACK_ONLY),
    ("init", "--name", "x"),
    ("join", "TICKET"),
    ("status",),
    ("doctor",),
    ("list",),
    ("down",),
]

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(
        bool(AS_USER) and shutil.which("setpriv") is None, reason="root without setpriv"
    ),
]


@pytest.fixture
def locked(tmp_path: Path) -> Iterator[Path]:
    folder = tmp_path / "locked"
    folder.mkdir(mode=0o000)
    yield folder
    folder.chmod(0o700)


def run(home: Path, arguments: Sequence[str]) -> subprocess.CompletedProcess[str]:
    environment = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
    return subprocess.run(
        [*AS_USER, sys.executable, "-m", "cli", "--home", str(home), *arguments],
        env=environment | {"PYTHONPATH": str(ROOT), "COLUMNS": "200"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.fixture(scope="module")
def ticket(tmp_path_factory: pytest.TempPathFactory) -> str:
    founder = Machine(tmp_path_factory.mktemp("founder") / "home")
    founder.ok("init", "--name", "acme")
    return str(founder.ok("invite", "--no-address")["ticket"])


@pytest.mark.parametrize("arguments", COMMANDS, ids=" ".join)
@pytest.mark.parametrize("below", ["", "below"], ids=["the home", "a folder above it"])
def test_unreadable_home_is_reported(
    locked: Path, ticket: str, arguments: Sequence[str], below: str
) -> None:
    """The error does not claim that no node exists, since that cannot be known."""
    home = locked / below
    done = run(home, [ticket if word == "TICKET" else word for word in arguments])
    assert done.returncode == 5, done
    assert done.stdout == ""
    assert done.stderr.count("\n") == 1
    where = f"{home}, nor {locked}" if below else str(home)
    expected = f"mesh: user {os.getuid()} may not access {where}: Permission denied — run as "
    assert done.stderr.startswith(expected), done.stderr
    assert f"its owner, user {os.getuid()}, or choose another --home" in done.stderr


@pytest.mark.parametrize("arguments", [("init",), ("join", "TICKET")], ids=" ".join)
def test_unwritable_parent_folder_is_reported(
    tmp_path: Path, ticket: str, arguments: Sequence[str]
) -> None:
    folder = tmp_path / "closed"
    folder.mkdir(mode=0o500)
    done = run(folder / "home", [ticket if word == "TICKET" else word for word in arguments])
    assert done.returncode == 1, done
    assert done.stderr.count("\n") == 1
    assert (
        f"cannot create the folder: Permission denied — check that you can write to {folder}"
        in (done.stderr)
    )


@pytest.mark.parametrize("name", ["mesh.db", "node.lock", "identity.key"])
def test_inaccessible_file_is_reported(founded: Machine, name: str) -> None:
    path = founded.home / name
    path.chmod(0o000)
    for arguments in (("up", *LOOPBACK_ONLY), ("status",), ("create", "x")):
        done = run(founded.home, arguments)
        assert done.returncode in (1, 5), done
        last = done.stderr.splitlines()[-1]
        assert last.startswith(f"mesh: {path}"), done.stderr
        assert "Permission denied" in last
        assert " — " in last


def test_doctor_does_not_report_an_unreadable_database_as_corrupt(founded: Machine) -> None:
    (founded.home / "mesh.db").chmod(0o000)
    done = run(founded.home, ["--json", "doctor"])
    checks = {row["check"]: row for row in json.loads(done.stdout)["data"]}
    assert checks["integrity"]["ok"] is False
    assert "is not readable by this user" in checks["integrity"]["found"]
    assert "--repair" not in checks["integrity"]["remedy"]


def test_doctor_does_not_report_a_read_only_home_as_corrupt(founded: Machine) -> None:
    founded.home.chmod(0o500)
    done = run(founded.home, ["--json", "doctor"])
    founded.home.chmod(0o700)
    checks = {row["check"]: row for row in json.loads(done.stdout)["data"]}
    assert checks["integrity"]["ok"] is False
    assert f"{founded.home} is writable" in checks["integrity"]["remedy"]
