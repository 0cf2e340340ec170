"""
Live output on the node whose runs write it. Its requests are two further subjects of file transfer.

They need no new message, so any member relays them.

- A *read* fetches a run's lines from an offset. It may also begin a *watch* of that run, which has
  a number within the reading node's *session*.
- A *poll* is answered when a watched run has grown, with the new lines of all of them. So one
  request is in flight between two nodes, however many runs are followed. A poll also names the
  watches that have ended.

The answers to a session's polls are numbered. After a lost one, the readers simply read again.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import trio

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field
from mesh.core.bounded import drop_oldest
from mesh.core.emitted import LINE_BYTES_MAX
from mesh.node.file_subjects import MayRead
from mesh.storage.run_output import output_path, read_lines
from mesh.transfer.messages import CHUNK_BYTES
from mesh.worknode.syntax.text import id_text

#: A writer does not announce a new line, so a held poll checks the sizes of the watched files. It
#: checks often while a few runs are growing. Otherwise it checks every `_GATHER_S`, so that more
#: lines share one answer. Guesses.
_TICK_S_PER_RUN: Final = 0.002
_GATHER_S: Final = 0.02
_QUIET_S: Final = 0.5
#: The least pause for each watched run, so that checking many files takes only a few percent of the
#: node's time.
_REST_S_PER_RUN: Final = 0.000_1
#: How long a poll is held without news.
_HOLD_S: Final = 1.0
#: How many polls are held at once. A node accepts only 16 requests from one neighbour, and files
#: need some of those.
_HELD_MAX: Final = 8
#: A session ends this long after its last request.
_SESSION_S: Final = 30.0
_SESSIONS_MAX: Final = 256
_WATCHES_MAX: Final = 1_024
_READ_BYTES: Final = 3 * LINE_BYTES_MAX
#: How many ended watches fit into a poll's subject.
ENDED_MAX: Final = 20

#: The kind, the answering node and the session. A read goes on with a watch, a task and an attempt.
_READ: Final = struct.Struct(">c32s8sI16sQ")
_POLL: Final = struct.Struct(">c32s8s?")
_WATCH: Final = struct.Struct(">I")
_NUMBER: Final = struct.Struct(">q")
#: The watch, the offset and the size of the lines that follow.
_FRAME: Final = struct.Struct(">IQI")
_READ_KIND: Final = b"\x04"
_POLL_KIND: Final = b"\x05"
_NO_SESSION: Final = bytes(8)
#: The number of the answer for a session that this node does not know, as after its restart.
_UNKNOWN: Final = -1


class RunKey(NamedTuple):
    """One run. Machines that are apart can use the same attempt number."""

    task: WorknodeId
    author: NodeKey
    attempt: int


class Frame(NamedTuple):
    """New lines of a watched run."""

    watch: int
    offset: int
    lines: bytes


def is_output_subject(subject: bytes) -> bool:
    return subject[:1] in {_READ_KIND, _POLL_KIND}


def read_subject(run: RunKey, session: bytes = _NO_SESSION, watch: int = 0) -> bytes:
    return _READ.pack(_READ_KIND, run.author, session, watch, run.task, run.attempt)


def poll_subject(author: NodeKey, session: bytes, ended: Sequence[int], *, may_hold: bool) -> bytes:
    return _POLL.pack(_POLL_KIND, author, session, may_hold) + b"".join(map(_WATCH.pack, ended))


def is_at_end(lines: bytes) -> bool:
    """Whether a read that has returned *lines* has reached the end of the file."""
    return len(lines) < _READ_BYTES - LINE_BYTES_MAX


def parse_poll(answer: bytes) -> tuple[int, list[Frame]]:
    """Return the number and the frames of a poll's answer. A malformed one counts as a loss."""
    try:
        return _NUMBER.unpack_from(answer)[0], list(_frames_in(answer))
    except struct.error:
        return _UNKNOWN, []


def _frames_in(answer: bytes) -> Iterator[Frame]:
    at = _NUMBER.size
    while at < len(answer):
        watch, offset, size = _FRAME.unpack_from(answer, at)
        at += _FRAME.size + size
        yield Frame(watch, offset, answer[at - size : at])


