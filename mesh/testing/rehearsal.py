"""`rehearsals`: runs a handler once for each point at which it can be interrupted."""

from __future__ import annotations

import asyncio
import contextvars
import tempfile
import threading
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any, Final

import anyio

from crdt.classes import define
from mesh.api.embedded import with_services
from mesh.api.node_thread import NodeThread
from mesh.api.sdk.app.handlers import Handler as DeclaredHandler
from mesh.api.sdk.documents import Worknode
from mesh.api.sdk.raised.failures import members
from mesh.api.sdk.replay.branches import task_or_thread
from mesh.api.sdk.replay.checks import StepPolicy
from mesh.api.sdk.runs.serving import check_handler
from mesh.api.sdk.session import Session
from mesh.api.sdk.values import Duration, seconds_of
from mesh.api.sdk.work import Handler
from mesh.core.errors import UsageError
from mesh.node.clock import wall_ms
from mesh.node.commit_thread import INSTANT_DISK, REAL_DISK, Disk
from mesh.node.node import open_node
from mesh.node.setup import init_mesh
from mesh.testing.attendant import Attendant, RehearsalFailed
from mesh.testing.points import Interrupter, Point
from mesh.testing.virtual.patches import virtual_time
from mesh.testing.virtual.turns import REAL, Turns, patiently
from mesh.worknode.resumption.parts import KIND as PART_KIND

#: The default of `limit`: about half a minute for a handler whose steps take no time.
POINTS_MAX: Final = 100
#: How many tasks each handler of `workers` runs at once. A guess.
_WORKERS_JOBS: Final = 10


@define(kw_only=True)
class _Script:
    """
    What all rehearsals of a handler share; see `rehearsals`.

    Attributes:
        runs: How many rehearsals have begun. It is also their seed, so that their ids differ.
        runner: One event loop for all rehearsals, since a client's open connections belong to the
            event loop that has opened them.
    """

    handler: Handler | DeclaredHandler[Any, Any]
    input: Any
    title: str
    tenant: str | None
    attach: Mapping[str, bytes]
    answer: Callable[[str], str | None]
    messages: list[Any]
    error: Callable[[], Exception] | None
    workers: Mapping[str, Handler]
    allow_flags: bool | frozenset[str]
    timeout_s: float
    is_virtual: bool
    renew_retries: bool
    runs: int = 0
    runner: asyncio.Runner | None = None

    def allows(self, code: str) -> bool:
        if isinstance(self.allow_flags, bool):
            return self.allow_flags
        return code in self.allow_flags


def rehearsals(
    handler: Handler | DeclaredHandler[Any, Any],
    *,
    input: Any = None,  # noqa: A002 - as `task.input`
    title: str = "Rehearsal",
    answer: str | Callable[[str], str | None] = "yes",
    messages: Iterable[Any] = (),
    error: Exception | type[Exception] | None = None,
    workers: Mapping[str, Handler] | None = None,
    allow_flags: bool | Iterable[str] = False,
    limit: int | None = None,
    timeout: Duration = 60,
    virtual: bool = False,
    renew_retries: bool = True,
    tenant: str | None = None,
    attach: Mapping[str, bytes] | None = None,
) -> Iterator[Rehearsal]:
    """
    Yield a rehearsal without an interruption, and then one for each point that it has passed.

        for rehearsal in rehearsals(refund, input={"order": 17}):
            payments.clear()
            rehearsal.run()
            assert payments == [(17, 30)], rehearsal

    The points are before each step, before each restart and before the result. A `once` step is
    also stopped during its call, and the questions about that call get true answers. The handler is
    served with the defaults of `serve`, and really calls its steps, so give it fake providers.
    Sleeps, timeouts and retries take no time.

    Args:
        handler: As for `serve`; or a handler of a `mesh.App`, which is then served whole.
        input: The task's input.
        title: The task's title.
        answer: The answer to each question, or a function from a question's text to its answer.
            If the function returns None, the question times out.
        messages: What `task.receive` returns, in this order. After the last, each timeout passes.
        error: Add a rehearsal for each step, in which the step raises this once, without its
            function being called.
        workers: The handlers of other swarms, such as those of `task.map`, by the swarm's path.
        allow_flags: Whether a flagged task passes, or the codes of the flags that do, such as
            `steps_mixed`.
        limit: Rehearse at most this many points, evenly spread. By default that is 100, with a
            warning if there are more.
        timeout: After this long in real time, a rehearsal's task counts as stuck.
        virtual: Whether each rehearsal runs in virtual time, from now on. The program's clock then
            advances with each wait, and `time.sleep` takes no time either.
        renew_retries: As for `serve`.
        tenant: For a handler of an app: the tenant of its task.
        attach: The task's files: their bytes by name.
    """
    for each in (handler, *(workers or {}).values()):
        if not isinstance(each, DeclaredHandler):
            check_handler(each, jobs=1)
    if limit is not None and (type(limit) is not int or limit < 1):
        raise UsageError(f"invalid limit: {limit!r:.40}", hint="pass a number above 0")
    if isinstance(messages, str | bytes | Mapping):
        raise UsageError(
            f"invalid messages: {messages!r:.40}", hint="pass a list, even of one message"
        )
    script = _Script(
        handler=handler,
        input=input,
        title=title,
        tenant=tenant,
        attach=attach or {},
        answer=partial(_answer_to, answer),
        messages=list(messages),
        error=None if error is None else _error_factory(error),
        workers=workers or {},
        allow_flags=_allowed_flags(allow_flags),
        timeout_s=seconds_of(timeout, "timeout"),
        is_virtual=virtual,
        renew_retries=StepPolicy.of(replay=True, renew_retries=renew_retries).renew_retries,
    )
    return _each_rehearsal(script, limit)


