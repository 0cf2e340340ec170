"""Process inspection on systems without /proc."""

from __future__ import annotations

import os
import shutil
from importlib import import_module

import pytest

from mesh.observe import processes


@pytest.fixture(autouse=True)
def _without_proc(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(processes, "_has_proc", lambda: False)
    monkeypatch.setattr(processes, "_read", lambda *_: None)


def own_entry() -> processes.TableEntry:
    return next(entry for entry in processes.process_table() if entry.pid == os.getpid())


@pytest.mark.skipif(shutil.which("ps") is None, reason="needs ps")
def test_identity_from_ps_does_not_depend_on_the_time_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(processes, "_psutil", lambda: None)
    monkeypatch.setenv("TZ", "CET-1")
    process = processes.identity(os.getpid())
    monkeypatch.setenv("TZ", "EST5")
    assert processes.is_running(process)
    assert own_entry() == (os.getpid(), os.getppid(), os.getsid(0))


def test_psutil_provides_identity_environment_and_usage(monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("psutil")
    monkeypatch.setattr(processes, "_psutil", lambda: import_module("psutil"))
    assert processes.is_running(processes.identity(os.getpid()))
    assert own_entry() == (os.getpid(), os.getppid(), os.getsid(0))
    name, value = next(iter(import_module("psutil").Process().environ().items()))
    assert processes.has_variable(os.getpid(), f"{name}={value}")
    assert not processes.has_variable(os.getpid(), f"{name}={value}x")
    usage = processes.usage(os.getpid())
    assert usage is not None and usage.memory_bytes > 0
