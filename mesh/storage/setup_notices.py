"""
What this machine's clones have yet to accept of their project files: a file each, in the home.

Workers write them, `mesh setup` deletes them, and the node tells the other machines.
"""

from __future__ import annotations

import hashlib
import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

FOLDER: Final = "setup-notices"
#: A clone may never run a worker again, so a notice that none renews lasts for a long weekend.
LIFETIME_MS: Final = 3 * 86_400_000


class Notice(NamedTuple):
    """Why a clone does not use the target's project file, and the next step."""

    message: str
    hint: str


def path_of(home: Path, clone: Path) -> Path:
    return home.absolute() / FOLDER / hashlib.sha256(os.fsencode(clone)).hexdigest()[:16]


def write(path: Path, notice: Notice | None, now_ms: int) -> None:
    """Store or delete a notice. Raises OSError."""
    if notice is None:
        path.unlink(missing_ok=True)
    else:
        path.parent.mkdir(mode=0o700, exist_ok=True)
        path.write_text(json.dumps([*notice, now_ms]))


def current(home: Path, now_ms: int) -> list[Notice]:
    found = []
    for path in sorted((home / FOLDER).glob("*")):
        with suppress(OSError, ValueError):
            match json.loads(path.read_bytes()):
                case [str(message), str(hint), int(at_ms)] if now_ms - at_ms < LIFETIME_MS:
                    found.append(Notice(message, hint))
    return found
