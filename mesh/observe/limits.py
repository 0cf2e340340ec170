"""This process's limit on open files."""

from __future__ import annotations

import resource
from contextlib import suppress
from typing import Final

#: 32 jobs use 166 descriptors, and macOS allows 256 unless asked. It grants at most 10,240.
OPEN_FILES: Final = 4_096


def raise_open_files_limit() -> None:
    """Allow `OPEN_FILES` descriptors, as far as the hard limit does. Commands inherit that."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = OPEN_FILES if hard == resource.RLIM_INFINITY else min(OPEN_FILES, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        with suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
