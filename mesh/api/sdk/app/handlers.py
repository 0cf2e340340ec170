"""
`Handler`: one kind of task, and the calls that create such tasks.

The first argument of each call is the caller. With a session the call is an ordinary request, and
with a task it is a step. Await the call if the caller's own methods are async.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import suppress
from datetime import timedelta
from typing import (
    TYPE_CHECKING,
    Any,
    Literal,
    NamedTuple,
    Unpack,
    get_args,
    overload,
)

from crdt.classes import frozen
from mesh.api.sdk.app.options import Declared, Options, check_title, fields_of_task, refuse_unknown
from mesh.api.sdk.app.submissions import Submission, in_session, typed_result
from mesh.api.sdk.blocking import Blocking
from mesh.api.sdk.documents import Named, Worknode, name_of
from mesh.api.sdk.errors import TaskFailed
from mesh.api.sdk.results import details_of, end_of, value_of
from mesh.api.sdk.session import Session
from mesh.api.sdk.signatures import signature_of
from mesh.api.sdk.typed.annotations import NO_ANNOTATION, Unresolved, hint_of, namespace_of
from mesh.api.sdk.typed.converter import Converter, Role
from mesh.api.sdk.values import schedule_of
from mesh.api.sdk.work import BlockingTask, Task
from mesh.core.errors import UsageError
from mesh.core.handler_names import checked_name, skill_of

if TYPE_CHECKING:
    from mesh.api.sdk.app.application import App

type _Async = Session | Task
type _Sync = Blocking | BlockingTask
type _Soon[T] = Coroutine[Any, Any, T]


@frozen
class Failure:
    """
    What `on_failure` is told about a task that has ended without a result.

    Attributes:
        id: The id of that task.
        cause: `failed` (it has no retry left), `expired` or `cancelled`.
        reason: The error of its last run, the reason for its cancellation, or that it has expired.
        unknown_calls: The `once` calls of that task and its children that have no outcome, as in
            `charge(order=7)`. Each may have had its effect.
    """

    id: str
    cause: Literal["failed", "expired", "cancelled"]
    reason: str
    unknown_calls: tuple[str, ...] = ()


class Types(NamedTuple):
    """The annotations of a handler. Without one, a value arrives in its JSON form."""

    input: Any
    result: Any


class Converters(NamedTuple):
    """What sends and receives the values of a handler's `Types`."""

    input: Converter
    result: Converter


