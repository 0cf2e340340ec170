"""What a command shows again and again, until it is interrupted."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Callable
from typing import Any

from cli import interrupts
from cli.app import App, printable
from mesh.core.errors import MeshError, Unavailable, Unknown

#: The quickest that is asked for; each time costs the node a millisecond or so.
INTERVAL_S_MIN = 0.1
#: A node that does not answer for so long is said not to.
_ANSWER_S = 5.0


def repeat(app: App, interval_s: float, look: Callable[[], tuple[Any, str]]) -> None:
    """Show what *look* gives, as data and as text; that the node is away is an answer, too."""
    app.home.open(app.home.path)
    with interrupts.ending(0):
        while True:
            began_s = time.monotonic()
            _show(app, interval_s, look)
            time.sleep(max(0.0, interval_s - (time.monotonic() - began_s)))


def ask(app: App, operation: str) -> Any:
    """
    Ask the running node; the home is never opened, which would keep a node from starting.

    Raises:
        Unavailable: It does not run, or does not answer.
    """
    from cli.client import socket as client  # noqa: PLC0415 - what `--help` saves

    socket_path = app.home.find_socket()
    try:
        if socket_path is not None:
            return client.call(socket_path, operation, {}, timeout_s=_ANSWER_S, warn=app.note)
    except client.NotRunning:
        pass
    except Unknown:
        raise Unavailable("the node does not answer", hint="wait, or see its log") from None
    raise Unavailable("the node is not running", hint="start it: mesh up; this goes on then")


def _show(app: App, interval_s: float, look: Callable[[], tuple[Any, str]]) -> None:
    try:
        answer, text = look()
    except MeshError as error:
        text = f"WRONG  {error.message}\n       → {error.hint}" if error.hint else error.message
        answer = error
    if app.is_json or not sys.stdout.isatty():
        app.line(answer, f"{_now()}\n{text}\n")
    else:
        _redraw(app, f"{text}\n{_now()}, every {interval_s:g} s; Ctrl-C ends it")


def _now() -> str:
    return time.strftime("%H:%M:%S")


def _redraw(app: App, text: str) -> None:
    """Write over what is shown, line by line, so that nothing flickers."""
    columns, lines = shutil.get_terminal_size()
    # Of what does not fit the end stays: it says what is wrong.
    shown = [line[:columns] for line in printable(text).split("\n")][-lines:]
    app.raw("\x1b[H" + "\n".join(f"{line}\x1b[K" for line in shown) + "\x1b[J")
