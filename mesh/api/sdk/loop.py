"""
A loop: the jobs that take tasks together, and pause together.

That is one `serve`, or those `work()` iterators of a session that have the same filters. It drives
the breaker of `mesh.runs`, and is listed in its node's home, so that people can see and drain it.
"""

from __future__ import annotations

import os
import weakref
from contextlib import suppress
from itertools import count
from typing import Any, Final

import anyio

from mesh.api.sdk.claims import Claims
from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.queues import Claim, Wanted
from mesh.core.errors import MeshError
from mesh.core.sessions import read_process
from mesh.operations.arguments import ITEMS_MAX
from mesh.runs.breaker import LOOP_PAUSE_S_MAX, Breaker, Others, Outlook
from mesh.runs.outcomes import Call, Outcome, Report
from mesh.storage.loop_registry import LoopRegistration, Trouble

#: How often a paused loop looks whether it is drained, or has no tasks left.
_PAUSED_POLL_S: Final = 1.0
_OUTLOOK_S_MAX: Final = 5.0
_REASON_CHARACTERS_MAX: Final = 200
_numbers: Final = count(1)


class Loop:
    """Takes tasks for its jobs, unless their failures show that this program is at fault."""

    def __init__(self, claims: Claims, filters: dict[str, Any]) -> None:
        self.claims, self._filters = claims, filters
        self._breaker = Breaker(pause_s_max=LOOP_PAUSE_S_MAX, probe_s_max=LOOP_PAUSE_S_MAX)
        self._resumed = anyio.Event()
        self._requests = count()
        #: The request that has taken each probe, by task. To the breaker, each request is a job.
        self._probers: dict[str, str] = {}
        self._trouble, self._shown = Trouble(), Trouble()
        self._registration = _register(claims)
        #: `close` for a loop whose iterators are dropped.
        self._finalizer = weakref.finalize(self, _remove, self._registration, os.getpid())

    def close(self) -> None:
        self._finalizer()

    @property
    def is_draining(self) -> bool:
        return self._registration is not None and self._registration.is_draining()

    # -- taking ---------------------------------------------------------------------------------

    async def take(self, wanted: Wanted, most: int) -> list[Claim]:
        """
        Wait for tasks, and claim up to *most*.

        Return none if the loop is drained, or if none remain with `until_empty`.
        """
        await self.claims.disown_left()
        queue, breaker = await self.claims.queue(), self._breaker
        job, identity = str(next(self._requests)), await self._identity()
        while not self.is_draining:
            if not breaker.admits(job, anyio.current_time()):
                if await self._pause(wanted):
                    break
                continue
            if breaker.cause is None:
                claims = await queue.take(wanted, most, **identity)
            else:
                claims = await queue.take(wanted, 1, **self._probe(), **identity)
            if claims and not await self._may_start(job, claims):
                continue
            if claims is not None:
                return claims
        return []

    def _probe(self) -> dict[str, Any]:
        """Return the arguments of `loop_take` by which a paused loop chooses its next task."""
        resting = self._breaker.resting(anyio.current_time())
        skipped = (
            {"skip": [*resting][-ITEMS_MAX:], "seconds": min(resting.values())} if resting else {}
        )
        return {"probe": self._breaker.probe_place, **skipped}

    async def _identity(self) -> dict[str, Any]:
        if self._registration is None or not await self.claims.link.has_runs():
            return {}
        return {"loop": self._registration.number}

    async def _pause(self, wanted: Wanted) -> bool:
        """Wait a little, and return whether no tasks remain."""
        remaining_s = self._breaker.resume_at_s - anyio.current_time()
        with anyio.move_on_after(
            remaining_s if 0 < remaining_s < _PAUSED_POLL_S else _PAUSED_POLL_S
        ):
            await self._resumed.wait()
        return await self.claims.polled.has_ended(wanted)

    async def _may_start(self, job: str, claims: list[Claim]) -> bool:
        """Give back tasks that were claimed while the loop began to pause or drain."""
        breaker = self._breaker
        if not self.is_draining and breaker.cause is None:
            return True
        if not self.is_draining and len(claims) == 1 and breaker.admits(job, anyio.current_time()):
            self._probers[claims[0].view["id"]] = job
            return True
        queue = await self.claims.queue()
        for claim in claims:
            task, attempt = claim.view["id"], claim.view["claim"]["attempt"]
            await queue.end(Call("release", {"node": task}), attempt)
            self.claims.forget(task)
        return False

    # -- outcomes -------------------------------------------------------------------------------

    async def record(self, task: str, report: Report, *, began_s: float) -> Report:
        """Tell the breaker how a run has ended; return the report, with the blame that it gives."""
        job, outlook, breaker = self._probers.pop(task, ""), None, self._breaker
        if report.outcome is Outcome.TASK_FAILED:
            outlook = await self._outlook(task, report)
        was_paused, now_s = breaker.cause is not None, anyio.current_time()
        report = breaker.record(job, task, report, now_s=now_s, began_s=began_s, outlook=outlook)
        if breaker.cause is not None and not was_paused:
            await self._announce_pause(breaker.cause)
        elif was_paused and breaker.cause is None:
            self._announce_resumption(report)
        return report

    async def _outlook(self, task: str, report: Report) -> Outlook:
        """Ask the node. Without its answer, the loop does not pause."""
        link, identity = self.claims.link, await self._identity()
        if identity and self._breaker.needs_outlook(report.text):
            with anyio.move_on_after(_OUTLOOK_S_MAX), suppress(MeshError):
                found = await link.ask(
                    "loop_outlook", node=task, owner=link.caller.owner, **identity, **self._filters
                )
                return Outlook(Others(found["others"]), found["open"])
        return Outlook(Others.NONE, 0)

    async def _announce_pause(self, cause: Report) -> None:
        reason = " ".join(cause.text.split())[:_REASON_CHARACTERS_MAX]
        log_warning(
            f"this worker pauses, because its tasks fail alike: {reason}; it tries one task now "
            "and then, and resumes when that succeeds"
        )
        self._show(self._trouble._replace(pause=reason))
        # Otherwise its idle jobs would be given the task that is about to be released.
        link = self.claims.link
        with suppress(MeshError):
            await link.ask("loop_recall", owner=link.caller.owner, **await self._identity())

    def _announce_resumption(self, report: Report) -> None:
        is_cured = report.outcome is Outcome.DONE
        log_warning("this worker resumes" + ("" if is_cured else "; failures use attempts again"))
        self._show(self._trouble._replace(pause=""))
        self._resumed.set()
        self._resumed = anyio.Event()

    def show_held_jobs(self, held: int, jobs: int) -> None:
        """Have reports say that *held* of the loop's *jobs* have handlers that do not return."""
        text = f"{held} of its {jobs} jobs are held by stopped handlers that have not returned"
        self._show(self._trouble._replace(held_jobs=text if held else ""), is_full=held == jobs)

    def _show(self, trouble: Trouble, *, is_full: bool = False) -> None:
        self._trouble = trouble
        # Other workers must not leave tasks to one that has no job for them.
        shown = trouble._replace(pause=trouble.pause or "it has no free job" * is_full)
        if shown != self._shown and self._registration is not None:
            self._shown = shown
            self._registration.write(shown)


def _register(claims: Claims) -> LoopRegistration | None:
    home, process = claims.link.home, read_process(claims.link.caller.owner)
    if home is None or process is None:
        return None
    registration = LoopRegistration(home, process, next(_numbers))
    try:
        registration.create()
    except OSError:  # A confined program cannot write to the home.
        return None
    return registration


def _remove(registration: LoopRegistration | None, pid: int) -> None:
    # A fork has a copy of the loop, and runs its finalizer when it exits.
    if registration is not None and os.getpid() == pid:
        registration.remove()
