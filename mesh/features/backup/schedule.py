"""Back-ups that a node makes by itself: one each hour, each kept for seven days."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import trio

from capability.keys import SeedSigner
from mesh.core.effects import Log
from mesh.core.errors import MeshError
from mesh.node.backup import back_up
from mesh.node.node import Node
from mesh.storage import Home

PERIOD_S: Final = 3_600.0
KEPT_S: Final = 7 * 86_400.0
#: After a failure, such as a disk that is full or not there.
AGAIN_S: Final = 600.0
#: Older than this, the last one is called late.
LATE_S: Final = 2 * PERIOD_S
ENDING: Final = ".backup"
_STAMP: Final = "%Y%m%dT%H%M%SZ"


async def back_up_hourly(
    node: Node, folder: Path, passphrase_file: Callable[[], str] = str
) -> None:
    """
    Keep back-ups of *node* in *folder*, for as long as it runs.

    *passphrase_file* says where the passphrase is then, if they are to be sealed.
    """
    while True:
        now_s = node.now().wall_ms / 1000
        try:
            wait_s = await trio.to_thread.run_sync(_wait_s, node, folder, now_s)
            if wait_s <= 0:
                await trio.to_thread.run_sync(_make, node, folder, now_s, passphrase_file())
                wait_s = PERIOD_S
        except (MeshError, OSError) as error:
            node.log(Log("error", "backup.failed", (("error", str(error)),)))
            wait_s = AGAIN_S
        await trio.sleep(wait_s)


def made(folder: Path, node_id: str) -> list[Path]:
    """The back-ups of one node, oldest first. Raises OSError if the folder is not there."""
    begins = f"{node_id[:8]}-"
    found = (path for path in folder.iterdir() if path.name.startswith(begins))
    return sorted(path for path in found if path.name.endswith(ENDING))


def newest_age_s(folder: Path, home: Home) -> float | None:
    """How old the last one of *home* is. Raises OSError if the folder is not there."""
    known = made(folder, SeedSigner(home.seed()).public.hex())
    return time.time() - known[-1].stat().st_mtime if known else None


def _wait_s(node: Node, folder: Path, now_s: float) -> float:
    """Until the next one is due: a node that starts often makes no more of them."""
    known = made(folder, node.node_key.hex())
    age_s = now_s - known[-1].stat().st_mtime if known else PERIOD_S
    # A clock that was set back shall not put it off for a year.
    return PERIOD_S - age_s if 0 <= age_s < PERIOD_S else 0.0


def _make(node: Node, folder: Path, now_s: float, passphrase_file: str) -> None:
    stamp = time.strftime(_STAMP, time.gmtime(now_s))
    name = f"{node.node_key.hex()[:8]}-{stamp}{ENDING}"
    secret = Path(passphrase_file) if passphrase_file else None
    done = back_up(node.home, folder / name, round(now_s * 1000), passphrase_file=secret)
    _remove_old(made(folder, node.node_key.hex()), now_s)
    fields = (("file", str(done.path)), ("bytes", done.size), ("entries", done.entries))
    node.log(Log("info", "backup.made", fields))


def _remove_old(known: Sequence[Path], now_s: float) -> None:
    # The newest stays whatever its age, and old ones go only when there is a new one.
    for path in known[:-1]:
        if now_s - path.stat().st_mtime > KEPT_S:
            path.unlink(missing_ok=True)
