"""
Where a session takes tasks, learns that it has lost them, and reports on them.

`NodeQueue` waits in the node, on the queue of `mesh work`. `PolledQueue` is for a SQLite file, a
node of 0.5.0 or earlier, and a node that has no room for another waiting call.
"""

from __future__ import annotations

import json
import os
import random
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import anyio
import anyio.lowlevel

from crdt.classes import define, field, frozen
from mesh.api.sdk.errors import Unsupported, error_of
from mesh.api.sdk.helpers import RETRY_S, masked, repeated
from mesh.core.errors import BackPressure, Conflict, MeshError, NotFound, Precondition, Unknown
from mesh.core.workers import ClaimState
from mesh.operations.specs.programs import TAKEN_MAX

if TYPE_CHECKING:
    from mesh.api.sdk.session import Session
    from mesh.api.sdk.work import ClaimedTask

#: How long one call waits in the node.
_WAIT_S: Final = 300.0
#: The polling interval without events, which notices due retries and expired leases.
POLL_S: Final = 5.0
#: The first wait is shorter, because a change may have come just before the subscription.
_FIRST_POLL_S: Final = 0.5
#: Random delay before claiming, so that programs that see another's claim can skip theirs.
_JITTER_S: Final = 0.1
#: Events that may make work available.
_NODE_EVENTS: Final = ("node.created", "node.updated", "node.moved", "node.archived")
_TASK_EVENTS: Final = ("task.claimed", "task.released", "task.completed", "task.failed")
#: A call takes no further reports once it has this many, or this many characters.
_REPORTS_MAX: Final = 100
_REPORT_CHARACTERS_MAX: Final = 500_000


@frozen
class Wanted:
    """What a loop asks for; *is_served* tells `serve` from `work()`."""

    filters: Mapping[str, Any]
    until_empty: bool
    is_served: bool


@frozen
class Claim:
    """A task that was just claimed, with the JSON text of its input if that came with it."""

    view: dict[str, Any]
    input: str | None = None


@define(eq=False)
class PolledQueue:
    """Asks again after each event. It knows nothing of budgets or the brake."""

    session: Session
    _changed: anyio.Event = field(factory=anyio.Event)
    _is_listening: bool = False
    _seekers: int = 0

    async def take(self, wanted: Wanted, _most: int) -> list[Claim]:
        """Wait for tasks and claim them; with `until_empty`, return none if none remain."""
        self._seekers += 1
        try:
            while True:
                changed = self._changed
                if (claims := await self.take_now(wanted)) is not None:
                    return claims
                was_listening, self._is_listening = self._is_listening, True
                if not was_listening:
                    self.session.state.start(self._listen)
                with anyio.move_on_after(POLL_S if was_listening else _FIRST_POLL_S):
                    await changed.wait()
                await anyio.sleep(random.uniform(0, _JITTER_S))  # noqa: S311 - no secret
        finally:
            self._seekers -= 1

    async def take_now(self, wanted: Wanted) -> list[Claim] | None:
        """Like `take`, but return None instead of waiting."""
        if (view := await self.session.claim_best(**wanted.filters, waits=True)) is not None:
            return [Claim(view)]
        if not wanted.until_empty:
            return None
        counts = await self.session.ask("backlog", **wanted.filters)
        return None if counts["ready"] or counts["claimed"] or counts["later"] else []

    async def _listen(self) -> None:
        while True:
            with suppress(MeshError):
                async with self.session.events(types=[*_NODE_EVENTS, *_TASK_EVENTS]) as events:
                    async for _ in events:
                        self._changed.set()
                        self._changed = anyio.Event()
                        if not self._seekers:
                            self._is_listening = False
                            return
            await anyio.sleep(RETRY_S)

    async def watch(self, tasks: Sequence[ClaimedTask]) -> None:
        for task in tasks:
            try:
                await self.session.ask("renew", node=task.id, answer="short")
            except (Conflict, NotFound):
                task.note_state(ClaimState.SUPERSEDED)
        await anyio.sleep(_FIRST_POLL_S)

    async def spend(self, _task: ClaimedTask, _spent: list[list[Any]]) -> None:
        raise Unsupported.of("task.spend")

    async def end(self, task: ClaimedTask, operation: str, arguments: dict[str, Any]) -> None:
        """End a loop's run. If the claim is lost, only a result is reported."""
        try:
            status = (await self.session.show(task)).status if operation == "done" else None
            if operation == "worker_abandon" or status in {"cancelled", "blocked"}:
                operation, arguments = "release", {}
            await self.end_directly(task, operation, arguments)
        except Conflict:
            task.is_lost = True
        except Precondition:
            if operation != "release":
                raise
            task.is_lost = True

    async def end_directly(self, task: ClaimedTask, operation: str, more: dict[str, Any]) -> None:
        """End a claim with an ordinary operation, and raise any refusal."""
        session, arguments, is_final = self.session, {**more, "node": task.id}, False
        if not await session.state.has_values():
            arguments.pop("result_type", None)
            is_final = arguments.pop("final", False)
        try:
            await session.ask(operation, **arguments)
        except Unknown:
            # The retry is refused if the first call took effect.
            with suppress(Conflict, Precondition):
                await session.ask(operation, **arguments)
        if is_final:
            await session.set_status(task, "failed")


