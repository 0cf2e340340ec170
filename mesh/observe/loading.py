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
        # This moves the new objects to the oldest generation, which spares them two scans. It would
        # also release what the program has frozen itself, as a server does before it forks.
        if not gc.get_freeze_count():
            gc.freeze()
            gc.unfreeze()
        gc.enable()
