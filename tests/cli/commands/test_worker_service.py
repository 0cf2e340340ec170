"""A worker or lander as a service, under a stand-in for systemd that really runs it."""

from __future__ import annotations

import os
import plistlib
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from cli.daemon.service_files import service_of
from cli.daemon.worker_service import Definition, ServiceFiles, Supervisor
from cli.output import diagnostics
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.mesh.worker.git.origins import script
from tests.mesh.worker.git.projects import clone, landed_titles, make_origin, sh
from tests.mesh.worker.project.clones import set_up
from tests.waiting import wait_until

#: Runs each unit in an empty environment, again whenever it exits, until it is disabled.
_MANAGER = """
for unit; do :; done; here={folder}/units/$unit.d; mkdir -p $here
case "$*" in
*" enable "*)
  start=$(sed -n 's/^ExecStart=//p' "$XDG_CONFIG_HOME/systemd/user/$unit"); touch $here/on
  (while [ -e $here/on ]; do
     env -i HOME=$here PYTHONPATH={root} sh -c "echo \\$\\$ > $here/pid; exec $start"
   done; rm $here/pid) >$here/output 2>&1 & ;;
*" disable "*) rm $here/on; kill $(cat $here/pid); while [ -e $here/pid ]; do sleep 0.1; done ;;
*" is-active "*) test -e $here/on ;;
esac
"""
needs_systemd = pytest.mark.skipif(sys.platform == "darwin", reason="launchd has no systemctl")


@pytest.fixture
def manager(tmp_path: Path) -> Iterator[dict[str, str]]:
    folder = tmp_path / "manager"
    script(folder / "systemctl", _MANAGER.format(folder=folder, root=ROOT))
    yield {"PATH": f"{folder}:{os.environ['PATH']}", "XDG_CONFIG_HOME": str(folder)}
    for unit in folder.glob("units/*"):
        (unit / "on").unlink(missing_ok=True)
        with suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int((unit / "pid").read_text()), signal.SIGTERM)
    wait_until(lambda: not any(folder.glob("units/*/pid")), within_s=120)


@needs_systemd
@pytest.mark.full
@pytest.mark.timeout(300)
def test_a_worker_waits_for_the_node_and_returns_after_an_upgrade(
    founded: Machine, manager: dict[str, str], tmp_path: Path
) -> None:
    origin = make_origin(tmp_path)
    shop = clone(origin, "shop")
    command = ("work", "--land", "main", "--", "sh", "-c", 'echo $KEY > "$MESH_TASK_TITLE"')
    data = founded.ok(
        "service", "install", "--env", "KEY", *command, cwd=shop, KEY="k3y", **manager
    )
    assert (data["worker"], data["state"]) == ("work-shop", "waiting for the node")
    assert "k3y" not in Path(data["file"]).read_text()

    def state() -> str:
        run = founded.run("service", "status", "work-shop", **manager)
        return run.stdout.splitlines()[0].partition(": ")[2]

    founded.ok("create", "first")
    founded.ok("up", *LOOPBACK_ONLY)
    wait_until(lambda: landed_titles(origin) == ["first"], within_s=120)
    assert sh(origin, "git show main:first") == "k3y"
    founded.ok("drain", "--wait")
    wait_until(lambda: state().startswith("drained"), within_s=120)
    founded.ok("down")
    founded.ok("create", "second")
    founded.ok("up", *LOOPBACK_ONLY)
    wait_until(lambda: landed_titles(origin) == ["first", "second"], within_s=120)
    founded.ok("down")
    founded.ok("up", *LOOPBACK_ONLY)
    wait_until(lambda: Path(data["log"]).read_text().count("starting ---") == 3, within_s=120)
    founded.ok("service", "remove", "work-shop", **manager)
    assert founded.ok("drain")["workers"] == []
    assert not list(founded.home.glob("services/*.json"))


@needs_systemd
@pytest.mark.full
def test_a_command_that_fails_as_a_service_is_not_installed(
    running: Machine, manager: dict[str, str], tmp_path: Path
) -> None:
    shop = clone(make_origin(tmp_path), "shop")
    run = running.run("service", "install", "land", "main", "--via", "gone", cwd=shop, **manager)
    assert run.returncode == 5 and "has no remote 'gone'" in run.stderr
    assert not list(tmp_path.rglob("*.service"))


@pytest.mark.parametrize(
    "words",
    [
        ("up",),
        ("work", "--until-empty", "--", "true"),
        ("work", "--no-such-option"),
        ("land", "main", "--take-over"),
        ("--name", "../x", "land", "main"),
        ("--env", "NOT_SET_ANYWHERE", "land", "main"),
        ("--name", "x"),
    ],
)
def test_mistakes_are_refused_at_once(founded: Machine, words: tuple[str, ...]) -> None:
    founded.fails(2, "service", "install", "--print", *words)


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze")
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    unit = service_of(tmp_path, is_system=True, platform="linux", worker="work-shop")
    file = tmp_path / unit.path.name
    file.write_text(unit.text)
    argv = ["systemd-analyze", "verify", "--man=no", str(file)]
    run = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
    assert file.name not in run.stderr and run.returncode == 0, run


