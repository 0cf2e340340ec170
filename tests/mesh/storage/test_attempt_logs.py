"""Attempt logs: their size limits and their lifetime."""

from __future__ import annotations

import os
import time
from contextlib import closing
from pathlib import Path

import pytest

from mesh.storage import attempt_logs
from mesh.storage.attempt_logs import LogWriter, attempts_of, is_being_written, log_path, prune


def test_long_log_keeps_its_beginning_and_its_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(attempt_logs, "HEAD_BYTES_MAX", 8)
    monkeypatch.setattr(attempt_logs, "TAIL_BYTES_MAX", 4)
    path = log_path(tmp_path, "task", 1)
    with closing(LogWriter(path)) as log:
        for number in range(100):
            log.write(f"{number:03}\n")
        assert is_being_written(path)
    assert not is_being_written(path)
    assert path.read_text() == "000\n001\n\n[388 bytes of output omitted]\n099\n"


def test_unwritable_log_does_not_raise(tmp_path: Path) -> None:
    (tmp_path / attempt_logs.FOLDER).touch()
    with closing(LogWriter(log_path(tmp_path, "task", 1))) as log:
        log.write("lost")
    assert attempts_of(tmp_path, "task") == []


def test_oldest_finished_logs_are_pruned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attempt_logs, "TOTAL_BYTES_MAX", 10)
    now_s = time.time()
    logs = {attempt: LogWriter(log_path(tmp_path, "task", attempt)) for attempt in (1, 2, 3, 4)}
    for attempt, log in logs.items():
        log.write("12345")
        os.utime(log_path(tmp_path, "task", attempt), (now_s, now_s - 10 + attempt))
        if attempt > 1:
            log.close()
    prune(tmp_path, now_s)
    assert attempts_of(tmp_path, "task") == [1, 3, 4]
    logs[1].close()
    prune(tmp_path, now_s + (attempt_logs.KEEP_DAYS + 1) * 86_400)
    assert list((tmp_path / attempt_logs.FOLDER).iterdir()) == []
