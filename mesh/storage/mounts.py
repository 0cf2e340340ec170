"""
What a container's mounts mean for a node: a read-only root, or a home on a shared file system.

With a read-only root there is no temporary folder, so temporary files go into the home.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

#: Where Python and SQLite look for a temporary folder, after `TMPDIR`.
_TEMPORARY_FOLDERS: Final = ("/tmp", "/var/tmp", "/usr/tmp")  # noqa: S108 - only tested for access
#: The file systems of networks, and those by which a virtual machine sees its host's folders.
_SHARED_TYPES: Final = re.compile(
    r"nfs4?|cifs|smb3|smbfs|afpfs|webdav|9p|virtiofs|fakeowner|vboxsf|prl_fs"
    r"|lustre|gpfs|ceph|beegfs|fuse\.(grpcfuse|osxfs|sshfs|vmhgfs-fuse|glusterfs|gcsfuse)"
)
#: How gVisor and Kata give a container its own root folder.
_SANDBOX_ROOTS: Final = {(Path("/"), "9p"), (Path("/"), "virtiofs")}
_MOUNTS: Final = Path("/proc/self/mounts")
_ESCAPE: Final = re.compile(rb"\\([0-7]{3})")


def has_temporary_folder() -> bool:
    folders = (os.environ.get("TMPDIR", ""), *_TEMPORARY_FOLDERS)
    return any(os.access(folder, os.W_OK | os.X_OK) for folder in folders)


def temporary_folder(home: Path) -> Path | None:
    """Return a folder in *home* if the system has no temporary folder. Raises OSError."""
    if has_temporary_folder():
        return None
    folder = home / "tmp"
    folder.mkdir(mode=0o700, exist_ok=True)
    return folder


def shared_type(path: Path, *, besides_own_root: bool = False) -> str:
    """Return the type of the file system of a resolved *path*; empty unless it is shared."""
    above = [(folder, kind) for folder, kind in _mounts() if path.is_relative_to(folder)]
    # Of two mounts at one folder, the later one hides the earlier.
    folder, kind = max(reversed(above), key=lambda it: len(it[0].parts), default=(path, ""))
    is_own_root = besides_own_root and (folder, kind) in _SANDBOX_ROOTS
    return kind if _SHARED_TYPES.fullmatch(kind) and not is_own_root else ""


def shared_mount_warning(home: Path) -> str | None:
    """Name the risk if *home*, a resolved path, is on a shared or network file system."""
    if not (kind := shared_type(home)):
        return None
    return (
        f"the home {home} is on a shared or network file system ({kind}), where SQLite can corrupt "
        "the database or lose acknowledged writes; put it on a local disk or a container's volume: "
        "--home or MESH_HOME"
    )


def _mounts() -> Iterator[tuple[Path, str]]:
    """Yield the folder and the type of each mount, oldest first."""
    if sys.platform == "darwin":
        import psutil  # noqa: PLC0415 - installed only there

        yield from ((Path(it.mountpoint), it.fstype) for it in psutil.disk_partitions(all=True))
    with suppress(OSError):
        for line in _MOUNTS.read_bytes().splitlines():
            _, escaped, kind, *_ = line.split(b" ")
            folder = _ESCAPE.sub(lambda it: bytes([int(it[1], 8)]), escaped)
            yield Path(os.fsdecode(folder)), os.fsdecode(kind)
