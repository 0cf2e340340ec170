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
    # Do nothing if the collector is off, even if another thread has only paused it. That thread may
    # enable it at any moment, and disabling it after that would leave it off.
    if not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        # Freezing and unfreezing moves the new objects to the oldest generation, which spares them
        # two scans. Skip this if the program has frozen objects itself, as a server does before it
        # forks, since those would be unfrozen too.
        if not gc.get_freeze_count():
            gc.freeze()
            gc.unfreeze()
        gc.enable()
