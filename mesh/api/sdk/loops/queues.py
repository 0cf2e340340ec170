"""
Where a session takes tasks, learns that it has lost them, and reports on them.

`NodeQueue` waits in the node, on the queue of `mesh work`. `PolledQueue` is for a SQLite file, and
for a node that has no room for another waiting call.
"""

from __future__ import annotations

import json
import os
import random
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final, NamedTuple

import anyio
import anyio.lowlevel

from crdt.classes import define, field, frozen
from mesh.api.sdk.errors import Unsupported, error_of
from mesh.api.sdk.link import Link
from mesh.api.sdk.process.helpers import RETRY_S, masked
from mesh.core.errors import BackPressure, Conflict, MeshError, NotFound, Precondition, Unknown
from mesh.core.workers import ClaimState
from mesh.operations.specs.programs import TAKEN_MAX
from mesh.runs.groups import ONLY_GROUP, Group
from mesh.storage.worker_status import own_version
lazy from mesh.api.sdk.loops.endings import Ending, Endings
lazy from mesh.api.sdk.loops.node_waits import is_passing
lazy from mesh.runs.outcomes import Call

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
#: One `loop_report` request is full at this many reports, or this many characters.
_REPORTS_MAX: Final = 100
_REPORT_CHARACTERS_MAX: Final = 500_000


@frozen
class Wanted:
    """The tasks that a loop asks for. *is_served* is true for `serve`, and false for `work()`."""

    filters: Mapping[str, Any]
    until_empty: bool
    is_served: bool
    worker_version: str | None = field(factory=own_version)


@frozen
class Claim:
    """A task that was just claimed, with the JSON text of its input if that came with it."""

    view: dict[str, Any]
    input: str | None = None
    group: Group = ONLY_GROUP


class Watched(NamedTuple):
    """A claim to watch. Only a loop's run *can_be_stopped* by a budget or the brake."""

    id: str
    attempt: int
    can_be_stopped: bool
    #: Whether its run knows that a budget is used up.
    is_told: bool = False


class News(NamedTuple):
    """The state of a claim, and any reason to interrupt its run although the claim holds."""

    state: ClaimState
    stop: str | None = None
    #: No majority has stored the step that was sent.
    is_unconfirmed: bool = False
    #: The run is not cancelled for `stop`, but ends at its next `spend` or step.
    is_gentle: bool = False

    @classmethod
    def of(cls, run: Mapping[str, Any]) -> News:
        flags = run.get("is_unconfirmed", False), run.get("is_gentle", False)
        return cls(ClaimState(run["state"]), run["stop"], *flags)