@define(eq=False)
class _Watch:
    task: WorknodeId
    path: str
    offset: int


@define(eq=False)
class _Session:
    watches: dict[int, _Watch] = field(factory=dict)
    answers: int = 0
    asked_s: float = 0.0
    grown_s: float = -math.inf

    def tick_s(self) -> float:
        runs = max(1, len(self.watches))
        is_quiet = trio.current_time() > self.grown_s + _QUIET_S
        tick_s = _GATHER_S if is_quiet else min(_GATHER_S, runs * _TICK_S_PER_RUN)
        return max(tick_s, runs * _REST_S_PER_RUN)

    def collect(self) -> bytes:
        frames = bytearray()
        for number, watch in list(self.watches.items()):
            if _NUMBER.size + len(frames) + _FRAME.size + LINE_BYTES_MAX > CHUNK_BYTES:
                break
            if lines := read_lines(watch.path, watch.offset, LINE_BYTES_MAX):
                frames += _FRAME.pack(number, watch.offset, len(lines)) + lines
                watch.offset += len(lines)
                # Move this watch to the end, so that the others go first next time.
                self.watches[number] = self.watches.pop(number)
        if frames:
            self.grown_s = trio.current_time()
        return bytes(frames)


@define(eq=False)
class OutputServer:
    """Answers reads and polls for the runs of the node *own*."""

    home: Path
    own: NodeKey
    _sessions: dict[bytes, _Session] = field(factory=dict)
    _held: int = 0

    async def answer(
        self,
        subject: bytes,
        offset: int,
        length: int,
        reader: bytes = b"",
        may_read: MayRead = None,
    ) -> bytes | None:
        """
        Return the answer to a read or poll; None if it is malformed, refused, or for another node.

        Each *reader* has sessions of its own, since a relay sees their names.
        """
        if subject[1:33] != self.own:
            return None
        if not length:
            return b""  # This is a search for the route.
        try:
            if subject[:1] == _READ_KIND:
                _, _, session, watch, task, attempt = _READ.unpack(subject)
                if may_read and not may_read(task):
                    return None
                name = b"" if session == _NO_SESSION else reader + session
                path = output_path(self.home, id_text(task), attempt)
                return self._read(_Watch(task, path, offset), name, watch)
            _, _, session, may_hold = _POLL.unpack_from(subject)
            ended = [number for (number,) in _WATCH.iter_unpack(subject[_POLL.size :])]
        except struct.error:
            return None
        if may_read and (known := self._sessions.get(reader + session)):
            ended += [number for number, it in known.watches.items() if not may_read(it.task)]
        return await self._poll(reader + session, ended, may_hold=may_hold)

    def _read(self, start: _Watch, name: bytes, watch: int) -> bytes:
        lines = read_lines(start.path, start.offset, _READ_BYTES)
        if name and is_at_end(lines):
            session = self._sessions.get(name) or self._new_session(name)
            session.asked_s = trio.current_time()
            start.offset += len(lines)
            session.watches.setdefault(watch, start)
            drop_oldest(session.watches, _WATCHES_MAX)
        return lines

    def _new_session(self, name: bytes) -> _Session:
        oldest_s = trio.current_time() - _SESSION_S
        self._sessions = {key: it for key, it in self._sessions.items() if it.asked_s > oldest_s}
        session = self._sessions[name] = _Session()
        drop_oldest(self._sessions, _SESSIONS_MAX)
        return session

    async def _poll(self, name: bytes, ended: list[int], *, may_hold: bool) -> bytes:
        if (session := self._sessions.get(name)) is None:
            await trio.sleep(_GATHER_S)
            return _NUMBER.pack(_UNKNOWN)
        for number in ended:
            session.watches.pop(number, None)
        session.asked_s = trio.current_time()
        end_s = session.asked_s + (_HOLD_S if may_hold and self._held < _HELD_MAX else 0)
        self._held += 1
        try:
            while True:
                await trio.sleep(session.tick_s())
                if (frames := session.collect()) or trio.current_time() >= end_s:
                    session.answers += 1
                    return _NUMBER.pack(session.answers) + frames
        finally:
            self._held -= 1
