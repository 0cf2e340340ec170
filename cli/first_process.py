"""
The duties of process 1, which `mesh` is in a container without an init.

The kernel makes process 1 the parent of every orphan, and an orphan that nobody waits for stays a
zombie. But a wait for any child could take the exit code of a program that the command has started
itself. So process 1 forks: the child runs the command, and the parent only passes signals on and
waits.
"""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from typing import Final, NoReturn

#: The command ignores these signals unless it has a handler for them, as process 1 would.
_HARMLESS: Final = frozenset({signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2})
_AWAITED: Final = _HARMLESS | {signal.SIGINT, signal.SIGTERM, signal.SIGCHLD}
#: A shell's exit code for a process that a signal has ended is this plus the signal's number.
_SIGNALLED: Final = 128


def fork_command() -> None:
    """Fork, and return only in the child. The parent reaps orphans, and exits with the child."""
    # If SIGCHLD were ignored, the kernel would discard the command's exit code.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED | {signal.SIGTTOU})
    if command := os.fork():
        _reap(command)
    _leave_process_group()
    for number in _HARMLESS:
        # Unlike SIG_IGN, a handler is not inherited by the programs that the command starts.
        if signal.getsignal(number) == signal.SIG_DFL:
            signal.signal(number, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _leave_process_group() -> None:
    """Keep a signal to the whole group, such as Ctrl-C, from reaching the command twice."""
    group = os.getpgrp()
    os.setpgid(0, 0)
    with suppress(OSError):  # There is no terminal.
        terminal = os.open("/dev/tty", os.O_RDWR)
        try:
            if os.tcgetpgrp(terminal) == group:
                os.tcsetpgrp(terminal, os.getpid())
        finally:
            os.close(terminal)


def _reap(command: int) -> NoReturn:
    while True:
        if (number := signal.sigwait(_AWAITED)) != signal.SIGCHLD:
            os.kill(command, number)
            continue
        # One SIGCHLD may stand for several children.
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == command:
                code = os.waitstatus_to_exitcode(ended[1])
                os._exit(code if code >= 0 else _SIGNALLED - code)