def test_launchd_always_restarts_a_worker(tmp_path: Path) -> None:
    job = service_of(tmp_path, is_system=False, platform="darwin", worker="work-shop")
    settings = plistlib.loads(job.text.encode())
    assert settings["KeepAlive"] is True
    assert settings["ProgramArguments"][-3:] == ["service", "run", "work-shop"]


@pytest.mark.parametrize(
    ("platform", "address", "is_named"),
    [
        ("darwin", "192.168.1.7:7700", True),
        ("darwin", "[fe80::1]:7700", True),
        ("darwin", "studio.local:7700", True),
        ("darwin", "example.org:7700", False),
        ("linux", "192.168.1.7:7700", False),
    ],
)
def test_doctor_names_the_local_network_permission_of_macos(
    platform: str, address: str, is_named: bool
) -> None:
    status = {"peers": [{"address": address, "last_error": "No route to host"}]}
    assert bool(list(diagnostics.check_local_network(status, platform))) == is_named


def test_the_variables_that_a_service_would_lose_are_named(founded: Machine, tmp_path: Path):
    shop = clone(make_origin(tmp_path), "shop")
    sh(shop, "git config mesh.allowEnv 'DB_*'")
    lost = ["ANTHROPIC_BASE_URL", "CLAUDE_CODE_USE_BEDROCK", "CLAUDE_CONFIG_DIR"]
    lost += ["https_proxy", "DB_URL"]
    variables = dict.fromkeys((*lost, "ANTHROPIC_API_KEY", "UNRELATED"), "v4lue")
    words = ("service", "install", "--print", "--env", "ANTHROPIC_API_KEY", "work")
    said = founded.run(*words, cwd=shop, **variables).stderr
    assert [name for name in (*variables, "v4lue") if name in said] == lost


@needs_systemd
@pytest.mark.full
@pytest.mark.timeout(300)
def test_in_a_clone_that_is_set_up_the_service_is_a_bare_worker(
    running: Machine, manager: dict[str, str], tmp_path: Path
) -> None:
    origin = make_origin(tmp_path)
    data = running.ok("service", "install", cwd=set_up(origin), **manager)
    assert data["command"] == "mesh work"
    running.ok("create", "first")
    wait_until(lambda: landed_titles(origin) == ["first"], within_s=120)
    running.ok("service", "remove", "work-shop", **manager)


@needs_systemd
@pytest.mark.full
@pytest.mark.timeout(300)
def test_a_stopped_node_gets_its_service_with_the_bare_worker(
    running: Machine, manager: dict[str, str], tmp_path: Path
) -> None:
    origin = make_origin(tmp_path)
    shop = set_up(origin)
    running.ok("create", "first")
    running.ok("down")
    running.ok("service", "install", cwd=shop, **manager)
    assert running.ok("service", "status", **manager)["active"]
    wait_until(lambda: landed_titles(origin) == ["first"], within_s=120)


@needs_systemd
@pytest.mark.full
@pytest.mark.timeout(300)
def test_a_running_node_is_handed_over_and_removal_takes_only_the_worker(
    running: Machine, manager: dict[str, str], tmp_path: Path
) -> None:
    shop, before, link = set_up(make_origin(tmp_path)), running.pid, tmp_path / "fnm_multishells"
    link.symlink_to(tmp_path / "node-22")
    running.ok("service", "install", cwd=shop, **{**manager, "PATH": f"{link}:{manager['PATH']}"})
    assert running.ok("status")["running"] and running.pid != before
    stored = ServiceFiles(running.home, "work-shop").load().environment["PATH"]
    assert stored.startswith(f"{tmp_path / 'node-22'}:")
    running.ok("setup", "--remove", cwd=shop, **manager)
    status = running.ok("service", "status", **manager)
    assert (status["active"], status["workers"]) == (True, [])


@needs_systemd
@pytest.mark.full
def test_the_node_comes_back_if_its_service_is_refused(
    running: Machine, manager: dict[str, str], tmp_path: Path
) -> None:
    script(tmp_path / "manager/systemctl", 'test "$2" = daemon-reload')
    run = running.run("service", "install", cwd=set_up(make_origin(tmp_path)), **manager)
    assert (run.returncode, running.ok("status")["running"]) == (1, True)


@pytest.mark.full
def test_a_service_that_cannot_start_is_a_warning(running: Machine, tmp_path: Path, monkeypatch):
    monkeypatch.setattr("cli.daemon.worker_service.FAILED_PAUSE_S", 0)
    files = ServiceFiles(running.home, "work-shop")
    files.save(Definition(str(tmp_path / "moved"), ["work"], {}))
    Supervisor(files, ["true"], threading.Event()).run()
    assert [cause["code"] for cause in running.ok("report")["causes"]] == ["service_failing"]
    for command in ("health", "doctor"):
        run = running.run(command, cwd=tmp_path)
        assert (run.returncode, "work-shop" in run.stderr) == (0, True), run
