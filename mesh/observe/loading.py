"""Loading a node's modules in a user's program, without the garbage collector's scans."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def collector_paused() -> Iterator[None]:
    """
    Pause the garbage collector during a block of imports, and leave it as the program had it.

    Imports create many objects and no garbage, so the collections that they trigger free nothing.
    """
    # Also if another thread has paused it. Disabling it again could come after that thread's end.
    if not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        gc.enable()
