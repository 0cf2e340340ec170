"""
Crash points: named places where a test can kill this process to check what survives.

`MESH_CRASH_AT=after_commit:3` sends the process SIGKILL the third time that it reaches
`after_commit`. Nothing is flushed and no handler runs. If the variable is unset, `reach` does
nothing.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from typing import Final

VARIABLE: Final = "MESH_CRASH_AT"
NAMES: Final = (
    "before_engine",
    "after_engine",
    "before_commit",
    "in_commit",
    "after_commit",
    "after_committed",
    "before_send",
    "after_send",
    "before_emit",
    "after_emit",
    "before_reply",
    "after_reply",
    "after_batch",
)
#: The steps of a pruning, in order.
PRUNING_NAMES: Final = (
    "pruning_begun",
    "pruning_built",
    "pruning_synced",
    "pruning_closed",
    "pruning_renamed",
    "pruning_reopened",
)
#: The steps in which a redaction replaces the search index, in order.
REDACTION_NAMES: Final = ("redaction_begun", "redaction_copied", "redaction_renamed")


def _ignore(name: str) -> None:
    del name


def parse(setting: str) -> tuple[str, int]:
    """
    Parse the `name:count` setting that makes a test kill this process at a named point in the code.

    The process is killed the *count*-th time that it reaches that point; the default is 1.

    Raises:
        ValueError: The name or count is invalid, so the test would never crash.
    """
    name, _, count = setting.partition(":")
    if name not in NAMES + PRUNING_NAMES + REDACTION_NAMES:
        raise ValueError(
            f"{VARIABLE}={setting!r}: unknown crash point {name!r}; use one of {NAMES}"
        )
    times = int(count or "1")
    if times < 1:
        raise ValueError(f"{VARIABLE}={setting!r}: the count must be at least 1")
    return name, times


def crash_after(
    name: str, times: int, *, die: Callable[[], None] | None = None
) -> Callable[[str], None]:
    """
    Return a hook for crash tests, which the code calls with the name of each point it reaches.

    The *times*-th time that the hook is called with *name*, it calls *die*, which by default kills
    this process.
    """
    left = times

    def reach(point: str) -> None:
        nonlocal left
        if point == name:
            left -= 1
            if left == 0:
                (die or _kill)()

    return reach


def _kill() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


_setting = os.environ.get(VARIABLE, "")
reach: Final[Callable[[str], None]] = crash_after(*parse(_setting)) if _setting else _ignore
is_armed: Final = bool(_setting)
