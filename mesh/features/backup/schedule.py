"""Automatic backups: one every hour, each kept for seven days."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import trio

from capability.keys import SeedSigner
from mesh.core.effects import Log
from mesh.core.errors import MeshError
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.storage import Home
lazy from mesh.node.backup import back_up

PERIOD_S: Final = 3_600.0
RETENTION_S: Final = 7 * 86_400.0
#: The retry delay after a failure, such as a full or missing disk.
RETRY_S: Final = 600.0
#: The latest backup is overdue when it is older than this.
OVERDUE_S: Final = 2 * PERIOD_S
SUFFIX: Final = ".backup"
_TIMESTAMP_FORMAT: Final = "%Y%m%dT%H%M%SZ"


async def back_up_hourly(
    node: Node, folder: Path, passphrase_file: Callable[[], str] = str
) -> None:
    """
    Back up the node's home to *folder* every hour, until cancelled.

    *passphrase_file* is a function that returns the path of the file with the encryption
    passphrase, or "" for no encryption.
    """

    async def step() -> float:
        now_s = node.now().wall_ms / 1000
        try:
            if (wait_s := await trio.to_thread.run_sync(_wait_s, node, folder, now_s)) > 0:
                return wait_s
            await trio.to_thread.run_sync(_create_backup, node, folder, now_s, passphrase_file())
        except (MeshError, OSError) as error:
            node.log(Log("error", "backup.failed", (("error", str(error)),)))
            return RETRY_S
        return PERIOD_S

    await poll(node, "back-ups", step, PERIOD_S, starts_now=True)


def list_backups(folder: Path, node_id: str) -> list[Path]:
    """Return a node's backups, oldest first. Raises OSError if the folder is missing."""
    prefix = f"{node_id[:8]}-"
    paths = (path for path in folder.iterdir() if path.name.startswith(prefix))
    return sorted(path for path in paths if path.name.endswith(SUFFIX))


def newest_age_s(folder: Path, home: Home) -> float | None:
    """
    Return the age in seconds of the newest backup in *folder* of the node stored in *home*.

    Return None if there is no backup. Raise OSError if the folder is missing.
    """
    backups = list_backups(folder, SeedSigner(home.seed()).public.hex())
    return time.time() - backups[-1].stat().st_mtime if backups else None


def _wait_s(node: Node, folder: Path, now_s: float) -> float:
    """Return the seconds until the next hourly backup, judged by the age of the newest one."""
    backups = list_backups(folder, node.node_key.hex())
    age_s = now_s - backups[-1].stat().st_mtime if backups else PERIOD_S
    # A clock that was set back must not postpone the backup.
    return PERIOD_S - age_s if 0 <= age_s < PERIOD_S else 0.0


def _create_backup(node: Node, folder: Path, now_s: float, passphrase_file: str) -> None:
    stamp = time.strftime(_TIMESTAMP_FORMAT, time.gmtime(now_s))
    name = f"{node.node_key.hex()[:8]}-{stamp}{SUFFIX}"
    secret = Path(passphrase_file) if passphrase_file else None
    archive = back_up(node.home, folder / name, round(now_s * 1000), passphrase_file=secret)
    _remove_old(list_backups(folder, node.node_key.hex()), now_s)
    fields = (("file", str(archive.path)), ("bytes", archive.size), ("entries", archive.entries))
    node.log(Log("info", "backup.made", fields))


def _remove_old(backups: Sequence[Path], now_s: float) -> None:
    # Always keep the newest, and delete old backups only after making a new one.
    for path in backups[:-1]:
        if now_s - path.stat().st_mtime > RETENTION_S:
            path.unlink(missing_ok=True)