def _allowed_flags(given: bool | Iterable[str]) -> bool | frozenset[str]:  # noqa: FBT001
    if isinstance(given, bool):
        return given
    return frozenset([given] if isinstance(given, str) else given)


def _each_rehearsal(script: _Script, limit: int | None) -> Iterator[Rehearsal]:
    # With a factory, the runner leaves the thread's current event loop as it is.
    with closing(asyncio.Runner(loop_factory=asyncio.new_event_loop)) as runner:
        script.runner = runner
        try:
            first = Rehearsal(script, None)
            yield first
            points = first._passed_points()  # noqa: SLF001 - hidden only from tests
            chosen = _spread(points, limit or POINTS_MAX)
            sample = (
                f"a sample of {len(chosen)} of {len(points)} points" if chosen != points else ""
            )
            if sample and limit is None:
                warnings.warn(f"these rehearsals are {sample}; pass `limit`", stacklevel=2)
            for point in chosen:
                rehearsal = Rehearsal(script, point, sample)
                yield rehearsal
                rehearsal._passed_points()  # noqa: SLF001 - likewise
        finally:
            script.runner = None


def _spread(points: list[Point], most: int) -> list[Point]:
    """Return *most* of the points at even distances, with the last one."""
    if len(points) <= most:
        return points
    return [points[(number + 1) * len(points) // most - 1] for number in range(most)]


def _answer_to(answer: str | Callable[[str], str | None], question: str) -> str | None:
    given = answer(question) if callable(answer) else answer
    if given is None and callable(answer):
        return None
    if not isinstance(given, str):
        raise UsageError(
            f"invalid answer to {question!r:.80}: {given!r:.40}",
            hint='give text, such as "yes" or "no"',
        )
    return given


def _error_factory(error: object) -> Callable[[], Exception]:
    hint = 'pass an exception, such as ConnectionError("down")'
    if isinstance(error, Exception):
        return lambda: error
    if not (isinstance(error, type) and issubclass(error, Exception)):
        raise UsageError(f"invalid error: {error!r:.60}", hint=hint)
    factory = partial(error, "a rehearsed error")
    try:
        factory()
    except TypeError as cause:
        raise UsageError(f"{error.__name__} needs more than a message", hint=hint) from cause
    return factory


class Rehearsal:
    """
    One task for the handler, in a new mesh of its own. `str()` says where it is interrupted.

    Attributes:
        is_sample: The handler has more points than are rehearsed.
    """

    def __init__(self, script: _Script, point: Point | None, sample: str = "") -> None:
        self._script = script
        self._point = point
        self._sample = sample
        self._interrupter: Interrupter | None = None
        self.is_sample = bool(sample)

    def __repr__(self) -> str:
        if self._point is None:
            return "rehearsal without an interruption"
        step_name = self._interrupter.step_name if self._interrupter else None
        text = f"rehearsal {self._point.described(step_name)}"
        return f"{text}, in {self._sample}" if self._sample else text

    def run(self) -> Any:
        """
        Serve the task until it is done, and return its result. An async handler runs under asyncio.

        Raises:
            RehearsalFailed: The task has failed, is stuck, or has a flag that is not allowed.
        """
        if not isinstance(task_or_thread(), threading.Thread):
            raise UsageError(
                "rehearsal.run() would block this event loop",
                hint="write: await rehearsal.run_async()",
            )
        if (runner := self._script.runner) is None:
            return asyncio.run(self.run_async())
        return runner.run(self.run_async(), context=contextvars.copy_context())

    async def run_async(self) -> Any:
        """Like `run`, but in the caller's event loop, which may be trio's."""
        script = self._script
        script.runs += 1
        clock = virtual_time(script.runs, is_from_now=True) if script.is_virtual else nullcontext()
        try:
            with clock as turns, _lone_node(INSTANT_DISK if turns else REAL_DISK) as node:
                async with node.connect("") as session:
                    return await self._play(node, session, turns)
        except RehearsalFailed as failure:
            failure.add_note(f"In the {self}.")
            raise

    async def _play(self, node: NodeThread, session: Session, turns: Turns | None) -> Any:
        script = self._script
        handler = script.handler
        serve = partial(session.serve, patience=0, renew_retries=script.renew_retries)
        task, loop = await self._submit(session, serve)
        for name, data in script.attach.items():
            await session.attach(task, data=data, name=name)
        for message in script.messages:
            await session.send(task, message)
        interrupter = Interrupter(task.id, self._point, script.error() if script.error else None)
        session.state.points = interrupter
        self._interrupter = interrupter
        loops = [loop]
        for path, worker in script.workers.items():
            under = await _swarm_at(session, path)
            loops.append(partial(serve, worker, under=under, jobs=_WORKERS_JOBS))
        attendant = Attendant(node, session, task, interrupter, script.answer, turns=turns)
        done = await self._attend(attendant, loops)
        parts = await session.list(under=task, kind=PART_KIND) if "part" in done else []
        views = [done, *[await session.show(part) for part in parts]]
        for flag in (flag for view in views for flag in view.get("flags") or ()):
            if not script.allows(flag["code"]):
                raise RehearsalFailed("flagged", f"{flag['code']}: {flag['message']}")
        if isinstance(handler, DeclaredHandler):
            return await handler.result(session, task)
        return await session.result(task)

    async def _submit(self, session: Session, serve: partial[Any]) -> tuple[Worknode, partial[Any]]:
        """Create the rehearsal's task, and return it with the loop that serves it."""
        script = self._script
        handler = script.handler
        if not isinstance(handler, DeclaredHandler):
            swarm = await session.create("Rehearsals", kind="swarm")
            task = await session.create(script.title, under=swarm, input=script.input)
            return task, partial(serve, handler, under=swarm)
        if script.tenant is not None:
            await session.set_tenants(await handler.app.swarm(session))
        created = await handler.submit(session, script.input, tenant=script.tenant)
        # A run that lingers would take real time for each `receive`.
        loop = partial(handler.app.serve, session, patience=0, linger=0, jobs=_WORKERS_JOBS)
        return await session.show(created), partial(loop, renew_retries=script.renew_retries)

    async def _attend(self, attendant: Attendant, loops: list[partial[Any]]) -> Worknode:
        """Return the finished task. An error is raised without an exception group."""
        timeout_s = self._script.timeout_s
        done = None
        error = None
        try:
            async with anyio.create_task_group() as group:
                for loop in loops:
                    group.start_soon(loop)
                with anyio.CancelScope() as attending:
                    group.start_soon(_cancel_after, timeout_s, attending)
                    done = await attendant.until_done()
                group.cancel_scope.cancel()
        except BaseExceptionGroup as errors:
            error = next(members(errors))
        if error is not None:
            raise error
        if done is None:
            raise RehearsalFailed(
                "stuck", f"it has not ended within the timeout of {timeout_s:g} s"
            )
        return done

    def _passed_points(self) -> list[Point]:
        """
        Return the points that this rehearsal's task has passed.

        Raises UsageError if the rehearsal has not been run, since its test would then check
        nothing.
        """
        if self._interrupter is None:
            raise UsageError(
                f"the {self} has not been run",
                hint="call run() on each rehearsal before you take the next",
            )
        return self._interrupter.points(with_errors=self._script.error is not None)


async def _cancel_after(real_s: float, scope: anyio.CancelScope) -> None:
    end_s = REAL.monotonic() + real_s
    while (left_s := end_s - REAL.monotonic()) > 0:  # noqa: ASYNC110 - its sleeps may be virtual
        await anyio.sleep(min(left_s, 1))
    scope.cancel()


@contextmanager
def _lone_node(disk: Disk) -> Iterator[NodeThread]:
    """Run the only node of a new mesh. It listens on its Unix socket alone."""
    with tempfile.TemporaryDirectory(prefix="mesh-") as folder:
        home = Path(folder) / "home"
        with patiently():
            init_mesh(home, "rehearsal", wall_ms(), node_name="rehearsal")
            opening = open_node(home, listen=(), mdns=False, disk=disk)
            node = NodeThread(with_services(opening, serve=True, housekeeping=True))
        try:
            node.started.result()
            yield node
        finally:
            node.stop(at_once=True)
            node.ended.result()


async def _swarm_at(session: Session, path: str) -> Worknode:
    swarm = None
    for title in path.strip("/").split("/"):
        swarm = await session.create(title, kind="swarm", under=swarm, key=title)
    assert swarm is not None
    return swarm
