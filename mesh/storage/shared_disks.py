"""
A home or task file on a shared file system, where SQLite is safe only on one host at a time.

Locks do not reach the other hosts on every such file system. So each process that has the database
open keeps a *mark* beside it, a file that it rewrites every few seconds. A process first writes its
own mark and then looks for others, so of two that start together, at least one sees the other.
"""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.core.errors import Precondition
from mesh.storage.mounts import shared_type

ALLOW: Final = "MESH_ALLOW_SHARED_DISK"
#: A mark that has not been rewritten for this long is left from a crash. A guess.
STALE_S: Final = 60
_RENEWAL_S: Final = STALE_S / 6
#: A process that was only suspended goes on with its mark, so a stale one is kept this long.
_KEPT_S: Final = 86_400
_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
_NAME_BYTES_MAX: Final = 256


def refuse_new(path: Path, noun: str, *, remedy: str) -> None:
    """Raise Precondition if the home or task file *path* would be on a shared file system."""
    kind = shared_type(path.resolve(), besides_own_root=True)
    if kind and os.environ.get(ALLOW) != "1":
        raise Precondition(
            f"the new {noun} {path} would be on a shared or network file system ({kind}), where "
            "SQLite can lose acknowledged writes",
            hint=f"{remedy}; or, if only one machine will use it, set {ALLOW}=1",
        )


class Mark:
    """This process's sign to other hosts that it has a database open."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._pid = os.getpid()
        self._is_removed = threading.Event()
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
        self._renewal = threading.Thread(target=self._renew, name="mesh mark", daemon=True)
        self._write()
        self._renewal.start()

    @classmethod
    def of(cls, database: Path) -> Mark | None:
        """
        Mark *database*, a resolved path, as open. Return None if it needs or can take no mark.

        Raises:
            Precondition: Another host has it open.
        """
        if not shared_type(database):
            return None
        prefix = f"{database.name}-open-"
        try:
            own = f"{prefix}{_view_of(database.parent)}-"
            mark = cls(database.with_name(own + os.urandom(4).hex()))
        except OSError:
            return None
        try:
            if (host := mark._other_host(prefix, own)) is not None:
                raise Precondition(  # noqa: TRY301 - the mark is removed as after any failure
                    f"{database} is on a shared file system, and is open on the host {host}; two "
                    "hosts would lose each other's writes",
                    hint=f"close it there; if that host has crashed, try again in {STALE_S} s",
                )
        except BaseException:
            mark.remove()
            raise
        return mark

    def remove(self) -> None:
        """Further calls have no effect, and neither has one in a forked process."""
        if self._pid == os.getpid() and not self._is_removed.is_set():
            self._is_removed.set()
            self._renewal.join()
            with suppress(OSError):
                os.close(self._descriptor)
                self._path.unlink()

    def _write(self) -> None:
        # A write takes its time from the server's clock, which all hosts share.
        with suppress(OSError):
            os.pwrite(self._descriptor, os.fsencode(os.uname().nodename), 0)
            os.fsync(self._descriptor)

    def _renew(self) -> None:
        while not self._is_removed.wait(_RENEWAL_S):
            self._write()

    def _other_host(self, prefix: str, own: str) -> str | None:
        """Name a host with a current mark. Old marks are deleted."""
        now_s = os.fstat(self._descriptor).st_mtime
        for path in self._path.parent.iterdir():
            if not path.name.startswith(prefix):
                continue
            # Opening a file makes a client of NFS ask the server for its time.
            with suppress(OSError), path.open("rb") as file:
                age_s = now_s - os.fstat(file.fileno()).st_mtime
                if age_s > _KEPT_S:
                    path.unlink()
                elif age_s <= STALE_S and not path.name.startswith(own):
                    return file.read(_NAME_BYTES_MAX).decode(errors="replace") or "(unknown)"
        return None


def _view_of(folder: Path) -> str:
    """Name this kernel's mount of *folder*. Processes with one view share its locks and memory."""
    kernel = os.uname().nodename
    with suppress(OSError):
        kernel = _BOOT_ID.read_text().strip()
    return f"{kernel}.{folder.stat().st_dev}"
