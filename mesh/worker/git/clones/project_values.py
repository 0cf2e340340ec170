"""
The values of the project file that are in force in a clone, as a layer below git's configuration.

`mesh.worker.project` writes them. They are in the git directory, so no commit can change them.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from mesh.core.errors import Precondition
from mesh.worker.git.clones.process import Git

#: Relative to the git directory that all worktrees share.
STATE_FILE: Final = "mesh/accepted.json"


def read_state(common: Path) -> dict[str, Any] | None:
    """Return what the clone has accepted; None before `mesh setup`. Raises Precondition."""
    path = common / STATE_FILE
    try:
        state = json.loads(path.read_bytes())
        if isinstance(state["git"], dict) and isinstance(state["values"], dict):
            return dict(state)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError, ValueError, LookupError, TypeError:
        pass
    # Going on without it could mean without the sandbox and the check.
    raise Precondition(
        f"{path}, which has this clone's accepted settings, cannot be read",
        hint="delete it, and accept the project file again: mesh setup",
    )


def layered(common: Path, key: str, configured: Sequence[str]) -> list[str]:
    """
    Return the project's values for the git *key*, followed by those that git has *configured*.

    As between git's own files, the last value wins and lists add up. An empty value drops the
    project's.
    """
    state = read_state(common) if key.startswith("mesh.") and "" not in configured else None
    return [*(state["git"].get(key.lower(), ()) if state else ()), *configured]


def flag(git: Git, common: Path | None, key: str, *, default: bool = False) -> bool:
    """Return a key that is true or false. Raises GitError if git has another value."""
    fallback = [str(default), *(layered(common, key, ()) if common else ())][-1]
    return git("config", "--type=bool", f"--default={fallback}", key) == "true"
