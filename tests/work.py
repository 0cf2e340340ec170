"""A measure of work that does not depend on the machine's load: the number of function calls."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

from attrs import define


@define
class Work:
    """Counts function calls, including C functions; a walk or search makes some at each step."""

    calls: int = 0

    def _count(self, frame: FrameType, event: str, argument: object) -> None:
        self.calls += event in {"call", "c_call"}


@contextmanager
def counted() -> Iterator[Work]:
    """Count this thread's function calls within the block."""
    work, before = Work(), sys.getprofile()
    sys.setprofile(work._count)
    try:
        yield work
    finally:
        sys.setprofile(before)
