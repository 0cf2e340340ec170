"""An origin, a mesh, and workers in clones of their own."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from mesh.worker.git.attempts import checkpoints
from mesh.worker.git.remotes import server_link
from mesh.worker.landing import lander, publishing
from mesh.worker.queue import schedule
from mesh.worker.shell import Shell
from tests.mesh.worker.git.projects import (
    ENVIRONMENT,
    Nodes,
    Worker,
    clone,
    make_origin,
    running_nodes,
)

Workers = Callable[..., Worker]


@pytest.fixture(autouse=True)
def _isolated_without_retry_delays(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name, value in ENVIRONMENT.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(schedule, "RETRY_S", 0.0)
    monkeypatch.setattr(lander, "WATCH_S", 0.0)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(server_link, "RETRY_S", 0.0)
    monkeypatch.setattr(server_link, "RETRY_FACTOR", 0)
    monkeypatch.setattr(publishing, "RETRY_S", 0.0)
    monkeypatch.setattr(checkpoints, "PAUSE_S", 0.0)
    monkeypatch.setattr(checkpoints, "COST_FACTOR", 0)


@pytest.fixture
def origin(tmp_path: Path) -> Path:
    return make_origin(tmp_path)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with running_nodes(tmp_path / "homes") as running:
        yield running


@pytest.fixture
def worker(origin: Path, nodes: Nodes) -> Iterator[Workers]:
    """Make a worker with a session and a clone of that name; the options are `GitSettings`."""
    with ExitStack() as shells:

        def make(name: str = "one", node: str = "anna", **options: Any) -> Worker:
            folder = origin.parent / name
            folder = folder if folder.exists() else clone(origin, name)
            shell = shells.enter_context(closing(Shell(options.get("check_timeout", 60))))
            return Worker.of(nodes.client(name, node), folder, shell, **options)

        yield make
