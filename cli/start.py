"""
The entry point of `mesh`.

It installs the interrupt handler before importing anything else, so that Ctrl-C ends the command
cleanly even while it is loading.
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
    """Run the `mesh` program: install the Ctrl-C handler, then import and run the command."""
    interrupts.install()
    if os.getpid() == 1:
        from cli.first_process import fork_command  # noqa: PLC0415 - only in a container

        fork_command()
    from cli import main as command  # noqa: PLC0415 - after the above

    try:
        command.main()
    finally:
        interrupts.ignore()
        threads = sys.modules.get("threading")
        if threads is None or (threads.active_count() == 1 and "trio" not in sys.modules):
            _exit_fast(sys.exc_info()[1])


def _exit_fast(reason: BaseException | None) -> None:
    """
    Exit at once if *reason* is a SystemExit, skipping the slow interpreter shutdown.

    That shutdown would take a tenth of a short command's time.
    """
    if isinstance(reason, SystemExit) and isinstance(reason.code, int):
        atexit._run_exitfuncs()  # noqa: SLF001 - as Python does at exit
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(OSError, ValueError):
                stream.flush()
        os._exit(reason.code)
