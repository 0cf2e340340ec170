"""A start that replays the whole log, as after an upgrade, reports its progress."""

from __future__ import annotations

import shutil
import socket
from pathlib import Path

import pytest

from cli.app import App
from cli.daemon import spawn
from cli.daemon.main import Options
from cli.daemon.spawn import launch
from mesh.core.progress import REPORT_EVERY
from mesh.core.records import PutSnapshot
from mesh.storage import SqliteStore
from tests.bench.aged import aged

PASSES = ["reading the log (1/3)", "checking permissions (2/3)", "building the state (3/3)"]


@pytest.fixture(scope="module")
def unsaved(tmp_path_factory: pytest.TempPathFactory) -> Path:
    home = aged(tmp_path_factory.mktemp("unsaved") / "one", REPORT_EVERY)
    with SqliteStore(home / "mesh.db") as store:
        store.commit([PutSnapshot(0, b"")])
    return home


@pytest.mark.full
def test_command_and_service_manager_get_progress_and_the_next_start_is_fast(
    unsaved: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = shutil.copytree(unsaved, tmp_path / "one")

    def start_and_kill() -> list[str]:
        shown: list[str] = []
        launched = launch(str(home))
        monkeypatch.setattr(spawn, "launch", lambda _: launched)
        with launched[0] as node:
            try:
                assert spawn.start(Options(str(home), mdns=False), shown.append)["pid"] == node.pid
            finally:
                node.kill()
        return shown

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(30)
        monkeypatch.setenv("NOTIFY_SOCKET", manager.getsockname())
        shown = start_and_kill()
        notifications = [manager.recv(4096).decode().removeprefix("STATUS=") for _ in range(4)]
    assert [text.partition(": 4,096 of ")[0] for text in notifications[:3]] == PASSES
    assert notifications[3].startswith("saving a snapshot")
    # Of lines that arrive together, the command shows only the last.
    assert shown and set(shown) <= set(notifications)
    assert start_and_kill() == []


@pytest.mark.full
def test_command_without_a_node_shows_progress(
    unsaved: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # On a slow machine, the search index would report its progress too.
    monkeypatch.setattr("mesh.features.index.waiting.PROGRESS_S", 3_600.0)
    app, shown = App(), list[str]()
    app.set_home(shutil.copytree(unsaved, tmp_path / "one"))
    monkeypatch.setattr(App, "progress", lambda _, text: shown.append(text))
    assert app.call("status")["node_id"]
    assert [text.partition(":")[0] for text in shown] == PASSES