@define(eq=False)
class PolledQueue:
    """Polls for tasks after each event. It knows nothing of budgets or the brake."""

    link: Link
    _changed: anyio.Event = field(factory=anyio.Event)
    #: The loops of one session claim one at a time.
    _claiming: anyio.Lock = field(factory=anyio.Lock)
    _is_listening: bool = False
    _seekers: int = 0

    async def take(self, wanted: Wanted, _most: int, **_: object) -> list[Claim] | None:
        """
        Claim one task. If none is ready, wait a while and return None.

        With `until_empty`, return an empty list if no task remains.
        """
        self._seekers += 1
        try:
            changed = self._changed
            if (claims := await self.take_now(wanted)) is not None:
                return claims
            was_listening, self._is_listening = self._is_listening, True
            if not was_listening:
                self.link.start(self._listen)
            with anyio.move_on_after(POLL_S if was_listening else _FIRST_POLL_S):
                await changed.wait()
            await anyio.sleep(random.uniform(0, _JITTER_S))  # noqa: S311 - no secret
            return None
        finally:
            self._seekers -= 1

    async def claim_best(self, **chosen: Any) -> dict[str, Any] | None:
        async with self._claiming:
            view: dict[str, Any] | None = await self.link.ask("ready", claim=True, **chosen)
        return view

    async def take_now(self, wanted: Wanted) -> list[Claim] | None:
        """Like `take`, but without waiting."""
        if (view := await self.claim_best(**wanted.filters, waits=True)) is not None:
            return [Claim(view)]
        return [] if await self.has_ended(wanted) else None

    async def has_ended(self, wanted: Wanted) -> bool:
        """Whether a loop with `until_empty` has no tasks left."""
        if not wanted.until_empty:
            return False
        counts = await self.link.ask("backlog", **wanted.filters)
        return not (counts["ready"] or counts["claimed"] or counts["later"])

    async def _listen(self) -> None:
        while True:
            with suppress(MeshError):
                async with self.link.client.events(types=[*_NODE_EVENTS, *_TASK_EVENTS]) as events:
                    async for _ in events:
                        self._changed.set()
                        self._changed = anyio.Event()
                        if not self._seekers:
                            self._is_listening = False
                            return
            await anyio.sleep(RETRY_S)

    async def watch(self, claims: Sequence[Watched]) -> dict[tuple[str, int], News]:
        news = {}
        for task, attempt, *_ in claims:
            if await self._held_attempt(task) != attempt:
                news[task, attempt] = News(ClaimState.SUPERSEDED)
        if not news:
            await anyio.sleep(_FIRST_POLL_S)
        return news

    async def _held_attempt(self, task: str) -> int | None:
        """Return the attempt for which the session holds *task*, by whichever of its jobs."""
        try:
            claim = (await self.link.ask("renew", node=task, answer="short"))["claim"]
        except Conflict, NotFound:
            return None
        return int(claim["attempt"]) if claim and claim["won"] else None

    async def spend(self, _task: str, _attempt: int, _spent: list[list[Any]]) -> News:
        raise Unsupported.of("task.spend")

    async def steps(
        self, _task: str, _attempt: int, _steps: Sequence[Mapping[str, Any]], **_: bool
    ) -> News:
        raise Unsupported.of("task.step")

    async def end(
        self, call: Call, attempt: int, _endings: Endings | None = None
    ) -> ClaimState | None:
        """
        End a loop's run, and return the claim's state if the claim was lost.

        A lost claim can still submit a result, but no other outcome. The operations act on the
        session's latest claim, so nothing is sent if another job holds that one.
        """
        task = call.arguments["node"]
        if await self._held_attempt(task) not in {attempt, None}:
            return ClaimState.SUPERSEDED
        try:
            is_done = call.operation == "done"
            status = (await self.link.ask("show", node=task))["status"] if is_done else None
            if call.operation == "worker_abandon" or status in {"cancelled", "blocked"}:
                call = Call("release", {"node": task})
            await self.end_directly(call)
        except Conflict:
            return ClaimState.SUPERSEDED
        except Precondition:
            if call.operation != "release":
                raise
            return ClaimState.WITHDRAWN
        return None

    async def end_directly(self, call: Call) -> None:
        """End a claim with an ordinary operation, and raise any refusal."""
        try:
            await self.link.ask(call.operation, **call.arguments)
        except Unknown:
            # The retry is refused if the first call took effect.
            with suppress(Conflict, Precondition):
                await self.link.ask(call.operation, **call.arguments)


#: Receives the number of the machine's grants, and why it may claim nothing, if it may not.
type OnRights = Callable[[int, str | None], None]


@contextmanager
def _only_passing_errors() -> Iterator[None]:
    try:
        yield
    except MeshError as error:
        if is_passing(error):
            raise


@define(eq=False)
class _Report:
    run: list[Any]
    response: dict[str, Any] | MeshError | None = None


