"""The refresh loop behind `--watch`."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Callable
from typing import Any

from cli import interrupts
from cli.app import App
from mesh.core.errors import MeshError, Unavailable, Unknown
from mesh.core.visible_text import printable

#: The shortest interval. Each refresh costs the node about a millisecond.
INTERVAL_S_MIN = 0.1
#: After this long, the node is reported as not responding.
_RESPONSE_TIMEOUT_S = 5.0


def repeat(app: App, interval_s: float, fetch: Callable[[], tuple[Any, str]]) -> None:
    """
    Call *fetch* and show its result every *interval_s* seconds, until interrupted.

    Errors are shown, not raised.
    """
    app.home.open(app.home.path)
    with interrupts.exiting(0):
        while True:
            began_s = time.monotonic()
            _show(app, interval_s, fetch)
            time.sleep(max(0.0, interval_s - (time.monotonic() - began_s)))


def call_running(app: App, operation: str) -> Any:
    """
    Call *operation* on the running node, with no fallback to opening its database.

    That fallback locks the home, which would keep a node from starting.

    Raises:
        Unavailable: The node is not running or not responding.
    """
    from mesh.api.socket import client  # noqa: PLC0415 - `--help` needs no sockets

    socket_path = app.home.find_socket()
    try:
        if socket_path is not None:
            return client.call(
                socket_path, operation, {}, timeout_s=_RESPONSE_TIMEOUT_S, warn=app.note
            )
    except client.NotRunning:
        pass
    except Unknown:
        raise Unavailable(
            "the node is not responding", hint="wait, or see node.log in its home"
        ) from None
    raise Unavailable(
        "the node is not running", hint="start it: mesh up; this command then resumes"
    )


def _show(app: App, interval_s: float, fetch: Callable[[], tuple[Any, str]]) -> None:
    try:
        data, text = fetch()
    except MeshError as error:
        text = f"PROBLEM  {error.message}\n         → {error.hint}" if error.hint else error.message
        data = error
    if app.is_json or not sys.stdout.isatty():
        app.line(data, f"{_now()}\n{text}\n")
    else:
        _redraw(app, f"{text}\n{_now()}, every {interval_s:g} s; Ctrl-C to stop")


def _now() -> str:
    return time.strftime("%H:%M:%S")


def _redraw(app: App, text: str) -> None:
    """Overwrite the screen line by line, which avoids flicker."""
    columns, lines = shutil.get_terminal_size()
    # If the text does not fit, keep the end, which lists the problems.
    shown = [line[:columns] for line in printable(text).split("\n")][-lines:]
    app.raw("\x1b[H" + "\n".join(f"{line}\x1b[K" for line in shown) + "\x1b[J")
