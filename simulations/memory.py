"""The memory that a simulation has needed."""

from __future__ import annotations

import resource
import sys


def own_peak_memory() -> int:
    """Return the most resident memory that this process has had, in bytes."""
    # Linux counts KiB, and macOS bytes.
    unit = 1 if sys.platform == "darwin" else 1_024
    return unit * resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
