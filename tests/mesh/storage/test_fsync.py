"""`full_fsync` against a stand-in for the `fcntl` of macOS."""

from __future__ import annotations

import errno
import os
from types import SimpleNamespace

import pytest

from mesh.storage import fsync


def sync_on_macos(monkeypatch: pytest.MonkeyPatch, error: int | None) -> list[str]:
    calls: list[str] = []

    def control(_descriptor: int, _command: int) -> None:
        calls.append("F_FULLFSYNC")
        if error is not None:
            raise OSError(error, os.strerror(error))

    monkeypatch.setattr(fsync, "fcntl", SimpleNamespace(F_FULLFSYNC=51, fcntl=control))
    monkeypatch.setattr(fsync, "os", SimpleNamespace(fsync=lambda _: calls.append("fsync")))
    fsync.full_fsync(3)
    return calls


def test_macos_flushes_the_drive_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    assert sync_on_macos(monkeypatch, None) == ["F_FULLFSYNC"]


def test_an_unsupported_file_system_falls_back_to_fsync(monkeypatch: pytest.MonkeyPatch) -> None:
    assert sync_on_macos(monkeypatch, errno.ENOTSUP) == ["F_FULLFSYNC", "fsync"]


def test_an_io_error_is_not_hidden_by_the_fallback(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        sync_on_macos(monkeypatch, errno.EIO)
