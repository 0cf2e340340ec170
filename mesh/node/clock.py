"""The only source of `Now`: trio's clock for deadlines, and the wall clock for timestamps."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable
from typing import Final

import trio

from mesh.core.inputs import Now

type Clock = Callable[[], Now]

#: For tests: milliseconds to add to the wall clock in this process.
OFFSET_VARIABLE: Final = "MESH_TEST_CLOCK_OFFSET_MS"
_offset_ms: Final = int(os.environ.get(OFFSET_VARIABLE, "0"))


class _ThreadOffset(threading.local):
    """A further offset for the node on one thread; see `mesh.testing.Cluster.skew`."""

    ms = 0


THREAD_OFFSET: Final = _ThreadOffset()


def system_now() -> Now:
    """Return the current monotonic and wall-clock time. Must be called inside trio."""
    return Now(mono_ms=int(trio.current_time() * 1000), wall_ms=wall_ms())


def wall_ms() -> int:
    """Return milliseconds since the Unix epoch, by this machine's clock."""
    return time.time_ns() // 1_000_000 + _offset_ms + THREAD_OFFSET.ms
