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
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from attrs import define, field, frozen

from mesh.core.backoff import Backoff
from mesh.worker.agents.requests import ReadRequest, Request, Requests
from mesh.worker.clock import Clock

#: A larger conversation is not kept. Guesses, far above what a model can read.
BYTES_MAX: Final = 256 * 1024 * 1024
FILES_MAX: Final = 10_000
#: The time between copies, which are for a worker that is killed, doubles up to the second value.
_COPY_S_MIN: Final = 5.0
_COPY_S_MAX: Final = 30.0
_CHUNK_BYTES: Final = 1024 * 1024
#: How much of a database may be copied for each reading. A larger one is read less often.
_READING_BYTES: Final = 8 * 1024 * 1024
_DEPTH_MAX: Final = 32

_Listing = dict[str, tuple[int, int]]


def whole_lines(copy: Path) -> None:
    """Cut off the lines that were still being written, to which the agent would append."""
    for path in copy.rglob("*.jsonl"):
        if path.is_file():
            os.truncate(path, path.read_bytes().rfind(b"\n") + 1)


@define
class PrivateHome:
    """The home of a confined agent, and the state in which its database was last read."""

    path: Path
    listing: _Listing = field(factory=dict)
    credit_bytes: int = 0


@frozen
class Conversation:
    """
    The conversations of one kind of agent.

    Attributes:
        folder: Relative to the home.
        pattern: Matches the paths in *folder* that hold a conversation, and nothing else.
        own: Returns the glob for one session's files in *folder*; empty if it has none of its own.
        clean: Removes from a copy of *folder* what must not persist. Raises OSError.
        mend: Repairs one of its *own* files after a turn, keeping its offsets. Raises OSError.
        model: Finds the model of a session in *folder*, for an agent that does not print it.
        read_request: Finds a request's usage in one line of those files.
        subagents: Finds the files of a session's subagents, given one of its *own*.
        stored_requests: Finds the requests of a session and its subagents in *folder*'s database.
    """

    folder: str
    pattern: str
    own: Callable[[str], str] = lambda _: ""
    clean: Callable[[Path], None] = whole_lines
    mend: Callable[[Path], None] | None = None
    model: Callable[[Path, str], str | None] = lambda *_: None
    read_request: ReadRequest = lambda _: None
    subagents: Callable[[Path, str], Iterable[Path]] = lambda *_: ()
    stored_requests: Callable[[Path, str], Iterable[Request]] | None = None

    def read(self, requests: Requests, folder: Path, session: str, *, is_shared: bool) -> None:
        """
        Read what *session* and its subagents have added in *folder*. Raises OSError.

        If *folder* is shared, it also has the user's other sessions.
        """
        if self.stored_requests is not None:
            for request in self.stored_requests(folder, session):
                requests.add(request)
        elif pattern := self.own(session):
            own = sorted(folder.glob(pattern), key=Path.is_dir) if is_shared else [folder]
            others = [path for it in own if is_shared for path in self.subagents(it, session)]
            for found in (*own, *others):
                for path in sorted(found.rglob("*.jsonl")) if found.is_dir() else [found]:
                    with path.open("rb") as file:
                        requests.read(str(path.relative_to(folder)), file.fileno())

    def read_private(self, requests: Requests, home: PrivateHome, session: str) -> None:
        """Read what a confined agent and its subagents have added in *home*. Raises OSError."""
        if self.stored_requests is not None:
            self._read_copy(requests, home, session)
            return
        for name, handle, status in self._files(home.path):
            if name.endswith(".jsonl") and status.st_size <= BYTES_MAX:
                requests.read(name, handle)

    def _read_copy(self, requests: Requests, home: PrivateHome, session: str) -> None:
        """SQLite would follow the agent's links and run its views, so it opens a cleaned copy."""
        listing = self._listing(home.path)
        home.credit_bytes += _READING_BYTES
        if (
            listing != home.listing
            and sum(size for size, _ in listing.values()) <= home.credit_bytes
        ):
            home.credit_bytes = 0
            with tempfile.TemporaryDirectory(prefix="mesh-usage-") as scratch:
                self._save(home.path, copy := Path(scratch, "copy"))
                self.read(requests, copy, session, is_shared=False)
            home.listing = listing

    @contextmanager
    def keeping(
        self, kept: Path, home: Path, *, clock: Clock, warn: Callable[[str], None]
    ) -> Iterator[None]:
        """Put the folder *kept* into the new private *home*, and keep it current for the block."""
        (home / self.folder).mkdir(parents=True, exist_ok=True)
        with suppress(OSError):
            shutil.copytree(kept, home / self.folder, dirs_exist_ok=True)
        ended = clock.event()
        saved = self._listing(home)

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
                warn(f"the agent's conversation was not saved: {error.strerror or error}")

    def _listing(self, home: Path) -> _Listing:
        listing: _Listing = {}
        with suppress(OSError):
            for name, _, status in self._files(home):
                listing[name] = status.st_size, status.st_mtime_ns
        return listing

    def _save(self, home: Path, kept: Path) -> None:
        kept.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="copy-", dir=kept.parent) as scratch:
            copy = Path(scratch, "new")
            room = BYTES_MAX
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
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
        seen = 0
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
