"""
Where the `mesh` command begins: an interrupt ends it with one line, also while it is being loaded.

Nothing but this is imported before that is so.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import sys
from typing import NoReturn

from cli import interrupts

__all__ = ["main"]


def main() -> NoReturn:
    """Load the command and run it."""
    interrupts.install()
    if "up" in sys.argv or "join" in sys.argv:
        from cli.daemon.prefork import launch_ahead  # noqa: PLC0415 - for these alone

        # The command tries again, and says what is wrong.
        with contextlib.suppress(OSError):
            launch_ahead(sys.argv[1:])
    from cli import main as command  # noqa: PLC0415 - after the above

    try:
        command.main()
    finally:
        interrupts.ignore()
        threads = sys.modules.get("threading")
        if threads is None or (threads.active_count() == 1 and "trio" not in sys.modules):
            _leave(sys.exc_info()[1])


def _leave(reason: BaseException | None) -> None:
    """End at once: to take all modules down again is a tenth of a short command."""
    if isinstance(reason, SystemExit) and isinstance(reason.code, int):
        atexit._run_exitfuncs()  # noqa: SLF001 - as Python does it at its end
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(OSError, ValueError):
                stream.flush()
        os._exit(reason.code)
