"""
The log of a Python run: the lines of `task.log`, and the traceback of a failure.

The program writes it into its node's home, as `mesh work` does with a command's output. The node
then serves it to other machines, and attaches it to the task.
"""

from __future__ import annotations

import os
import traceback
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Any, Final, Self

import anyio

from mesh.api.sdk.link import Link
from mesh.core.errors import MeshError, NotFound, Precondition, Unavailable
from mesh.observe.masking import Masker
from mesh.storage.attempt_logs import LogWriter, log_path

_FAILED: Final = "mesh: the run failed\n"
_TRACEBACK_LINES_MAX: Final = 500
#: How often a followed log is read.
_FOLLOW_S: Final = 0.25
_END_STAGES: Final = frozenset({"done", "failed", "cancelled"})
_SDK: Final = str(Path(__file__).parents[1])


class Trace:
    """Writes one run's log. A run that adds nothing has no file."""

    def __init__(self, home: Path | None, task: str, attempt: int) -> None:
        self._run = home, task, attempt
        self._writer: LogWriter | None = None
        self._masker: Masker | None = None
        self._is_over = False

    def mask(self, text: str) -> str:
        """Hide the secrets that this process knows, since every member can read a log."""
        self._masker = self._masker or Masker(os.environ)
        return self._masker.mask(text)

    def add(self, text: str) -> None:
        """Add lines. Raises Precondition for a task file."""
        home, task, attempt = self._run
        if home is None:
            raise Precondition(
                "a SQLite task file keeps no logs",
                hint="use the module `logging`, or move the tasks into a mesh: mesh migrate FILE",
            )
        self._writer = self._writer or LogWriter(log_path(home, task, attempt))
        self._writer.write(self.mask(text.removesuffix("\n") + "\n"))
        if self._is_over:
            self.close()

    def add_failure(self, error: BaseException) -> None:
        if self._run[0] is None:
            return
        # The frames through which the SDK has called the handler explain nothing.
        first = error.__traceback__
        while first and first.tb_next and _calls_the_handler(first.tb_frame):
            first = first.tb_next
        self.add(_FAILED + "".join(traceback.format_exception(type(error), error, first)))

    def close(self) -> None:
        writer = self._writer
        self._writer = None
        self._is_over = True
        if writer is not None:
            writer.close()


def _calls_the_handler(frame: FrameType) -> bool:
    # The package `outcome` carries the error of a synchronous handler out of its thread.
    is_carrier = frame.f_globals.get("__package__") == "outcome"
    return is_carrier or frame.f_code.co_filename.startswith(_SDK)


async def traceback_of(link: Link, task: str, reason: str) -> str | None:
    """Return the traceback of the failure with *reason*, if its log is within reach."""
    with suppress(MeshError):
        chunk = await link.ask("task_log", node=task, lines=_TRACEBACK_LINES_MAX)
        _, found, text = str(chunk["text"]).rpartition(_FAILED)
        # The latest log may be that of an earlier run, which has failed for another reason.
        if found and reason.partition("\n")[0].partition("; ")[0][:80] in text:
            return text
    return None


def _part_in(view: Mapping[str, Any]) -> int:
    """Return the number of the part in which a task goes on, or that of a part itself."""
    return int((view.get("part") or view.get("part_of") or {}).get("number", 0))


class Logs:
    """The asynchronous iterator that `Session.logs` returns."""

    def __init__(self, link: Link, task: str, *, follow: bool) -> None:
        self._link = link
        self._task = task
        self._follows = follow
        #: The part whose log is being read; None before the first read.
        self._part: int | None = None
        self._attempt: int | None = None
        self._place = 0
        self._lines: deque[str] = deque()
        self._rest = ""
        self._is_over = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> str:
        while not self._lines:
            if self._is_over:
                raise StopAsyncIteration
            await self._read()
        return self._lines.popleft()

    async def _read(self) -> None:
        if self._follows and self._part is None:
            self._part = _part_in(await self._link.ask("show", node=self._task))
        if await self._read_more():
            return
        # Read the log again after fetching the stage, since the run may have added lines and ended
        # since the last read.
        view = await self._link.ask("show", node=self._task)
        if await self._read_more() or (self._follows and await self._begin_next_attempt()):
            return
        if self._begin_next_part(_part_in(view)):
            return
        if self._follows and view.get("stage", "done") not in _END_STAGES:
            await anyio.sleep(_FOLLOW_S)
        else:
            self._end_line()
            self._is_over = True

    async def _read_more(self) -> bool:
        chunk = await self._chunk(attempt=self._attempt, after=self._place)
        if chunk is None or chunk["place"] == self._place:
            return False
        self._part = chunk.get("part")
        self._attempt, self._place = chunk["attempt"], chunk["place"]
        *lines, self._rest = (self._rest + chunk["text"]).split("\n")
        self._lines.extend(lines)
        return True

    async def _begin_next_attempt(self) -> bool:
        latest = await self._chunk(lines=1) if self._attempt else None
        if latest is None or self._attempt is None or latest["attempt"] <= self._attempt:
            return False
        self._end_line()
        self._attempt = self._attempt + 1
        self._place = 0
        return True

    def _begin_next_part(self, last: int) -> bool:
        if not self._follows or self._part is None or self._part == last:
            return False
        self._end_line()
        if self._part < last:
            self._part += 1
            self._attempt = 1
        else:
            # The task has begun again from its first input.
            self._part = 0
            self._attempt = None
        self._place = 0
        return True

    def _end_line(self) -> None:
        if self._rest:
            self._lines.append(self._rest)
        self._rest = ""

    async def _chunk(self, **arguments: int | None) -> dict[str, Any] | None:
        part = {} if self._part is None else {"part": self._part}
        try:
            chunk: dict[str, Any] = await self._link.ask(
                "task_log", node=self._task, **arguments, **part
            )
        except NotFound:
            return None
        except Unavailable:
            # The machine with the log may come back, or another may take the task over.
            view = await self._link.ask("show", node=self._task) if self._follows else {}
            if view.get("stage", "done") in _END_STAGES:
                raise
            return None
        return chunk
