"""
Keeping the pushes of a clone to one git server within a number per minute.

The times of the last minute's pushes are in a file, which the clone's processes share and which
outlasts a restart. The threads of a process get their pushes in the order in which they asked.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote

from attrs import define, field

from mesh.core.errors import Unavailable
from mesh.core.report_texts import counted
from mesh.storage.replacing import replace_file
from mesh.worker.git.clones.repository import Repository
from mesh.worker.machine import MachineTrouble
from mesh.worker.obstacles import LandingError

WINDOW_S: Final = 60.0
#: The rate that GitHub recommends for a repository.
GITHUB_PUSHES_MAX: Final = 6
_POLL_S: Final = 0.5
#: An address on github.com, or under an SSH alias of the usual form, such as `github.com-work`.
_GITHUB: Final = re.compile(
    r"([\w+]+://)?([^/]*@)?((www|ssh)\.)?github\.com(-[\w-]+)?[:/]", re.IGNORECASE
)


class RateReached(LandingError, Unavailable):
    """The clone has made all the pushes that its rate allows for now."""

    code = "push_rate"
    exits_as = Unavailable


#: Is told why a thread starts to wait, and None when it has stopped waiting.
Listener = Callable[[RateReached | None], object]


def default_for(url: str) -> int:
    """Return the pushes per minute for a server for which none are set; 0 is no limit."""
    return GITHUB_PUSHES_MAX if _GITHUB.match(url) else 0


@define
class PushRate:
    """
    The pushes that a clone may make to the remote *via*.

    Attributes:
        stopping: Ends every wait.
        _per_minute: 0 for no limit; None for the server's default.
        _queue: The threads that wait, first come first.
        _reserved: The threads that have been promised a push.
    """

    repository: Repository
    via: str
    _per_minute: int | None = 0
    stopping: threading.Event = field(factory=threading.Event)
    _queue: list[int] = field(init=False, factory=list)
    _reserved: set[int] = field(init=False, factory=set)
    _listeners: dict[int, Listener] = field(init=False, factory=dict)
    _mutex: threading.Lock = field(init=False, factory=threading.Lock)

    @property
    def per_minute(self) -> int:
        if self._per_minute is None:
            found = self.repository.git.run("remote", "get-url", "--push", "--", self.via)
            self._per_minute = default_for(found.output)
        return self._per_minute

    @property
    def error(self) -> RateReached:
        return RateReached(
            f"its push waits, because this clone pushes to {self.via} at most "
            f"{counted(self.per_minute, 'time')} a minute",
            hint="if the server allows more, raise --push-rate",
        )

    def is_reached(self) -> bool:
        """Whether a push now would exceed the rate."""
        return 0 < self.per_minute <= len(self._recent())

    def has_spare(self) -> bool:
        """Whether a push that can be left out may go. It leaves half of the rate to the others."""
        if not (limit := self.per_minute):
            return True
        return not self._queue and 2 * (len(self._recent()) + len(self._reserved)) < limit

    # -- waiting ---------------------------------------------------------------------------------

    @contextmanager
    def explained(self, listener: Listener) -> Iterator[None]:
        """Tell *listener* of this thread's waits."""
        self._listeners[threading.get_ident()] = listener
        try:
            yield
        finally:
            self._listeners.pop(threading.get_ident(), None)

    @contextmanager
    def reserved(self, unless: Callable[[], bool] = lambda: False) -> Iterator[bool]:
        """
        Wait until this thread may push, and keep that push for it; yield whether it has waited.

        Only another process can still take it. The wait also ends once *unless* is true.

        Raises:
            RateReached: The worker is stopping, and would have to wait.
        """
        thread = threading.get_ident()
        try:
            yield bool(self.per_minute) and thread not in self._reserved and self._wait(unless)
        finally:
            self._reserved.discard(thread)

    def _wait(self, unless: Callable[[], bool]) -> bool:
        thread = threading.get_ident()
        has_waited = False
        tell = self._listeners.get(thread, lambda _: None)
        with self._mutex:
            self._queue.append(thread)
        try:
            while not (unless() or self._admit(thread)):
                if self.stopping.is_set():
                    raise self.error
                if not has_waited:
                    has_waited = True
                    tell(self.error)
                self.stopping.wait(_POLL_S)
        finally:
            with self._mutex, suppress(ValueError):
                self._queue.remove(thread)
            if has_waited:
                tell(None)
        return has_waited

    def _admit(self, thread: int) -> bool:
        with self._mutex:
            ahead = len(self._reserved) + self._queue.index(thread)
            if len(self._recent()) + ahead >= self.per_minute:
                return False
            self._queue.remove(thread)
            self._reserved.add(thread)
            return True

    # -- counting --------------------------------------------------------------------------------

    @contextmanager
    def counted(self) -> Iterator[Callable[[], None]]:
        """
        Count the push that is made inside. The caller holds the lock under which the clone pushes.

        Yields a function that takes it back, for a push that has sent nothing.
        """
        if not self.per_minute:
            yield lambda: None
            return
        clock = self.repository.clock
        earlier = self._recent()
        is_sent = True

        def take_back() -> None:
            nonlocal is_sent
            is_sent = False

        with self._mutex:
            self._write([*earlier, clock.wall()])
            self._reserved.discard(threading.get_ident())
        try:
            yield take_back
        finally:
            # The server may have seen it at any time until now.
            with suppress(MachineTrouble):
                self._write([*earlier, clock.wall()] if is_sent else earlier)

    @property
    def _path(self) -> Path:
        return self.repository.state / f"pushes-{quote(self.via, safe='')}.json"

    def _recent(self) -> list[float]:
        try:
            times = list(map(float, json.loads(self._path.read_bytes())))
        except OSError, ValueError, TypeError:
            return []
        # A clock that is set back must not stop all pushes until it has caught up.
        now_s = self.repository.clock.wall()
        return [at_s for at_s in times if abs(now_s - at_s) < WINDOW_S]

    def _write(self, times: list[float]) -> None:
        try:
            replace_file(self._path, json.dumps(times))
        except OSError as error:
            raise MachineTrouble(f"a push cannot be counted: {error}") from None
