"""`mesh.step`: a function whose every call in a handler is a `task.step`."""

from __future__ import annotations

import inspect
import re
import threading
import time
from collections.abc import Callable, Mapping
from functools import cache, partial, wraps
from itertools import count
from string import Formatter
from types import NoneType
from typing import Any, Final, ParamSpec, TypeAlias, TypeVar, overload

import anyio

from crdt.classes import frozen
from mesh.api.sdk.app.shapes import hint_of
from mesh.api.sdk.current import asynchronous, current_task, is_any_task_running
from mesh.api.sdk.errors import Fail, Snooze, Stopped, TaskFailed, Unsupported
from mesh.api.sdk.failures import members
from mesh.api.sdk.replay.branches import task_or_thread
from mesh.api.sdk.replay.scopes import SCOPE
from mesh.api.sdk.step_bodies import BODIES
from mesh.api.sdk.values import Duration, seconds_of, task_fields
from mesh.api.sdk.work import BlockingTask
from mesh.core.errors import UsageError

#: The pause between tries doubles up to this.
DELAY_S_MAX: Final = 60.0
_DOUBLINGS_MAX: Final = 30
_NEVER_RETRIED: Final = (Fail, Snooze, Stopped, TaskFailed, Unsupported)
_P = ParamSpec("_P")
_T = TypeVar("_T")
_Errors: TypeAlias = type[Exception] | tuple[type[Exception], ...]


@frozen
class _Tries:
    """How often a step's function is tried within one run, and for how long."""

    timeout_s: float | None
    retries: int
    delay_s: float
    retry_on: _Errors

    def pause_s(self, error: Exception, failures: int) -> float | None:
        """Return the pause before the next try; None if *error* is the step's outcome."""
        # A second try would give its inner steps new numbers, and so pay for them again. The
        # task's own retry keeps them.
        scope = SCOPE.get()
        has_inner_steps = scope is not None and scope.has_calls
        is_retried = all(
            isinstance(it, self.retry_on) and not isinstance(it, _NEVER_RETRIED)
            for it in members(error)
        )
        if failures > self.retries or has_inner_steps or not is_retried:
            return None
        pause_s = self.delay_s * 2.0 ** min(failures - 1, _DOUBLINGS_MAX)
        return min(pause_s, max(self.delay_s, DELAY_S_MAX))


@overload
def step(function: Callable[_P, _T], /) -> Callable[_P, _T]: ...
@overload
def step(
    *,
    name: str | None = None,
    timeout: Duration | None = None,
    retries: int = 0,
    retry_delay: Duration = 1,
    retry_on: _Errors = Exception,
) -> Callable[[Callable[_P, _T]], Callable[_P, _T]]: ...
def step(
    function: Callable[..., Any] | None = None,
    /,
    *,
    name: str | None = None,
    timeout: Duration | None = None,
    retries: int = 0,
    retry_delay: Duration = 1,
    retry_on: _Errors = Exception,
) -> Any:
    """
    Make each call of a function within a handler a step, whose result has the annotated type.

    Args:
        function: The function, if the decorator is used without options.
        name: The step's name; by default the function's. It may name the item by the function's
            parameters, as in `"pay {order.id}"`, and must if parallel branches call the function.
        timeout: Limits each try of an async function, which then raises TimeoutError.
        retries: How often a try is repeated within the run, before its error reaches the handler.
        retry_delay: The first pause between tries. It doubles, up to a minute.
        retry_on: The errors that are worth another try.
    """
    task_fields(timeout=timeout, retries=retries, fields=None)
    classes: tuple[object, ...] = retry_on if isinstance(retry_on, tuple) else (retry_on,)
    if not all(isinstance(it, type) and issubclass(it, Exception) for it in classes):
        raise UsageError(
            f"invalid retry_on: {retry_on!r:.60}",
            hint="pass an exception class, or a tuple of them",
        )
    timeout_s = None if timeout is None else seconds_of(timeout, "timeout")
    tries = _Tries(timeout_s, retries, seconds_of(retry_delay, "retry_delay"), retry_on)
    decorate = partial(_declared, name, tries)
    return decorate if function is None else decorate(function)


def _declared(name: str | None, tries: _Tries, function: Callable[..., Any]) -> Callable[..., Any]:
    _check_function(function, tries)
    is_async = inspect.iscoroutinefunction(function)
    body = (_async_body if is_async else _blocking_body)(function, tries)
    name_of_call = _namer(function, name)
    returns = cache(partial(hint_of, function, "return"))

    # This is no coroutine function, since a step is numbered when it is called, not when awaited.
    @wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        if (task := _task_for(function.__name__, is_async=is_async)) is None:
            return body(*args, **kwargs)
        kind = None if returns() in (Any, NoneType) else returns()
        return task.step(name_of_call(args, kwargs), partial(body, *args, **kwargs), returns=kind)

    BODIES[call] = body
    if is_async:
        _mark_as_async(call)
    return call


