"""Sends the latest `task.report` of each of a session's tasks, together and once a second."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Iterable
from contextlib import suppress
from itertools import batched
from numbers import Integral
from typing import Final

import anyio

from mesh.api.sdk.link import Link
from mesh.api.sdk.runs.run import Run
from mesh.core.errors import Conflict, Denied, MeshError, NotFound, UsageError
from mesh.operations.arguments import check
from mesh.operations.specs import OPERATIONS
from mesh.operations.specs.tasks import BATCH_MAX

#: The time between two rounds of reports. Nodes gossip them no more often.
REPORT_S: Final = 1.0
_log: Final = logging.getLogger("mesh")


class ProgressReports:
    """
    One session's unsent reports.

    A timer sends them while there are any. A caller sends them only if that timer is not running,
    or is late because a handler has kept the event loop busy.
    """

    def __init__(self, link: Link) -> None:
        self._link = link
        self._latest: dict[str, tuple[Run, int]] = {}
        self._due_s = -math.inf
        self._has_timer = False
        #: The tasks with a value on its way, which must not overtake a newer one.
        self._sending: dict[str, anyio.Event] = {}

    def note(self, task: str, run: Run, percent: int) -> bool:
        """Keep a value, in any thread. Return whether the caller has to `send` it."""
        if type(percent) is not int or not 0 <= percent <= 100:
            percent = _checked(task, percent)
        if not _is_running(run):
            return False
        self._latest[task] = run, percent
        # The last value cannot wait, since the task is about to end.
        return percent == 100 or not self._has_timer or time.monotonic() > self._due_s + REPORT_S

    async def forget(self, task: str) -> None:
        """Drop a task's unsent value, since a newer one is about to be written."""
        self._latest.pop(task, None)
        await self._wait_until_sent(task)

    async def send(self, task: str) -> None:
        """Send this task's value now, and the others too if they are due."""
        await self._wait_until_sent(task)
        if self._has_timer and time.monotonic() < self._due_s:
            await self._send([task])
            return
        self._has_timer = self._has_timer or self._link.start(self._send_each_second)
        await self._send_all()

    async def _wait_until_sent(self, task: str) -> None:
        while sent := self._sending.get(task):
            await sent.wait()

    async def _send_each_second(self) -> None:
        while True:
            await anyio.sleep(REPORT_S)
            # A thread that notes a value from here on sees no timer, and sends it.
            self._has_timer = False
            if not self._latest:
                return
            self._has_timer = True
            await self._send_all()

    async def _send_all(self) -> None:
        self._due_s = time.monotonic() + REPORT_S
        for tasks in batched(list(self._latest), BATCH_MAX, strict=False):
            await self._send(tasks)

    async def _send(self, tasks: Iterable[str]) -> None:
        taken = {
            task: report
            for task in tasks
            if task not in self._sending and (report := self._latest.pop(task, None))
        }
        sent = anyio.Event()
        self._sending |= dict.fromkeys(taken, sent)
        try:
            percents = {task: value for task, (run, value) in taken.items() if _is_running(run)}
            for task in await self._write(percents):
                if _is_running(run := taken[task][0]):
                    run.lose()
        except MeshError as error:
            _log.debug("progress was not reported: %s", error)
        finally:
            for task in taken:
                del self._sending[task]
            sent.set()

    async def _write(self, percents: dict[str, int]) -> list[str]:
        """Return the tasks whose claims have ended."""
        lost: list[str] = []
        if len(percents) > 1 and self._link.has_node:
            # It is refused by an older node, and if no single grant covers all the tasks.
            with suppress(UsageError, Denied, NotFound):
                return [*await self._link.ask("progress_many", percents=percents)]
        for task, percent in percents.items():
            try:
                await self._link.ask("progress", node=task, percent=percent, answer="short")
            except Conflict:
                lost.append(task)
            except (Denied, NotFound) as error:
                _log.debug("the progress of task %s was refused: %s", task, error)
        return lost


def _checked(task: str, percent: object) -> int:
    """Raise as the node would, since a later request could tell no caller."""
    given = {"node": task, "percent": int(percent) if isinstance(percent, Integral) else percent}
    return int(check(OPERATIONS["progress"].arguments, given)["percent"])


def _is_running(run: Run) -> bool:
    return not (run.attempt.must_terminate or run.attempt.has_concluded or run.is_settled)