class Handler[I, R]:
    """
    A kind of task, with the types of its input and its result. `@app.handler` makes one.

    `mesh.Handler[Order, Receipt](app, "sell")` declares one whose code only the worker imports.

    Attributes:
        function: Runs its tasks; None until `implement` is called.
        hook: The function of `on_failure`, if there is one.
        swarm: The title of its own swarm within the app's, if it has one.
    """

    def __init__(self, app: App, name: str, **options: Unpack[Declared]) -> None:
        refuse_unknown(options, Declared)
        if checked_name(name) in app.handlers:
            raise UsageError(
                f"the app {app.name} has two handlers named {name}",
                hint="give one of them another name, as in @app.handler(name=…)",
            )
        for option in ("agents_max", "tenant_max"):
            most = options.get(option)
            if most is not None and (type(most) is not int or most < 1):
                raise UsageError(f"invalid {option}: {most!r:.40}", hint="pass a number from 1")
        self.swarm = options.get("swarm")
        if self.swarm is not None:
            check_title(self.swarm, "swarm")
        _refuse_other_limit(app, self.swarm or name, options.get("agents_max"))
        fields_of_task(options)
        self.app = app
        self.name = name
        self.options = options
        self.function: Callable[..., Any] | None = None
        self.hook: Callable[..., Any] | None = None
        self._types: Types | None = None
        self._converters: Converters | None = None
        app.handlers[name] = self

    def __repr__(self) -> str:
        return f"<handler {self.name} of {self.app.name}>"

    @property
    def path(self) -> str:
        """The path of the swarm that holds its tasks, or their tenants."""
        return self.app.path if self.swarm is None else f"{self.app.path}/{self.swarm}"

    @property
    def types(self) -> Types:
        """The declared types, read at first use, since their classes may be defined later."""
        if self._types is not None:
            return self._types
        self._types = self._declared_types()
        return self._types or Types(NO_ANNOTATION, NO_ANNOTATION)

    def _declared_types(self) -> Types | None:
        if declared := get_args(getattr(self, "__orig_class__", None)):
            return Types(*declared)
        if (function := self.function) is None:
            return None
        _, *inputs = signature_of(function).parameters
        takes = hint_of(function, inputs[0]) if inputs else None
        return Types(takes, hint_of(function, "return"))

    def _refuse_unread_types(self) -> None:
        # An annotation may name a class that is defined later. The first use then checks it.
        with suppress(Unresolved):
            types = self._declared_types() or ()
            for kind, role in zip(types, (Role.INPUT, Role.RESULT), strict=False):
                converter = Converter(kind, role, namespace_of(self.function))
                converter.check_arguments(f"the {role.name.lower()} of {self.name}")

    @property
    def converters(self) -> Converters:
        """The converters of its `types`."""
        if self._converters is not None:
            return self._converters
        types = self.types
        namespace = namespace_of(self.function)
        converters = Converters(
            Converter(types.input, Role.INPUT, namespace),
            Converter(types.result, Role.RESULT, namespace),
        )
        if self._types is not None:
            self._converters = converters
        return converters

    # -- the worker's code ----------------------------------------------------------------------

    @overload
    def implement(self, function: Callable[[Task, I], Awaitable[R]]) -> Handler[I, R]: ...
    @overload
    def implement(self, function: Callable[[BlockingTask, I], R]) -> Handler[I, R]: ...
    @overload
    def implement(
        self: Handler[None, R],
        function: Callable[[Task], Awaitable[R]] | Callable[[BlockingTask], R],
    ) -> Handler[None, R]: ...
    def implement(self, function: Callable[..., Any]) -> Handler[Any, R]:
        """Decorate the function that runs this handler's tasks."""
        if self.function is not None:
            raise UsageError(f"handler {self.name} has a function already", hint="remove one")
        if not _takes(function, 1, 2):
            raise UsageError(
                f"the function of handler {self.name} must take the task and at most one input, "
                "and return its result",
                hint="put several values into a dataclass",
            )
        self.function = function
        self._refuse_unread_types()
        return self

    @overload
    def on_failure(
        self, function: Callable[[Task, I, Failure], Awaitable[None]]
    ) -> Callable[[Task, I, Failure], Awaitable[None]]: ...
    @overload
    def on_failure(
        self, function: Callable[[BlockingTask, I, Failure], None]
    ) -> Callable[[BlockingTask, I, Failure], None]: ...
    def on_failure(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Decorate a function that runs, as a task, after a task has ended without a result."""
        if self.hook is not None:
            raise UsageError(f"handler {self.name} has an on_failure already", hint="remove one")
        if not _takes(function, 3):
            raise UsageError(
                f"the on_failure of handler {self.name} must take three arguments",
                hint="take its own task, the failed task's input, and a mesh.Failure",
            )
        self.hook = function
        return function

    # -- creating tasks -------------------------------------------------------------------------

    @overload
    def submit(self, by: _Async, value: I, /, **options: Unpack[Options]) -> _Soon[str]: ...
    @overload
    def submit(self, by: _Sync, value: I, /, **options: Unpack[Options]) -> str: ...
    def submit(self, by: _Async | _Sync, value: I, /, **options: Unpack[Options]) -> Any:
        """Create a task, and return its id. The task goes on whatever becomes of the caller."""
        return Submission(self, by, options).submit(value)

    @overload
    def submit_many(
        self, by: _Async, values: Iterable[I], /, **options: Unpack[Options]
    ) -> _Soon[list[str]]: ...
    @overload
    def submit_many(
        self, by: _Sync, values: Iterable[I], /, **options: Unpack[Options]
    ) -> list[str]: ...
    def submit_many(
        self, by: _Async | _Sync, values: Iterable[I], /, **options: Unpack[Options]
    ) -> Any:
        """Check all values, create a task for each, and return the ids in that order."""
        return Submission(self, by, options).submit_many(values)

    @overload
    def run(self, by: _Async, value: I, /, **options: Unpack[Options]) -> _Soon[R]: ...
    @overload
    def run(self, by: _Sync, value: I, /, **options: Unpack[Options]) -> R: ...
    def run(self, by: _Async | _Sync, value: I, /, **options: Unpack[Options]) -> Any:
        """Create a task, and return its result. Raises TaskFailed if it ends without one."""
        return Submission(self, by, options).run(value)

    @overload
    def map(
        self,
        by: _Async,
        values: Iterable[I],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[Options],
    ) -> _Soon[list[R]]: ...
    @overload
    def map(
        self,
        by: _Sync,
        values: Iterable[I],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[Options],
    ) -> list[R]: ...
    @overload
    def map(
        self,
        by: _Async,
        values: Iterable[I],
        /,
        *,
        return_exceptions: bool,
        **options: Unpack[Options],
    ) -> _Soon[list[R | TaskFailed]]: ...
    @overload
    def map(
        self,
        by: _Sync,
        values: Iterable[I],
        /,
        *,
        return_exceptions: bool,
        **options: Unpack[Options],
    ) -> list[R | TaskFailed]: ...
    def map(
        self,
        by: _Async | _Sync,
        values: Iterable[I],
        /,
        *,
        return_exceptions: bool = False,
        **options: Unpack[Options],
    ) -> Any:
        """
        Create a task for each value, and return their results in that order.

        Raises TaskFailed once all have ended, if one has no result. With *return_exceptions*, that
        error stands in place of the result.
        """
        return Submission(self, by, options).map(values, return_exceptions=return_exceptions)

    @overload
    def schedule(
        self, m: Session, cron: str | timedelta, value: I, /, *,
        timezone: str | None = None,
        overlap: bool = False, **options: Unpack[Options],
    ) -> _Soon[str]: ...  # fmt: skip
    @overload
    def schedule(
        self, m: Blocking, cron: str | timedelta, value: I, /, *,
        timezone: str | None = None,
        overlap: bool = False, **options: Unpack[Options],
    ) -> str: ...  # fmt: skip
    def schedule(
        self, m: Session | Blocking, cron: str | timedelta, value: I, /, *,
        timezone: str | None = None,
        overlap: bool = False, **options: Unpack[Options],
    ) -> Any:  # fmt: skip
        """
        Create a task at the times of *cron*, as `m.schedule` does; return the trigger's id.

        *cron* may be an interval, such as `"every 45m"`. A later call with the same tenant and key
        replaces the schedule.
        """
        return Submission(self, m, options).schedule(
            schedule_of(cron), value, timezone, overlap=overlap
        )

    @overload
    def unschedule(
        self, m: Session, /, *, tenant: str | None = None, key: str | None = None
    ) -> _Soon[bool]: ...
    @overload
    def unschedule(
        self, m: Blocking, /, *, tenant: str | None = None, key: str | None = None
    ) -> bool: ...
    def unschedule(
        self, m: Session | Blocking, /, *, tenant: str | None = None, key: str | None = None
    ) -> Any:
        """Remove the schedule with this tenant and key; return whether there was one."""
        return Submission(self, m, Options(tenant=tenant, key=key)).unschedule()

    @overload
    def fire(
        self, m: Session, /, *, tenant: str | None = None, key: str | None = None
    ) -> _Soon[str]: ...
    @overload
    def fire(self, m: Blocking, /, *, tenant: str | None = None, key: str | None = None) -> str: ...
    def fire(
        self, m: Session | Blocking, /, *, tenant: str | None = None, key: str | None = None
    ) -> Any:
        """
        Create the task of the schedule with this tenant and key now; return the task's id.

        If the schedule allows no overlap and has an active task, return that one.
        """
        return Submission(self, m, Options(tenant=tenant, key=key)).fire()

    # -- existing tasks -------------------------------------------------------------------------

    @overload
    def result(self, m: Session, task: Named, /, timeout_s: float | None = None) -> _Soon[R]: ...
    @overload
    def result(self, m: Blocking, task: Named, /, timeout_s: float | None = None) -> R: ...
    def result(self, m: Session | Blocking, task: Named, /, timeout_s: float | None = None) -> Any:
        """Wait for the result of one of this handler's tasks, as `m.result` does."""

        async def result(session: Session) -> Any:
            view = Worknode(await session.ask("values_summary", node=name_of(task)))
            if view.kind in {"task", "subtask"} and skill_of(self.name) not in view["skills"]:
                raise UsageError(
                    f"task {view.short} is no task of handler {self.name}",
                    hint="use its own handler's result(), or m.result()",
                )
            end = await end_of(session.state.waits, view.id, timeout_s)
            return typed_result(self, value_of(end), details_of(end))

        return in_session(m, result)

    @overload
    def cancel(
        self,
        m: Session,
        /,
        tenant: str | None = None,
        *,
        lock: str | None = None,
        reason: str | None = None,
    ) -> _Soon[list[str]]: ...
    @overload
    def cancel(
        self,
        m: Blocking,
        /,
        tenant: str | None = None,
        *,
        lock: str | None = None,
        reason: str | None = None,
    ) -> list[str]: ...
    def cancel(
        self,
        m: Session | Blocking,
        /,
        tenant: str | None = None,
        *,
        lock: str | None = None,
        reason: str | None = None,
    ) -> Any:
        """Cancel its unfinished tasks, or those of a *tenant* or *lock*; return their ids."""

        async def cancel(session: Session) -> Any:
            under = await self.app.open(session)
            return await session.ask(
                "app_cancel",
                under=under,
                handler=self.name,
                tenant=tenant,
                lock=lock,
                reason=reason,
            )

        return in_session(m, cancel)


def _takes(function: Callable[..., Any], *counts: int) -> bool:
    """Whether *function* has one of these numbers of parameters, and is no generator."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        return False
    parameters = signature_of(function).parameters.values()
    are_positional = all(it.kind <= it.POSITIONAL_OR_KEYWORD for it in parameters)
    return are_positional and len(parameters) in counts


def _refuse_other_limit(app: App, swarm: str, most: int | None) -> None:
    """Refuse two values of `agents_max` for one swarm, since each would overwrite the other."""
    if most is None:
        return
    for other in app.handlers.values():
        limit = other.options.get("agents_max")
        if (other.swarm or other.name) == swarm and limit not in {None, most}:
            raise UsageError(
                f"agents_max is {most}, but {other.name} has given the swarm {swarm} {limit}",
                hint="give the handlers of one swarm the same limit, or each a swarm of its own",
            )
