"""
Where an agent keeps its conversations, and carrying them from one private home to the next.

They are copied, so nothing else that a confined agent writes reaches its next run.
"""

from __future__ import annotations

import errno
import os
import re
import shutil
import stat
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from attrs import frozen

from mesh.worker.agents.requests import ReadRequest, Requests
from mesh.worker.backoff import Backoff
from mesh.worker.clock import Clock

#: A larger conversation is not kept. Guesses, far above what a model can read.
BYTES_MAX: Final = 256 * 1024 * 1024
FILES_MAX: Final = 10_000
#: The time between copies, which are for a worker that is killed, doubles up to the second value.
_COPY_S_MIN: Final = 5.0
_COPY_S_MAX: Final = 30.0
_CHUNK_BYTES: Final = 1024 * 1024
_DEPTH_MAX: Final = 32

_Listing = dict[str, tuple[int, int]]


def whole_lines(copy: Path) -> None:
    """Cut off the lines that were still being written, to which the agent would append."""
    for path in copy.rglob("*.jsonl"):
        if path.is_file():
            os.truncate(path, path.read_bytes().rfind(b"\n") + 1)


@frozen
class Conversation:
    """
    The conversations of one kind of agent.

    Attributes:
        folder: Relative to the home.
        pattern: Matches the paths in *folder* that hold a conversation, and nothing else.
        own: Returns the glob for one session's files in *folder*; empty if it has none of its own.
        clean: Removes from a copy of *folder* what must not persist. Raises OSError.
        model: Finds the model of a session in *folder*, for an agent that does not print it.
        read_request: Finds a request's usage in one line of those files.
    """

    folder: str
    pattern: str
    own: Callable[[str], str] = lambda _: ""
    clean: Callable[[Path], None] = whole_lines
    model: Callable[[Path, str], str | None] = lambda *_: None
    read_request: ReadRequest = lambda _: None

    def read_private(self, requests: Requests, home: Path) -> None:
        """Read what a confined agent and its subagents have added in *home*. Raises OSError."""
        for name, handle, status in self._files(home):
            if name.endswith(".jsonl") and status.st_size <= BYTES_MAX:
                requests.read(name, handle)

    @contextmanager
    def keeping(
        self, kept: Path, home: Path, *, clock: Clock, warn: Callable[[str], None]
    ) -> Iterator[None]:
        """Put the folder *kept* into the new private *home*, and keep it current for the block."""
        (home / self.folder).mkdir(parents=True, exist_ok=True)
        with suppress(OSError):
            shutil.copytree(kept, home / self.folder, dirs_exist_ok=True)
        ended, saved = clock.event(), self._listing(home)

        def save() -> None:
            nonlocal saved
            if (listing := self._listing(home)) != saved:
                self._save(home, kept)
                saved = listing

        def follow() -> None:
            period = Backoff()
            while not ended.wait(period.pause(clock.now(), _COPY_S_MIN, _COPY_S_MAX)):
                with suppress(OSError):
                    save()

        thread = clock.start(follow)
        try:
            yield
        finally:
            ended.set()
            thread.join()
            try:
                save()
            except OSError as error:
                warn(f"the agent's session was not saved: {error.strerror or error}")

    def _listing(self, home: Path) -> _Listing:
        listing: _Listing = {}
        with suppress(OSError):
            for name, _, status in self._files(home):
                listing[name] = status.st_size, status.st_mtime_ns
        return listing

    def _save(self, home: Path, kept: Path) -> None:
        kept.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="copy-", dir=kept.parent) as scratch:
            copy, room = Path(scratch, "new"), BYTES_MAX
            copy.mkdir()
            for name, handle, status in self._files(home):
                if (room := room - status.st_size) < 0:
                    raise OSError(errno.EFBIG, f"it is larger than {BYTES_MAX >> 20} MiB")
                (copy / name).parent.mkdir(parents=True, exist_ok=True)
                with (copy / name).open("wb") as file:
                    for start in range(0, status.st_size, _CHUNK_BYTES):
                        file.write(os.read(handle, min(_CHUNK_BYTES, status.st_size - start)))
                (copy / name).chmod(0o600 | (status.st_mode & 0o100))
            self.clean(copy)
            with suppress(FileNotFoundError):
                kept.rename(Path(scratch, "old"))
            copy.rename(kept)

    def _files(self, home: Path) -> Iterator[tuple[str, int, os.stat_result]]:
        """Yield each regular file's name, descriptor and status. No link is followed."""
        flags, seen = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, 0
        with ExitStack() as handles:
            top = None
            for part in (str(home), *self.folder.split("/")):
                top = os.open(part, flags | os.O_DIRECTORY, dir_fd=top)
                handles.callback(os.close, top)
            walk = handles.enter_context(closing(os.fwalk(dir_fd=top)))  # type: ignore[type-var]
            for folder, inner, names, parent in walk:
                # The walk recurses.
                inner[:] = inner if folder.count("/") < _DEPTH_MAX else []
                for last in sorted(names):
                    name = os.path.normpath(f"{folder}/{last}")
                    if not re.fullmatch(self.pattern, name, re.DOTALL):
                        continue
                    if (seen := seen + 1) > FILES_MAX:
                        raise OSError(errno.EFBIG, f"it has more than {FILES_MAX:,} files")
                    try:
                        handle = os.open(last, flags, dir_fd=parent)
                    except OSError:
                        continue
                    try:
                        if stat.S_ISREG((status := os.fstat(handle)).st_mode):
                            yield name, handle, status
                    finally:
                        os.close(handle)
