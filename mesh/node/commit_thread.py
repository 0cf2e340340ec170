"""
A thread of the driver's own, in which it commits while the loop goes on.

trio's threads cost a turn of the loop and a fifth of a millisecond more, for which every durable
write would wait; and those who wait for the network may have used them all up.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable
from queue import SimpleQueue
from threading import Thread
from typing import Any, Final, TypeAlias

import trio

from crdt.classes import define, field


@define(eq=False)
class _Job:
    """What is to be done, by whose order, and what came of it."""

    run: Callable[..., Any]
    arguments: tuple[Any, ...]
    task: trio.lowlevel.Task
    loop: trio.lowlevel.TrioToken
    value: Any = None
    error: BaseException | None = None


_Jobs: TypeAlias = "SimpleQueue[_Job | None]"
_NAME: Final = "commits"


def _work(jobs: _Jobs) -> None:
    while (job := jobs.get()) is not None:
        try:
            job.value = job.run(*job.arguments)
        except BaseException as error:  # noqa: BLE001 - it is raised where it was asked for
            job.error = error
        try:
            job.loop.run_sync_soon(trio.lowlevel.reschedule, job.task)
        except trio.RunFinishedError:
            # Nobody is left who would hear of it.
            return
        del job


def _never(_: object) -> trio.lowlevel.Abort:
    return trio.lowlevel.Abort.FAILED


@define(eq=False, weakref_slot=True)
class Worker:
    """Does one job after the other. The thread begins with the first, and ends with this."""

    _jobs: _Jobs = field(factory=SimpleQueue)
    _is_running: bool = False

    async def __call__(self, run: Callable[..., Any], *arguments: Any) -> Any:
        """What *run* returns, or raises. It is done to its end, also if the caller is cancelled."""
        if not self._is_running:
            self._is_running = True
            # By the queue alone, so that the thread keeps nobody alive.
            Thread(target=_work, args=(self._jobs,), name=_NAME, daemon=True).start()
            weakref.finalize(self, self._jobs.put, None).atexit = False
        task, loop = trio.lowlevel.current_task(), trio.lowlevel.current_trio_token()
        job = _Job(run, arguments, task, loop)
        self._jobs.put(job)
        await trio.lowlevel.wait_task_rescheduled(_never)
        if job.error is not None:
            raise job.error
        return job.value
