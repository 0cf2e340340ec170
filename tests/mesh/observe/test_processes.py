"""Process inspection on systems without /proc."""

from __future__ import annotations

import os
from importlib import import_module
from pathlib import Path

import pytest

from mesh.observe import processes


@pytest.fixture(autouse=True)
def _without_proc(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(processes, "_has_proc", lambda: False)
    monkeypatch.setattr(processes, "_read", lambda *_: None)


def own_entry() -> processes.TableEntry:
    return next(entry for entry in processes.process_table() if entry.pid == os.getpid())


def test_identity_does_not_depend_on_the_time_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "CET-1")
    process = processes.identity(os.getpid())
    monkeypatch.setenv("TZ", "EST5")
    assert processes.is_running(process)
    assert own_entry()[:3] == (os.getpid(), os.getppid(), os.getsid(0))


def test_psutil_provides_identity_environment_and_usage() -> None:
    assert processes.is_running(processes.identity(os.getpid()))
    assert own_entry()[:3] == (os.getpid(), os.getppid(), os.getsid(0))
    name, value = next(iter(import_module("psutil").Process().environ().items()))
    assert processes.has_variable(os.getpid(), f"{name}={value}")
    assert not processes.has_variable(os.getpid(), f"{name}={value}x")
    own = processes.identity(os.getpid())
    assert (processes.user_of(own), processes.folder_of(own)) == (os.geteuid(), str(Path.cwd()))
    usage = processes.usage(os.getpid())
    assert usage is not None and usage.memory_bytes > 0
