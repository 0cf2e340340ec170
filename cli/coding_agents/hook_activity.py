"""
Which hooks of coding agents are set up on this machine, and when each was heard last.

A file for each in the home, `hooks/AGENT/EVENT`: its time is when. So a hook that an agent drops in
silence is found, and to note one costs no more than to touch a file.
"""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.features.coding_agents.hook_formats import moment_of

#: Names the folders in which an agent was set up, one a line.
PLACES: Final = "places"
#: Its time is when the node last let a hook wait in vain, and so long no other one waits.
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
    """Whether the node has just let a hook wait in vain."""
    with suppress(FileNotFoundError):
        return 0 <= time.time() - (home / "hooks" / _LATE).stat().st_mtime < _LATE_S
    return False


def note_late(home: Path) -> None:
    """Note that the node has. Raises OSError."""
    (home / "hooks" / _LATE).touch()


def set_up(home: Path, agent: str, place: Path, *, is_there: bool) -> None:
    """Note that *agent* is set up in the folder *place*, or is not any more."""
    notes = home / "hooks" / agent / PLACES
    before = notes.read_text().splitlines() if notes.exists() else []
    now = [each for each in before if each != str(place)] + [str(place)] * is_there
    notes.parent.mkdir(parents=True, exist_ok=True)
    if now:
        notes.write_text("\n".join(now) + "\n")
    else:
        notes.unlink(missing_ok=True)
