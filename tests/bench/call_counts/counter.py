"""Counts the function calls of many threads."""

from __future__ import annotations

import cProfile
import gc
import sys
import threading
from collections import Counter
from functools import cache
from pathlib import Path
from typing import Any, Final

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
    """Counts the calls of the threads that start from now on. It needs Python 3.11's profiler."""

    def __init__(self) -> None:
        self._profiles: list[cProfile.Profile] = []
        self._before: list[Any] = []
        threading.setprofile(lambda *_: self.add_this_thread())

    def add_this_thread(self) -> None:
        profile = cProfile.Profile()
        self._profiles.append(profile)
        profile.enable()

    def reset(self) -> None:
        self._before = self._entries()

    def calls(self) -> Counter[str]:
        """Return the calls since `reset`, by function."""
        now = self._entries()
        return _by_function(now) - _by_function(self._before)

    def _entries(self) -> list[Any]:
        # A finalizer's calls would reorder the tree that `getstats` walks, which would then skip
        # some entries and repeat others.
        gc.disable()
        try:
            return [entry for profile in self._profiles for entry in profile.getstats()]
        finally:
            gc.enable()


def _by_function(entries: list[Any]) -> Counter[str]:
    """Add up a profiler's entries. The call of a built-in function counts for its caller."""
    found = Counter[str]()
    for entry in entries:
        if isinstance(entry.code, str):
            continue
        module = _module_of(entry.code.co_filename)
        if not module.startswith(_UNCOUNTED):
            built_in = sum(it.callcount for it in entry.calls or () if isinstance(it.code, str))
            found[f"{module}:{entry.code.co_qualname}"] += entry.callcount + built_in
    return found
