"""Process identity on macOS, where psutil shifts start times by every clock correction."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from mesh.observe import processes


def test_identity_survives_a_clock_correction(monkeypatch: pytest.MonkeyPatch) -> None:
    correction_s = 0

    def create_time(*, monotonic: bool = False) -> float:
        return 1.7e9 + (0 if monotonic else correction_s)

    def as_dict(_: object) -> dict:
        return {"ppid": 1, "status": "running", "create_time": create_time()}

    process = SimpleNamespace(
        as_dict=as_dict, cmdline=list, _proc=SimpleNamespace(create_time=create_time)
    )
    psutil = SimpleNamespace(Process=lambda _: process, Error=OSError, STATUS_ZOMBIE="zombie")
    monkeypatch.setattr(processes, "_has_proc", lambda: False)
    monkeypatch.setattr(processes, "_psutil", lambda: psutil)
    before = processes.identity(42)
    correction_s = 2
    assert processes.is_running(before)
