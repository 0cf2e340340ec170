"""Loading a node's modules: without the garbage collector's scans, and before an upgrade."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib import import_module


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


def load_lazy_modules() -> None:
    """Load the modules of `mesh` that a `lazy import` has put off, and those that they put off."""
    tried: set[str] = set()
    while names := {it for it in sys.lazy_modules.copy() if it.startswith("mesh.")} - tried:
        tried |= names
        for name in sorted(names):
            # The names that are imported from a module are listed too.
            with suppress(ModuleNotFoundError):
                import_module(name)