@define(eq=False)
class _Report:
    run: list[Any]
    response: dict[str, Any] | MeshError | None = None


@define(eq=False)
class NodeQueue:
    """Waits in the node, and sends together the reports that are ready together."""

    session: Session
    _unsent: deque[_Report] = field(factory=deque)
    _sending: anyio.Event | None = None
    #: The filters for which the tasks of an earlier process have been looked for.
    _recovered: set[str] = field(factory=set)

    async def take(self, wanted: Wanted, most: int) -> list[Claim]:
        """Wait for tasks and claim up to *most*; with `until_empty`, none if none remain."""
        state = self.session.state
        state.begin_work()
        if self.session.caller.named and repr(wanted) not in self._recovered:
            self._recovered.add(repr(wanted))
            state.start(self._release_strays, wanted, None)
        while True:
            try:
                claims = await self._take(wanted, min(most, TAKEN_MAX))
            except Unknown:
                await anyio.sleep(_JITTER_S)
                continue
            except BackPressure:
                claims = None
                with suppress(BackPressure):
                    claims = await state.polled.take_now(wanted)
                if claims is None:
                    await anyio.sleep(POLL_S)
            if claims is not None:
                return claims

    async def _take(self, wanted: Wanted, most: int) -> list[Claim] | None:
        session, request = self.session, os.urandom(8).hex()
        try:
            taken = await session.ask(
                "loop_take", **wanted.filters, count=most, until_empty=wanted.until_empty,
                handler=wanted.is_served, seconds=_WAIT_S, request=request,
                owner=session.caller.owner,
            )  # fmt: skip
        except (Unknown, anyio.get_cancelled_exc_class()):
            # The node may have claimed tasks of which this program will never hear.
            session.state.start(self._release_strays, wanted, request)
            raise
        session.state.claimed.update(view["id"] for view in taken["tasks"])
        claims = [Claim(view, taken["inputs"].get(view["id"])) for view in taken["tasks"]]
        return claims if claims or taken["empty"] else None

    async def _release_strays(self, wanted: Wanted, request: str | None) -> None:
        session = self.session
        with suppress(MeshError):
            for stray in await repeated(session, "loop_strays", **wanted.filters, request=request):
                if stray["id"] not in session.state.claimed:
                    with suppress(Conflict, Precondition):
                        operation = "worker_abandon" if stray["has_run"] else "release"
                        await repeated(session, operation, node=stray["id"])

    async def watch(self, tasks: Sequence[ClaimedTask]) -> None:
        """Wait until there is news for some of the *tasks*, and tell them."""
        runs = [[task.id, task.attempt] for task in tasks if task.is_from_loop]
        claims = [[task.id, task.attempt] for task in tasks if not task.is_from_loop]
        ask, owner = self.session.ask, self.session.caller.owner
        try:
            news = await ask("loop_watch", runs=runs, claims=claims, seconds=_WAIT_S, owner=owner)
        except BackPressure:
            news = await ask("loop_report", runs=[[it, {"attempt": n}] for it, n in runs])
            await self.session.state.polled.watch([it for it in tasks if not it.is_from_loop])
        by_run = {(run["id"], run["attempt"]): run for run in news}
        for task in tasks:
            if run := by_run.get((task.id, task.attempt)):
                task.note_state(ClaimState(run["state"]), run["stop"])

    async def spend(self, task: ClaimedTask, spent: list[list[Any]]) -> None:
        run = await self._report(task, spent=spent)
        task.note_state(ClaimState(run["state"]), run["stop"] if task.is_from_loop else None)

    async def end(self, task: ClaimedTask, operation: str, arguments: dict[str, Any]) -> None:
        """End a loop's run. The node decides whether a lost claim may still report."""
        run = await self._report(task, end=operation, arguments=masked(arguments))
        task.is_lost |= ClaimState(run["state"]).is_lost

    async def _report(self, task: ClaimedTask, **facts: Any) -> dict[str, Any]:
        """Have a report sent. One of the callers sends for all, so none needs a background task."""
        report = _Report([task.id, {"attempt": task.attempt, **facts}])
        self._unsent.append(report)
        while report.response is None:
            await (self._send() if self._sending is None else self._sending.wait())
        if isinstance(report.response, MeshError):
            raise report.response
        if report.response["refusal"]:
            raise error_of(report.response["refusal"])
        return report.response

    async def _send(self) -> None:
        self._sending = sending = anyio.Event()
        batch: list[_Report] = []
        try:
            # Jobs that were started together often end together.
            await anyio.lowlevel.checkpoint()
            room = _REPORT_CHARACTERS_MAX
            while self._unsent and room > 0 and len(batch) < _REPORTS_MAX:
                batch.append(self._unsent.popleft())
                room -= len(json.dumps(batch[-1].run))
            try:
                runs = await repeated(self.session, "loop_report", runs=[it.run for it in batch])
            except MeshError as error:
                runs = [error] * len(batch)
            for report, run in zip(batch, runs, strict=True):
                report.response = run
        finally:
            self._unsent.extendleft(it for it in reversed(batch) if it.response is None)
            self._sending = None
            sending.set()
