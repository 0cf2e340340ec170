"""A measure of work that does not depend on the machine's load: the number of function calls."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import FrameType

from attrs import define

_IS_COUNTED = ContextVar("is_counted", default=False)


@define
class Work:
    """Counts function calls, including C functions; a walk or search makes some at each step."""

    calls: int = 0

    def _count(self, frame: FrameType, event: str, argument: object) -> None:
        self.calls += event in {"call", "c_call"} and _IS_COUNTED.get()


@contextmanager
def counted() -> Iterator[Work]:
    """
    Count the function calls of the block, and of the async tasks that it starts.

    Other tasks do not count, since the machine's load decides whether they run during the block.
    """
    work, before = Work(), sys.getprofile()
    token = _IS_COUNTED.set(True)
    sys.setprofile(work._count)
    try:
        yield work
    finally:
        sys.setprofile(before)
        _IS_COUNTED.reset(token)
