"""
The worker's only source of time, and of everything that makes one of its threads wait for another.

The simulated nights pass in a clock whose time is virtual and whose threads take turns. Code that
bypasses the clock to sleep, or to wait for a thread, would stop such a night.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final


class Clock:
    """The machine's own time and threads."""

    def now(self) -> float:
        """Return monotonic seconds."""
        return time.monotonic()

    def wall(self) -> float:
        """Return Unix seconds."""
        return time.time()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def event(self) -> threading.Event:
        return threading.Event()

    def lock(self) -> threading.Lock:
        """Return a lock that may be held while waiting for the node, git, the forge or time."""
        return threading.Lock()

    def start(self, target: Callable[[], object]) -> threading.Thread:
        """Run *target* in a thread that does not keep the process alive."""
        thread = threading.Thread(target=target, daemon=True)
        thread.start()
        return thread


SYSTEM: Final = Clock()
