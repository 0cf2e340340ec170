"""
Ctrl-C handling: an interrupt ends the process with one line and an exit code.

By default Python raises an exception between any two instructions, even inside an import, a
callback or a library's cleanup, where it is swallowed or printed with a traceback. Here nothing is
raised unless a command asks for it because it has something to undo. That is safe: acknowledged
writes are on disk, and the rest is left as after a crash, from which every start recovers.

This module is loaded first, so it imports only the lightest standard modules.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Final, NoReturn

__all__ = [
    "FAILED",
    "INTERRUPTED",
    "deferred",
    "exiting",
    "ignore",
    "install",
    "mark_output_started",
    "raising",
    "set_exit_code",
]

#: The generic error code; see `mesh help exit-codes`.
FAILED: Final = 1
INTERRUPTED: Final = "interrupted"

_OUT: Final = 1
_ERR: Final = 2

_Handler = Callable[[int, FrameType | None], object]


class _Result:
    """How much of the command's result has been printed, which decides what Ctrl-C may print."""

    #: Output has started, so anything appended to it would be unparseable.
    is_started = False
    #: The exit code, once it is final.
    code: int | None = None


class _Exit:
    """A SIGINT handler that prints a message and exits the process at once."""

    __slots__ = ("_code", "_output")

    def __init__(self, code: int, output: tuple[tuple[int, bytes], ...] = ()) -> None:
        self._code = code
        self._output = output

    def __call__(self, *_: object) -> NoReturn:
        if _Result.code is not None:
            os._exit(_Result.code)
        for descriptor, text in self._output:
            if descriptor == _OUT and _Result.is_started:
                continue
            try:
                # Start a new line after the terminal's "^C".
                start = b"\n" if descriptor == _ERR and os.isatty(descriptor) else b""
                os.write(descriptor, start + text)
            except OSError:
                # The reader has gone.
                continue
        if not self._output and os.isatty(_ERR):
            # Otherwise the shell's prompt would follow the "^C".
            with suppress(OSError):
                os.write(_ERR, b"\n")
        os._exit(self._code)


def install() -> None:
    """
    Make Ctrl-C (SIGINT) exit the process, unless the parent has set it to be ignored.

    Until this is called, the rest of this module has no effect and Python's default applies.
    """
    # `nohup` and `&` ignore it.
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, _Exit(FAILED, _lines(f"mesh: {INTERRUPTED}")))


@contextmanager
def exiting(code: int, err: str = "", out: str = "") -> Iterator[None]:
    """In this block, Ctrl-C prints *err* (stderr) and *out* (stdout) and exits with *code*."""
    with _handling(_Exit(code, _lines(err, out))):
        yield


@contextmanager
def raising() -> Iterator[None]:
    """Within this block, an interrupt raises KeyboardInterrupt, so that the caller can clean up."""
    with _handling(_raise):
        yield


def mark_output_started() -> None:
    """Record that the result is being printed, so that Ctrl-C adds nothing to standard output."""
    _Result.is_started = True


def set_exit_code(code: int) -> None:
    """Set the command's final exit code; from now on Ctrl-C exits with it and prints nothing."""
    _Result.code = code


@contextmanager
def deferred() -> Iterator[None]:
    """Block SIGINT during a step that must not be left half done. Keep the step very short."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def ignore() -> None:
    """Ignore interrupts during interpreter shutdown, where they would only change the exit code."""
    if _is_ours():
        signal.signal(signal.SIGINT, signal.SIG_IGN)


@contextmanager
def _handling(handler: _Handler) -> Iterator[None]:
    if not _is_ours():
        yield
        return
    before = signal.signal(signal.SIGINT, handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


def _raise(*_: object) -> NoReturn:
    raise KeyboardInterrupt


def _is_ours() -> bool:
    """Whether the current SIGINT handler is one of this module's."""
    handler = signal.getsignal(signal.SIGINT)
    return isinstance(handler, _Exit) or handler is _raise


def _lines(err: str, out: str = "") -> tuple[tuple[int, bytes], ...]:
    """
    Return the (file descriptor, bytes) pairs that print *out* and *err* on an interrupt.

    Streams that were closed at start-up are skipped, because their descriptor may have been reused.
    """
    streams = ((_OUT, out, sys.__stdout__), (_ERR, err, sys.__stderr__))
    return tuple(
        (descriptor, f"{text}\n".encode(stream.encoding, "replace"))
        for descriptor, text, stream in streams
        if text and stream is not None
    )
