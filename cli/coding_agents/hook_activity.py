"""
A record of which coding agents are set up on this machine, and when each hook last ran.

The time is the modification time of `hooks/AGENT/EVENT` in the home. This reveals a hook that an
agent silently ignores, and costs only a `touch`.
"""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.features.coding_agents.hook_formats import moment_of

#: The file that lists the folders in which an agent was set up, one per line.
PLACES: Final = "places"
#: The file whose time is the last hook timeout, and how long hooks then skip the node.
_LATE: Final = "late"
_LATE_S: Final = 30.0


def hear(home: Path, agent: str, event: str) -> None:
    """Note that a hook was called. Raises OSError."""
    if not moment_of(event):
        return
    heard = home / "hooks" / agent / event
    try:
        heard.touch()
    except FileNotFoundError:
        heard.parent.mkdir(parents=True, exist_ok=True)
        heard.touch()


def is_late(home: Path) -> bool:
    """Whether a hook recently timed out waiting for the node."""
    with suppress(FileNotFoundError):
        return 0 <= time.time() - (home / "hooks" / _LATE).stat().st_mtime < _LATE_S
    return False


def note_late(home: Path) -> None:
    """Record a timeout. Raises OSError."""
    (home / "hooks" / _LATE).touch()


def set_up(home: Path, agent: str, place: Path, *, is_there: bool) -> None:
    """Record that *agent* is set up in the folder *place*, or no longer is."""
    notes = home / "hooks" / agent / PLACES
    before = notes.read_text().splitlines() if notes.exists() else []
    now = [each for each in before if each != str(place)] + [str(place)] * is_there
    notes.parent.mkdir(parents=True, exist_ok=True)
    if now:
        notes.write_text("\n".join(now) + "\n")
    else:
        notes.unlink(missing_ok=True)