@define(eq=False)
class NodeQueue:
    """Waits for tasks in the node, and sends concurrent reports in one request."""

    link: Link
    _polled: PolledQueue
    #: The ids of the tasks that the program was given, and has not ended.
    _claimed: set[str]
    _unsent: deque[_Report] = field(factory=deque)
    _sending: anyio.Event | None = None
    #: The `repr` of each `Wanted` for which this session has already looked for claims that an
    #: earlier process with its name has left.
    _recovered: set[str] = field(factory=set)
    #: The requests for tasks that have failed with a passing error, perhaps after a claim.
    _failed: deque[tuple[Wanted, str]] = field(factory=deque)
    #: Whether the node has asked for results and claims in one request, when it last gave tasks.
    _wants_ends: bool = False

    async def take(
        self, wanted: Wanted, most: int, *, on_rights: OnRights, **more: object
    ) -> list[Claim] | None:
        """
        Wait a while for tasks, and claim up to *most*; *more* has arguments of `loop_take`.

        Return None if no task was claimed and the caller should try again. With `until_empty`,
        return an empty list if no task remains.
        """
        if self.link.caller.named and repr(wanted) not in self._recovered:
            self._recovered.add(repr(wanted))
            self.link.start(self._release_strays_in_time, wanted, None)
        try:
            await self._clean_up_failed_request()
            return await self._take(wanted, min(most, TAKEN_MAX), more, on_rights)
        except Unknown:
            await anyio.sleep(_JITTER_S)
        except BackPressure:
            # `take_now` knows no groups, so it could start the tasks of a paused group.
            names_groups = not {"skip_groups", "group"}.isdisjoint(more)
            with suppress(BackPressure):
                if not names_groups and (claims := await self._polled.take_now(wanted)) is not None:
                    return claims
            await anyio.sleep(POLL_S)
        return None

    async def take_after(
        self,
        ends: Sequence[Ending],
        wanted: Wanted,
        most: int,
        *,
        on_rights: OnRights,
        **more: object,
    ) -> list[Claim] | None:
        """Like `take`, but first end some runs, and do not wait. Later calls meet any error."""
        with suppress(MeshError):
            return await self._take(wanted, min(most, TAKEN_MAX), more, on_rights, ends)
        return None

    async def _take(
        self,
        wanted: Wanted,
        most: int,
        more: Mapping[str, object],
        on_rights: OnRights,
        ends: Sequence[Ending] = (),
    ) -> list[Claim] | None:
        link = self.link
        request = os.urandom(8).hex()
        if ends:
            more = {**more, "ends": [it.run for it in ends]}
        if wanted.worker_version:
            more = {**more, "worker_version": wanted.worker_version}
        try:
            taken = await link.ask(
                "loop_take", **wanted.filters, count=most, until_empty=wanted.until_empty,
                handler=wanted.is_served, parts=True, request=request, owner=link.caller.owner,
                **{"seconds": _WAIT_S, **more},
            )  # fmt: skip
        except Unknown, anyio.get_cancelled_exc_class():
            # The node may have claimed tasks of which this program will never hear.
            link.start(self._release_strays_in_time, wanted, request)
            raise
        except MeshError as error:
            if ends or (is_passing(error) and not isinstance(error, BackPressure)):
                self._failed.append((wanted, request))
            raise
        self._claimed.update(view["id"] for view in taken["tasks"])
        self._wants_ends = taken.get("wants_ends", False)
        for ending, response in zip(ends, taken.get("ended", ()), strict=True):
            ending.response = response
        if rights := taken.get("rights"):
            on_rights(rights["grants"], rights["lost"])
        groups = taken["groups"]
        claims = [
            Claim(view, taken["inputs"].get(view["id"]), Group.of(groups.get(view["id"])))
            for view in taken["tasks"]
        ]
        return claims if claims or taken["empty"] else None

    async def _clean_up_failed_request(self) -> None:
        """
        Release what the oldest failed request has claimed.

        Each failure adds only one such request, so they do not pile up.
        """
        if self._failed:
            failed = self._failed.popleft()
            try:
                await self._release_strays(*failed)
            except BaseException:
                self._failed.append(failed)
                raise

    async def _release_strays_in_time(self, wanted: Wanted, request: str | None) -> None:
        while True:
            with suppress(MeshError):
                return await self._release_strays(wanted, request)
            await anyio.sleep(POLL_S)

    async def _release_strays(self, wanted: Wanted, request: str | None) -> None:
        """Release the claims on which nobody works. Only a passing error is raised."""
        link = self.link
        with _only_passing_errors():
            for stray in await link.repeated("loop_strays", **wanted.filters, request=request):
                if stray["id"] not in self._claimed:
                    with _only_passing_errors():
                        operation = "worker_abandon" if stray["has_run"] else "release"
                        await link.repeated(operation, node=stray["id"])

    async def watch(self, watched: Sequence[Watched]) -> dict[tuple[str, int], News]:
        """Wait until there is news for some of the claims, and return it by task and attempt."""
        runs = [[it.id, it.attempt] for it in watched if it.can_be_stopped]
        claims = [[it.id, it.attempt] for it in watched if not it.can_be_stopped]
        ask = self.link.ask
        more: dict[str, Any] = {"seconds": _WAIT_S, "owner": self.link.caller.owner}
        if told := [it.id for it in watched if it.is_told]:
            more["told"] = told
        polled = {}
        try:
            news = await ask("loop_watch", runs=runs, claims=claims, **more)
        except BackPressure:
            polled = await self._polled.watch([it for it in watched if not it.can_be_stopped])
            news = await ask("loop_report", runs=[[it, {"attempt": n}] for it, n in runs])
        return polled | {(run["id"], run["attempt"]): News.of(run) for run in news}

    async def spend(self, task: str, attempt: int, spent: list[list[Any]]) -> News:
        return News.of(await self._report(task, attempt=attempt, spent=spent))

    async def steps(
        self, task: str, attempt: int, steps: Sequence[Mapping[str, Any]], *, between_steps: bool
    ) -> News:
        """Store any records of a line in their order. Usually they share one request."""
        if not steps:
            return News.of(await self._report(task, attempt=attempt))
        *earlier, last = steps
        reports = [_Report([task, {"attempt": attempt, "step": step}]) for step in earlier]
        self._unsent.extend(reports)
        run = await self._report(task, attempt=attempt, step=last, between_steps=between_steps)
        for report in reports:
            await self._response(report)
        return News.of(run)

    async def end(
        self, call: Call, attempt: int, endings: Endings | None = None
    ) -> ClaimState | None:
        """End a loop's run. The node decides whether a lost claim may still report."""
        if call.operation == "ask":
            # A report carries no question.
            await self.link.ask("ask", **call.arguments)
            call = Call("release", {"node": call.arguments["node"]})
        arguments = {name: it for name, it in call.arguments.items() if it is not None}
        task = arguments.pop("node")
        facts = {"attempt": attempt, "end": call.operation, "arguments": masked(arguments)}
        report = _Report([task, facts])
        # After any other outcome, the loop may have to pause, or skip the task. After a failed
        # request, `take` has to clean up.
        is_plain = call.operation == "done" and not self._failed
        if endings is not None and self._wants_ends and is_plain:
            report.response = await endings.send(report.run)
        if report.response is None:
            self._unsent.append(report)
        run = await self._response(report)
        return state if (state := ClaimState(run["state"])).is_lost else None

    async def _report(self, task: str, **facts: Any) -> dict[str, Any]:
        report = _Report([task, facts])
        self._unsent.append(report)
        return await self._response(report)

    async def _response(self, report: _Report) -> dict[str, Any]:
        """
        Wait until *report* has been sent, and return the node's response to it.

        One of the waiting callers sends the reports of all, so no background task is needed.
        """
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
            # Jobs that were started together often end together. Yield once, so that their reports
            # join this request.
            await anyio.lowlevel.checkpoint()
            room = _REPORT_CHARACTERS_MAX
            while self._unsent and room > 0 and len(batch) < _REPORTS_MAX:
                batch.append(self._unsent.popleft())
                room -= len(json.dumps(batch[-1].run))
            try:
                runs = await self.link.repeated("loop_report", runs=[it.run for it in batch])
            except MeshError as error:
                runs = [error] * len(batch)
            for report, run in zip(batch, runs, strict=True):
                report.response = run
        finally:
            self._unsent.extendleft(it for it in reversed(batch) if it.response is None)
            self._sending = None
            sending.set()