def _check_function(function: object, tries: _Tries) -> None:
    if not inspect.isroutine(function):
        raise UsageError(
            f"mesh.step takes a function, and got {function!r:.60}",
            hint='pass options by name, as in @mesh.step(name="pay")',
        )
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise UsageError(
            f"step {function.__name__} is a generator, which has no result to store",
            hint="return a list, and pass items on with task.emit",
        )
    if tries.timeout_s is not None and not inspect.iscoroutinefunction(function):
        raise UsageError(
            f"step {function.__name__} is synchronous, so no timeout can stop it",
            hint="give its client the timeout, or make it an async function",
        )


def _mark_as_async(function: Callable[..., Any]) -> None:
    """Tell frameworks that *function* returns a coroutine."""
    if mark := getattr(inspect, "markcoroutinefunction", None):
        mark(function)
    else:
        # Python 3.11 has no mark. It tests this flag, which does not change how the code runs.
        code = function.__code__
        function.__code__ = code.replace(co_flags=code.co_flags | inspect.CO_COROUTINE)


def _task_for(name: str, *, is_async: bool) -> Any:
    """Return the calling code's task in the form that the step needs; None outside any task."""
    task = current_task()
    if task is None:
        if is_any_task_running() and isinstance(task_or_thread(), threading.Thread):
            raise Fail(
                f"step {name} was called in a thread that belongs to no task, so it would not be "
                "stored; use pool.submit(contextvars.copy_context().run, function, …), or "
                f"{name}.__wrapped__ for a plain call"
            )
        return None
    if is_async:
        return asynchronous(task)
    if not isinstance(task, BlockingTask):
        raise Fail(
            f"step {name} is synchronous, and would block the event loop; make it async, or "
            f"write: await anyio.to_thread.run_sync({name}, …)"
        )
    return task


def _namer(
    function: Callable[..., Any], name: str | None
) -> Callable[[tuple[Any, ...], Mapping[str, Any]], str]:
    signature = inspect.signature(function)
    template = name or function.__name__
    try:
        fields = [field for _, field, _, _ in Formatter().parse(template) if field is not None]
    except ValueError as error:
        raise UsageError(f"invalid name: {name!r:.60}", hint=str(error)) from None
    for field in fields:
        if re.split(r"[.\[]", field)[0] not in signature.parameters:
            raise UsageError(
                f"the name {name!r:.60} uses {field!r}, which {function.__name__} does not take",
                hint=f"use one of its parameters: {', '.join(signature.parameters)}",
            )

    def name_of_call(args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> str:
        if not fields:
            return template.format()
        bound = signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return template.format_map(bound.arguments)

    return name_of_call


def _async_body(function: Callable[..., Any], tries: _Tries) -> Callable[..., Any]:
    async def one_try(args: Any, kwargs: Any) -> Any:
        with anyio.move_on_after(tries.timeout_s):
            return await function(*args, **kwargs)
        raise TimeoutError(f"step {function.__name__} took over {tries.timeout_s:g} s")

    attempt = function if tries.timeout_s is None else lambda *args, **more: one_try(args, more)

    @wraps(function)
    async def body(*args: Any, **kwargs: Any) -> Any:
        for failures in count(1):
            try:
                return await attempt(*args, **kwargs)
            except Exception as error:
                if (pause_s := tries.pause_s(error, failures)) is None:
                    raise
                note = _note(function, failures, error)
            task = current_task()
            await (anyio.sleep(pause_s) if task is None else _pause(task, note, pause_s))
        raise AssertionError("the count has no end")

    return body


def _blocking_body(function: Callable[..., Any], tries: _Tries) -> Callable[..., Any]:
    @wraps(function)
    def body(*args: Any, **kwargs: Any) -> Any:
        for failures in count(1):
            try:
                return function(*args, **kwargs)
            except Exception as error:
                if (pause_s := tries.pause_s(error, failures)) is None:
                    raise
                note = _note(function, failures, error)
            if (task := current_task()) is None:
                time.sleep(pause_s)
            else:
                _pause(task, note, pause_s)
        raise AssertionError("the count has no end")

    return body


def _note(function: Callable[..., Any], failures: int, error: Exception) -> str:
    return f"try {failures} of step {function.__name__} has failed: {error!r}"


def _pause(task: Any, note: str, pause_s: float) -> Any:
    return task._perform(partial(task._before_next_try, note, pause_s))  # noqa: SLF001 - hidden only from programs
