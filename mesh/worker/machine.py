"""Telling the trouble of a worker's machine from the fault of a task."""

from __future__ import annotations

import errno
import re
import shutil
from pathlib import Path
from typing import Final

from mesh.core.errors import Unavailable
from mesh.runs.outcomes import Fault, Outcome, Report

#: A disk with less free space counts as full. A guess.
_FREE_BYTES_MIN: Final = 1024 * 1024
_FULL: Final = re.compile(r"no space left on device|disk quota exceeded|ENOSPC", re.IGNORECASE)
_EXHAUSTED: Final = frozenset(
    {
        *(errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO),
        *(errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN),
    }
)


class MachineTrouble(Unavailable):
    """A step failed for a reason of this machine, which says nothing about a task or a server."""


def trouble(reason: str) -> Report:
    """Return the report that releases a task and pauses the worker, however often it comes."""
    return Report(Outcome.WORKER_FAILED, reason, Fault.MACHINE)


def is_trouble(error: Exception) -> bool:
    """Whether *error* is the machine's, whatever a task's command has done to its files."""
    return isinstance(error, MachineTrouble) or (
        isinstance(error, OSError) and error.errno in _EXHAUSTED
    )


def could_be_the_tasks(error: OSError) -> bool:
    """Whether a task can cause *error* at its start: by its size, or by a script that it edits."""
    name = error.filename
    is_in_checkout = isinstance(name, str) and "/" in name and not name.startswith("/")
    return not is_trouble(error) and (
        is_in_checkout or error.errno in {errno.E2BIG, errno.ENAMETOOLONG}
    )


def ran_out_of_space(output: str, folder: Path) -> bool:
    """Whether a command says that the disk is full, and that of its *folder* really is."""
    return bool(_FULL.search(output)) and is_full(folder)


def is_full(folder: Path) -> bool:
    """Whether the disk of *folder* is full. Some file systems report no size at all."""
    try:
        usage = shutil.disk_usage(folder)
    except OSError:
        return False
    return usage.total > 0 and usage.free < _FREE_BYTES_MIN
