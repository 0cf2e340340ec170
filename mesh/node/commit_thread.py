"""
The driver's dedicated thread, which commits while the event loop continues.

trio's thread pool would add a loop iteration and 0.2 ms to every durable write, and tasks that wait
for the network may have exhausted it.
"""

from __future__ import annotations

import weakref
from collections.abc import Awaitable, Callable
from queue import SimpleQueue
from threading import Thread
from typing import Any, Final

import trio

from crdt.classes import define, field, frozen


@define(eq=False)
class _Job:
    """A function call queued for the database commit thread, with its waiting task and result."""

    run: Callable[..., Any]
    arguments: tuple[Any, ...]
    task: trio.lowlevel.Task
    loop: trio.lowlevel.TrioToken
    value: Any = None
    error: BaseException | None = None


type _Jobs = SimpleQueue[_Job | None]
_NAME: Final = "commits"


def _run_jobs(jobs: _Jobs) -> None:
    while (job := jobs.get()) is not None:
        try:
            job.value = job.run(*job.arguments)
        except BaseException as error:  # noqa: BLE001 - re-raised in the waiting task
            job.error = error
        try:
            job.loop.run_sync_soon(trio.lowlevel.reschedule, job.task)
        except trio.RunFinishedError:
            # The event loop has ended, so nobody is waiting for the result.
            return
        del job


def _refuse_abort(_: object) -> trio.lowlevel.Abort:
    return trio.lowlevel.Abort.FAILED


@define(eq=False, weakref_slot=True)
class Worker:
    """
    A dedicated thread that runs database commits in order, off the event loop.

    The thread starts on first use, and ends when this object is garbage-collected.
    """

    _jobs: _Jobs = field(factory=SimpleQueue)
    _is_running: bool = False

    async def __call__(self, run: Callable[..., Any], *arguments: Any) -> Any:
        """Call *run* on the commit thread and return its result. Cancellation waits for it."""
        if not self._is_running:
            self._is_running = True
            # Pass only the queue, so that the thread does not keep this object alive.
            Thread(target=_run_jobs, args=(self._jobs,), name=_NAME, daemon=True).start()
            weakref.finalize(self, self._jobs.put, None).atexit = False
        task = trio.lowlevel.current_task()
        loop = trio.lowlevel.current_trio_token()
        job = _Job(run, arguments, task, loop)
        self._jobs.put(job)
        await trio.lowlevel.wait_task_rescheduled(_refuse_abort)
        if job.error is not None:
            raise job.error
        return job.value


@frozen
class Disk:
    """
    How a node commits.

    Attributes:
        new_runner: Returns what calls each commit's function, with its arguments.
        flushes: Whether a commit waits until its data is on the disk.
    """

    new_runner: Callable[[], Callable[..., Awaitable[Any]]] = Worker
    flushes: bool = True


async def _at_once(run: Callable[..., Any], *arguments: Any) -> Any:
    await trio.lowlevel.cancel_shielded_checkpoint()
    return run(*arguments)


REAL_DISK: Final = Disk()
#: For virtual time, in which a commit takes no time, and no machine loses its power.
INSTANT_DISK: Final = Disk(lambda: _at_once, flushes=False)
