"""
State shared by every command: the global options, and text or JSON output.

Standard output gets one JSON document, or text for people. Errors, notes and progress go to
standard error.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final, TextIO

from cli import interrupts
from mesh.core.errors import LocalError, MeshError
from mesh.core.visible_text import printable
from mesh.operations.version import SCHEMA_VERSION
from mesh.storage.home import Home, default_home

#: Work that takes longer than this shows its progress, if standard error is a terminal.
PROGRESS_AFTER_S: Final = 1.0


class OutputClosed(Exception):
    """The reader of standard output has closed it, as in `mesh list | head`."""


class App:
    """The global options and the output of one run of the `mesh` command."""

    __slots__ = ("_began_s", "_home", "_warnings", "_width", "is_json", "session", "warned")

    def __init__(self) -> None:
        self._home: Path | None = None
        self.is_json = False
        self.session = os.environ.get("MESH_SESSION", "")
        self.warned: set[str] = set()
        self._warnings: list[str] = []
        self._width = 0
        self._began_s = time.monotonic()

    @property
    def home(self) -> Home:
        return Home(self._home if self._home is not None else default_home())

    @property
    def has_explicit_home(self) -> bool:
        """Whether the home was set with `--home`."""
        return self._home is not None

    def set_home(self, path: Path) -> None:
        """Use *path* as the home instead of the default one."""
        self._home = path

    # -- output ---------------------------------------------------------------------------------

    def done(self, data: object, text: str = "", *, code: int = 0) -> None:
        """
        Print a command's result: *data* wrapped in JSON under --json, otherwise *text*.

        *code* is the exit code to use if the process is interrupted afterwards.
        """
        self.clear_progress()
        interrupts.mark_output_started()
        if self.is_json:
            warnings = {"warnings": self._warnings} if self._warnings else {}
            _print_json({"schema_version": SCHEMA_VERSION, "data": data, **warnings})
        elif text:
            _print(printable(text))
        interrupts.set_exit_code(code)

    def line(self, data: object, text: str) -> None:
        """Print one result or error of a streaming command: *data* under --json, else *text*."""
        self.clear_progress()
        if not self.is_json:
            _print(printable(text))
        elif isinstance(data, MeshError):
            _print_json(_envelope(data))
        else:
            _print_json({"schema_version": SCHEMA_VERSION, "data": data})

    def raw(self, text: str) -> None:
        """
        Print *text* to standard output as is, without removing control characters.

        The caller must pass users' text through `printable`.
        """
        _print(text, end="")

    def note(self, text: str) -> None:
        """Print *text* to standard error, unless this run has already printed the same text."""
        if text not in self.warned:
            self.warned.add(text)
            self.clear_progress()
            _print_stderr(printable(text))

    def warning(self, text: str) -> None:
        """Print an operation's warning to standard error, and add it to the --json output."""
        if text not in self._warnings:
            self._warnings.append(text)
            self.note(f"mesh: warning: {text}")

    def warn(self, error: MeshError) -> None:
        """Print *error* to standard error without ending the command, as for one of many items."""
        self.clear_progress()
        _print_stderr(format_error(self, error)[0])

    def progress(self, text: str) -> None:
        """Replace the progress line. Prints nothing for quick commands or without a terminal."""
        is_long = time.monotonic() - self._began_s >= PROGRESS_AFTER_S
        if is_long and sys.stderr.isatty():
            # A line that wraps cannot be overwritten. A width of 0 means unknown.
            columns = os.get_terminal_size(sys.stderr.fileno()).columns
            text = text[: columns - 1] if columns else text
            print("\r" + text.ljust(self._width), end="", file=sys.stderr, flush=True)
            self._width = len(text)

    def clear_progress(self) -> None:
        """Erase the progress line."""
        if self._width:
            print("\r" + " " * self._width + "\r", end="", file=sys.stderr, flush=True)
            self._width = 0

    # -- calls ----------------------------------------------------------------------------------

    def call(
        self,
        name: str,
        arguments: Mapping[str, Any] | None = None,
        *,
        is_write: bool = False,
        timeout_s: float | None = None,
        on_item: Callable[[Any], None] | None = None,
    ) -> Any:
        """
        Run an operation on the local node, or directly on its database if it is not running.

        Args:
            name: The operation's name.
            arguments: JSON values; those that are None are omitted.
            is_write: Whether to tell the user, if the node is stopped, that the write syncs later.
            timeout_s: How long to wait for the response.
            on_item: Receives the operation's progress reports or stream items.

        Raises:
            MeshError: The operation failed.
        """
        from cli.client import dispatch  # noqa: PLC0415 - `--help` needs no sockets

        args = {key: value for key, value in (arguments or {}).items() if value is not None}
        if self.session:
            args["session"] = self.session
        return dispatch.call(
            self, name, args, is_write=is_write, timeout_s=timeout_s, on_item=on_item
        )


def _print_json(document: object) -> None:
    _print(_as_json(document))


def _as_json(document: object) -> str:
    return json.dumps(document, ensure_ascii=False)


def _print(text: str, *, end: str = "\n") -> None:
    try:
        print(text, end=end, flush=True)
    except BrokenPipeError:
        raise OutputClosed from None
    except OSError as error:
        raise output_error(error) from None


def _print_stderr(text: str) -> None:
    """Print *text* to standard error. A failure there does not stop the command."""
    try:
        print(text, file=sys.stderr, flush=True)
    except OSError:
        discard(sys.stderr)


def output_error(error: OSError) -> MeshError:
    """Return the error for a failed write to standard output, as on a full disk."""
    discard(sys.stdout)
    return LocalError(
        f"cannot write the result to standard output: {error.strerror}",
        hint="the command itself took effect; to see the result, redirect the output elsewhere",
    )


def discard(stream: TextIO) -> None:
    """Redirect *stream* to /dev/null, so that flushing its buffer at exit does not fail again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def _envelope(error: MeshError) -> dict[str, Any]:
    described = {
        "code": error.code,
        "message": error.message,
        "hint": error.hint,
        "retryable": error.retryable,
    }
    return {"schema_version": SCHEMA_VERSION, "error": described}


def format_error(app: App, error: MeshError) -> tuple[str, str]:
    """Format *error* as a line for standard error and, under --json, a JSON document."""
    text = f"mesh: {error.message}"
    if error.hint:
        text += f" — {error.hint}"
    return printable(" ".join(text.split())), _as_json(_envelope(error)) if app.is_json else ""


def print_error(app: App, error: MeshError) -> None:
    """Print *error* to standard error and, under --json, also as JSON to standard output."""
    app.clear_progress()
    err, out = format_error(app, error)
    if out:
        try:
            _print(out)
        except OutputClosed, MeshError:
            # The exit code still reports the error.
            discard(sys.stdout)
    _print_stderr(err)
