"""
What the system would take from a killed process: its sockets, and its locks on SQLite files.

The frozen code still has its objects, and uses them when it is unwound. Other programs may share
them too. So each object stays usable, and loses only what it holds.
"""

from __future__ import annotations

import gc
import os
import socket
import sqlite3
from _thread import get_ident
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary

from crdt.classes import define
from mesh.testing.virtual.outside import Outside
from mesh.testing.virtual.turns import MEMBERS, Group, Member

#: The position of `factory` among the arguments of `sqlite3.connect`.
_FACTORY_POSITION: Final = 5


class _Connection(sqlite3.Connection):
    """Unlike its base class, this can be a key of a `WeakKeyDictionary`."""


@define
class _Use:
    """The thread that has opened a connection, and the program that has used it last."""

    opener: Member
    group: Group | None

    def note_statement(self, _: str) -> None:
        if (me := MEMBERS.get(get_ident())) is not None:
            self.group = me.group


_sockets: Final[WeakKeyDictionary[socket.socket, Group]] = WeakKeyDictionary()
_connections: Final[WeakKeyDictionary[sqlite3.Connection, _Use]] = WeakKeyDictionary()


def note_socket(me: Member, end: socket.socket) -> None:
    if me.group is not None:
        _sockets[end] = me.group


def note_write(me: Member, end: socket.socket) -> None:
    """A connection in a pool that programs share belongs to the one that has used it last."""
    if end in _sockets:
        note_socket(me, end)


def connect(real: Callable[..., Any], /, *arguments: Any, **more: Any) -> Any:
    """Stand in for `sqlite3.connect`."""
    me = MEMBERS.get(get_ident())
    if me is None or me.group is None:
        return real(*arguments, **more)
    if len(arguments) <= _FACTORY_POSITION:
        more.setdefault("factory", _Connection)
    connection = real(*arguments, **more)
    with suppress(TypeError):  # The program's own class allows no weak references.
        use = _connections[connection] = _Use(me, me.group)
        connection.set_trace_callback(use.note_statement)
    return connection


def free(outside: Outside, group: Group) -> None:
    """Free what a killed program holds, and end its processes."""
    outside.end(group)
    for end, owner in list(_sockets.items()):
        if owner is group:
            del _sockets[end]
            outside.peers.pop(end, None)
            with suppress(OSError):  # It is closed.
                _hang_up(end)
    for connection, use in list(_connections.items()):
        if use.group is group:
            # Unless the program has said otherwise, only the opener's thread may use it.
            use.opener.turns.call_in_frozen(use.opener, partial(_unlock, connection))


def forget() -> None:
    _sockets.clear()
    _connections.clear()


def _hang_up(end: socket.socket) -> None:
    """
    Replace the socket with a dead one.

    Closing it would free its descriptor, and the frozen code could later write to a new file
    through that number.
    """
    # Keep a nameless socket pair. An event loop wakes itself through one, and needs it to be
    # unwound.
    if end.family == socket.AF_UNIX and not (end.getsockname() or end.getpeername()):
        return
    dead, other = socket.socketpair()
    with dead, other:
        dead.setblocking(False)
        os.dup2(dead.fileno(), end.fileno(), inheritable=False)


def _unlock(connection: sqlite3.Connection) -> None:
    with suppress(sqlite3.Error):  # It is closed, or its thread has ended.
        connection.rollback()
        # A query whose rows have not all been read keeps a lock too.
        for cursor in gc.get_referrers(connection):
            if isinstance(cursor, sqlite3.Cursor):
                cursor.close()
        (mode,) = sqlite3.Cursor(connection).execute("PRAGMA locking_mode").fetchone()
        if mode in {"exclusive", b"exclusive"}:
            connection.close()
