"""
What the system does at SIGTERM, below the table of handlers that Python keeps.

`signal.getsignal` does not know a handler that C code has set, and `signal.signal` works only on
the main thread. An `Action` has neither limit, and restoring one leaves Python's table as it is.
"""

from __future__ import annotations

import signal
from collections.abc import Callable
from functools import cache, partial
from typing import Any, Final

from crdt.classes import frozen

#: More than the size of `struct sigaction`, which is 152 bytes on Linux and 16 on macOS.
_RECORD_BYTES: Final = 256


@frozen
class Action:
    """
    A copy of SIGTERM's action.

    Attributes:
        function: The address of the function in C that handles the signal; None for the default.
        record: The whole `struct sigaction`, since a handler also depends on its flags and mask.
    """

    function: int | None = None
    record: bytes = bytes(_RECORD_BYTES)

    @classmethod
    def current(cls) -> Action:
        ctypes, get_function, sigaction = _calls_of_c()
        record = ctypes.create_string_buffer(_RECORD_BYTES)
        sigaction(signal.SIGTERM, None, record)
        return cls(get_function(signal.SIGTERM), record.raw)

    @property
    def is_default(self) -> bool:
        return self.function is None

    def restore(self) -> None:
        """Make this the action."""
        _, _, sigaction = _calls_of_c()
        sigaction(signal.SIGTERM, self.record, None)

    def take(self) -> None:
        """Make this the action, and send the signal to the calling thread."""
        self.restore()
        signal.raise_signal(signal.SIGTERM)


def own_interrupter() -> Callable[[], None]:
    """
    Return a function that sends SIGTERM to the calling thread.

    A signal that is sent to the process may go to any thread, and would then not wake this one.
    """
    ctypes, _, _ = _calls_of_c()
    # Ask C for the thread's id, since under gevent `threading.get_ident` returns a greenlet's.
    get_thread = ctypes.PYFUNCTYPE(ctypes.c_ulong)(("PyThread_get_thread_ident", ctypes.pythonapi))
    return partial(signal.pthread_kill, get_thread(), signal.SIGTERM)


@cache
def _calls_of_c() -> tuple[Any, Any, Any]:
    """Return the module `ctypes`, and the functions `PyOS_getsig` and `sigaction`."""
    import ctypes  # noqa: PLC0415 - most async sessions do not need it

    getter = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)
    setter = ctypes.PYFUNCTYPE(ctypes.c_int, ctypes.c_int, ctypes.c_char_p, ctypes.c_char_p)
    get_function = getter(("PyOS_getsig", ctypes.pythonapi))
    return ctypes, get_function, setter(("sigaction", ctypes.PyDLL(None)))
