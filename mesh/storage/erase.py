"""What `mesh leave` deletes from a home, apart from the current key and database."""

from __future__ import annotations

import math
import shutil
from pathlib import Path
from typing import Final

from mesh.storage import attempt_logs, blobs, local_agents, spool

#: The last two are left by an interrupted backup and restore.
_FOLDERS: Final = (blobs.FOLDER, attempt_logs.FOLDER, spool.FOLDER, "backup.part", "restoring")
#: What repairs and key changes set aside or leave unfinished. Other names may be the user's own.
_FILES: Final = (
    "identity.key.old-*",
    "identity.key.next",
    "mesh.db.old-*",
    "mesh.db.damaged-*",
    "mesh.db.new*",
    "mesh.db.part",
    "mesh.db.pruning*",
    "index.db.check*",
    "index.db.pruning*",
    "index.db.redacting*",
    "pruned-files",
)


def delete_remains(home: Path) -> list[Path]:
    """Delete stored files, logs, and earlier keys and databases; return those that remain."""
    local_agents.prune(home, (), math.inf)
    for folder in _FOLDERS:
        shutil.rmtree(home / folder, ignore_errors=True)
    remaining = [home / folder for folder in _FOLDERS if (home / folder).exists()]
    for path in [path for pattern in _FILES for path in home.glob(pattern)]:
        try:
            path.unlink(missing_ok=True)
        except OSError:
            remaining.append(path)
    return remaining
