"""The answers that other processes owe. The clock must not jump past them to a timeout."""

from __future__ import annotations

import os
import selectors
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from multiprocessing.process import BaseProcess
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from crdt.classes import define
from mesh.observe.process_tree import ProcessTree
from mesh.observe.processes import identity
from mesh.testing.virtual.turns import REAL, Group

#: An event loop also listens on idle connections. So it counts as awaiting an answer only for this
#: long after a request, and for this long after a part of the answer. Real seconds, and guesses.
ANSWER_S_MAX: Final = 60.0
PAUSE_S_MAX: Final = 5.0


@define
class Peer:
    """
    The other end of a connection to another process, or to a thread from before the block.

    Attributes:
        until_s: Until which real time an event loop's reading counts as awaiting an answer.
        is_read: A thread is waiting in a blocking read.
        is_read_by_trio: A trio task is waiting to read.
    """

    address: str
    until_s: float
    is_read: bool = False
    is_read_by_trio: bool = False

    def note_request(self) -> None:
        self.until_s = REAL.monotonic() + ANSWER_S_MAX

    def note_answer(self) -> None:
        self.until_s = REAL.monotonic() + PAUSE_S_MAX

    @contextmanager
    def read_by_trio(self) -> Iterator[None]:
        self.note_request()
        self.is_read_by_trio = True
        try:
            yield
        finally:
            self.is_read_by_trio = False


class Outside:
    """What the members of one simulation have asked of other processes."""

    def __init__(self) -> None:
        self.peers: WeakKeyDictionary[socket.socket, Peer] = WeakKeyDictionary()
        #: The processes that members have started, each with its member's program.
        self.children: WeakKeyDictionary[subprocess.Popen[Any], Group | None] = WeakKeyDictionary()
        self.processes: WeakKeyDictionary[BaseProcess, Group | None] = WeakKeyDictionary()
        #: The calls that a `ProcessPoolExecutor` has yet to finish.
        self.futures: dict[Future[Any], Group | None] = {}
        self.selectors: WeakSet[selectors.BaseSelector] = WeakSet()
        #: The ports and paths at which members listen.
        self._own: set[object] = set()

    def note_listener(self, listener: socket.socket) -> None:
        self._own.add(_place(listener.getsockname()))

    def note_dial(self, connection: socket.socket, address: Any) -> None:
        if connection.type == socket.SOCK_STREAM and _place(address) not in self._own:
            text = f"{address[0]}:{address[1]}" if isinstance(address, tuple) else str(address)
            self.peers[connection] = Peer(text, REAL.monotonic() + ANSWER_S_MAX)

    def note_child(self, child: subprocess.Popen[Any], group: Group | None) -> None:
        self.children[child] = group
        # On a busy machine, a thread may lose its turn while its child starts.
        if group is not None and group.is_killed:
            self.end(group)

    def end(self, group: Group) -> None:
        """End the processes that a killed program has started, and await none of its answers."""
        for child, owner in list(self.children.items()):
            if owner is group:
                del self.children[child]
                if child.returncode is None:
                    _kill_tree(child.pid)
        for process, owner in list(self.processes.items()):
            if owner is group:
                del self.processes[process]
                if _is_running(process) and process.pid is not None:
                    _kill_tree(process.pid)
        for future, owner in self.futures.copy().items():
            if owner is group:
                self.futures.pop(future, None)

    def awaited(self) -> str:
        """Say what the members are waiting for; an empty text if for nothing outside."""
        if self.children:
            for child in list(self.children):
                if child.returncode is None and not _has_ended_unnoticed(child):
                    return f"the subprocess {child.args!r:.80}"
        if self.futures or (self.processes and any(map(_is_running, list(self.processes)))):
            return "a process of multiprocessing"
        if self.peers:
            for connection, peer in list(self.peers.items()):
                if self._is_awaited(connection, peer):
                    return f"an answer from {peer.address}"
        return ""

    def _is_awaited(self, connection: socket.socket, peer: Peer) -> bool:
        descriptor = connection.fileno()
        if descriptor < 0:
            return False
        if peer.is_read:
            return True
        if REAL.monotonic() >= peer.until_s:
            return False
        watched = (selector.get_map() or () for selector in list(self.selectors))
        return peer.is_read_by_trio or any(descriptor in it for it in watched)


def _has_ended_unnoticed(child: subprocess.Popen[Any]) -> bool:
    """Whether a child has ended, and its own children can owe no output through its pipes."""
    has_pipes = any(it is not None and not it.closed for it in (child.stdout, child.stderr))
    if has_pipes:
        return False
    try:
        return os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
    except ChildProcessError:  # A thread has just collected it, and is about to say so.
        return False


def _kill_tree(pid: int) -> None:
    """Kill a child and its descendants. The child's exit code is left for its parent to collect."""
    tree = ProcessTree("", known=frozenset({identity(pid)})).remembering()
    tree.terminate(0, wait=REAL.sleep)


def _is_running(process: BaseProcess) -> bool:
    try:
        return process.exitcode is None
    except ValueError:  # It has been closed.
        return False


def _place(address: Any) -> object:
    return address[1] if isinstance(address, tuple) else address
