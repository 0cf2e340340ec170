"""Counts the function calls of many threads."""

from __future__ import annotations

import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from types import CodeType, FrameType
from typing import Final

#: The simulation of time, and the loads themselves, are no cost of a task.
_UNCOUNTED: Final = ("mesh/testing/", "time_machine/", "traceback.py", "tests/")


@cache
def _module_of(file: str) -> str:
    """Return the file's path within the folder from which it was imported."""
    folders = [
        Path(it).absolute() for it in sys.path if Path(file).is_relative_to(Path(it).absolute())
    ]
    return str(Path(file).relative_to(max(folders))) if folders else file


class CallCounter:
    """
    Counts the calls of the threads that start from now on.

    The call of a built-in function counts for its caller.
    """

    def __init__(self) -> None:
        self._calls = Counter[CodeType]()
        threading.setprofile(self._note)

    def _note(self, frame: FrameType, event: str, _: object) -> None:
        if event in {"call", "c_call"}:
            self._calls[frame.f_code] += 1

    def add_this_thread(self) -> None:
        sys.setprofile(self._note)

    def reset(self) -> None:
        self._calls = Counter()

    def calls(self) -> Counter[str]:
        """Return the calls since `reset`, by function."""
        found = Counter[str]()
        for code, count in list(self._calls.items()):
            module = _module_of(code.co_filename)
            if not module.startswith(_UNCOUNTED):
                found[f"{module}:{code.co_qualname}"] += count
        return found


@contextmanager
def counting() -> Iterator[CallCounter]:
    """Count the calls of this thread, and of those that start, only within the block."""
    counter = CallCounter()
    counter.add_this_thread()
    try:
        yield counter
    finally:
        sys.setprofile(None)
        threading.setprofile(None)
