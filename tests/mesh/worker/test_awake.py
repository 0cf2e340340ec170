"""Keeping the machine awake."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from mesh.worker import awake
from tests.waiting import wait_until


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(awake, "POLL_S", 0.01)
    monkeypatch.setattr(awake, "LINGER_S", 0.5)


def test_the_first_inhibitor_that_works_is_held_while_there_is_work(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    held, work, notes = tmp_path / "held", threading.Event(), []
    commands = [("no-such-program",), ("false",), ("sh", "-c", f"touch {held}; cat; rm {held}")]
    monkeypatch.setattr(awake, "inhibitors", lambda: commands)
    with awake.kept_awake(work.is_set, notes.append):
        work.set()
        wait_until(held.exists, within_s=120)
        work.clear()
        wait_until(lambda: not held.exists(), within_s=120)
        work.set()
        wait_until(held.exists, within_s=120)
    wait_until(lambda: not held.exists(), within_s=120)
    assert notes == []


def test_a_refusal_is_noted_once(monkeypatch: pytest.MonkeyPatch) -> None:
    notes: list[str] = []
    monkeypatch.setattr(awake, "inhibitors", lambda: [("sh", "-c", "echo Access denied >&2")])
    with awake.kept_awake(lambda: True, notes.append):
        wait_until(lambda: notes, within_s=120)
    assert notes == ["this machine may go to sleep: sh failed: Access denied"]
