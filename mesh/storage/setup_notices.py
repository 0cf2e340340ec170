"""
What is amiss in this machine's set-up: a file each, in the home. The node tells other machines.

There is a folder for clones that have yet to accept a project file, one for services that fail, and
one for alert channels that do.
"""

from __future__ import annotations

import hashlib
import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

FOLDER: Final = "setup-notices"
SERVICES: Final = "service-notices"
CHANNELS: Final = "channel-notices"
#: A clone may never run a worker again, so a notice that none renews lasts for a long weekend.
LIFETIME_MS: Final = 3 * 86_400_000


class Notice(NamedTuple):
    """What is amiss, and the next step."""

    message: str
    hint: str


def path_of(home: Path, subject: Path | str, folder: str = FOLDER) -> Path:
    return home.absolute() / folder / hashlib.sha256(os.fsencode(subject)).hexdigest()[:16]


def write(path: Path, notice: Notice | None, now_ms: int) -> None:
    """Store or delete a notice. Raises OSError."""
    if notice is None:
        path.unlink(missing_ok=True)
    else:
        path.parent.mkdir(mode=0o700, exist_ok=True)
        path.write_text(json.dumps([*notice, now_ms]))


def current(home: Path, now_ms: int, folder: str = FOLDER) -> list[Notice]:
    found = []
    for path in sorted((home / folder).glob("*")):
        with suppress(OSError, ValueError):
            match json.loads(path.read_bytes()):
                case [str(message), str(hint), int(at_ms)] if now_ms - at_ms < LIFETIME_MS:
                    found.append(Notice(message, hint))
    return found
