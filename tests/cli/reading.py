"""Reading a process's output as it arrives."""

from __future__ import annotations

import re
import time
from collections.abc import Callable

TIMEOUT_S = 30.0


def read_until(read: Callable[[], str], pattern: str) -> str:
    """Read until the output matches *pattern*, and return the output."""
    seen, deadline_s = "", time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline_s:
        seen += read()
        if re.search(pattern, seen):
            return seen
    raise AssertionError(f"no {pattern!r} in {seen!r}")
