"""`mesh.step`: a function whose every call in a handler is a `task.step`."""

from __future__ import annotations

import inspect
import re
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date
from decimal import Decimal
from enum import Enum
from functools import cache, partial, wraps
from itertools import count
from pathlib import PurePath
from string import Formatter
from types import NoneType
from typing import Any, Final, overload
from uuid import UUID

import anyio
from attrs import evolve

from crdt.classes import frozen
from mesh.api.sdk.current import asynchronous, current_task, is_any_task_running, refuse_if_lost
from mesh.api.sdk.errors import Fail, Snooze, Stopped, TaskFailed, Unsupported
from mesh.api.sdk.raised.failures import members
from mesh.api.sdk.replay.branches import task_or_thread
from mesh.api.sdk.replay.returns import result_name
from mesh.api.sdk.replay.scopes import SCOPE
from mesh.api.sdk.signatures import signature_of
from mesh.api.sdk.steps.step_bodies import BODIES, ONCE, Once, OnceName
from mesh.api.sdk.typed.annotations import NO_ANNOTATION, Unresolved, hint_of, namespace_of
from mesh.api.sdk.typed.converter import Converter, Role
from mesh.api.sdk.values import Duration, seconds_of, task_fields
from mesh.api.sdk.work import BlockingTask
from mesh.core.errors import Denied, Mistake, NotFound, UsageError

#: The pause between tries doubles up to this.
DELAY_S_MAX: Final = 60.0
_DOUBLINGS_MAX: Final = 30
#: The attribute that marks the error of a step's own timeout.
_TIMED_OUT: Final = "_mesh_timed_out"
_NEVER_RETRIED: Final = (Denied, Fail, Snooze, Stopped, TaskFailed, Unsupported)
type _Errors = type[Exception] | tuple[type[Exception], ...]

#: What the name of a `once` step may use, since its text follows from its value alone.
_STABLE: Final = (str, int, float, Decimal, UUID, date, Enum, PurePath, NoneType)
#: A placeholder with an attribute or an index, as in `{order.id}`.
_PART_OF_OBJECT: Final = re.compile(r"\{(\w+)[.\[][^{}]*\}")


def _is_never_retried(error: BaseException) -> bool:
    return isinstance(error, _NEVER_RETRIED) or (isinstance(error, NotFound) and error.is_of_grants)


@frozen
class _Tries:
    """How often a step's function is tried within one run, and how long each try may take."""

    timeout_s: float | None
    retries: int
    delay_s: float
    retry_on: _Errors
    #: None unless the step runs at most once.
    no_effect: _Errors | None

    def had_no_effect(self, error: BaseException) -> bool:
        # The step's timeout and an interruption can come at any point of the call, so they prove
        # nothing. That holds even if `no_effect` covers them, as OSError covers TimeoutError.
        is_ours = isinstance(error, Stopped) or hasattr(error, _TIMED_OUT)
        return isinstance(error, self.no_effect or ()) and not is_ours

    def pause_s(self, error: Exception, failures: int) -> float | None:
        """Return the pause before the next try; None if *error* is the step's outcome."""
        # A step with inner steps is not tried again: they would get new numbers, and be paid for
        # twice. A retry of the whole task reuses their stored results.
        scope = SCOPE.get()
        has_inner_steps = scope is not None and scope.has_calls
        is_retried = all(
            isinstance(it, self.retry_on) and not _is_never_retried(it) for it in members(error)
        )
        may_repeat_effect = self.no_effect is not None and not self.had_no_effect(error)
        if failures > self.retries or has_inner_steps or not is_retried or may_repeat_effect:
            return None
        pause_s = self.delay_s * 2.0 ** min(failures - 1, _DOUBLINGS_MAX)
        return min(pause_s, max(self.delay_s, DELAY_S_MAX))


@overload
def step[**P, T](function: Callable[P, T], /) -> Callable[P, T]: ...
@overload
def step[**P, T](
    *,
    name: str | None = None,
    timeout: Duration | None = None,
    retries: int = 0,
    retry_delay: Duration = 1,
    retry_on: _Errors = Exception,
    once: bool = False,
    no_effect: _Errors = (),
) -> Callable[[Callable[P, T]], Callable[P, T]]: ...
def step(
    function: Callable[..., Any] | None = None,
    /,
    *,
    name: str | None = None,
    timeout: Duration | None = None,
    retries: int = 0,
    retry_delay: Duration = 1,
    retry_on: _Errors = Exception,
    once: bool = False,
    no_effect: _Errors = (),
) -> Any:
    """
    Make each call of a function within a handler a step, whose result has the annotated type.

    Args:
        function: The function, if the decorator is used without options.
        name: The step's name; by default the function's. It may include the function's parameters,
            as in `"pay {order.id}"`. If parallel branches call the function, their arguments or
            their names must differ.
        timeout: Limits each try of an async function, which then raises TimeoutError.
        retries: How often a try is repeated within the run, before its error reaches the handler.
        retry_delay: The first pause between tries. It doubles, up to a minute.
        retry_on: The errors that are worth another try.
        once: Call the function at most once for each task and name, in the whole mesh. If a call's
            outcome is unknown, as after a crash, an error or the timeout, a person is asked.
        no_effect: With *once*, the errors which prove that the call has done nothing. Only these
            are retried, and reach the handler.
    """
    task_fields(timeout=timeout, retries=retries, fields=None)
    _check_errors("retry_on", retry_on)
    _check_errors("no_effect", no_effect)
    _check_once(once, no_effect, retries)
    timeout_s = None if timeout is None else seconds_of(timeout, "timeout")
    delay_s = seconds_of(retry_delay, "retry_delay")
    tries = _Tries(timeout_s, retries, delay_s, retry_on, no_effect if once else None)
    decorate = partial(_declared, name, tries)
    return decorate if function is None else decorate(function)


def _check_errors(option: str, errors: object) -> None:
    classes = errors if isinstance(errors, tuple) else (errors,)
    if not all(isinstance(it, type) and issubclass(it, Exception) for it in classes):
        raise UsageError(
            f"invalid {option}: {errors!r:.60}", hint="pass an exception class, or a tuple of them"
        )


def _check_once(once: object, no_effect: _Errors, retries: int) -> None:
    if not isinstance(once, bool):
        raise UsageError(f"invalid once: {once!r:.60}", hint="pass True or False")
    if no_effect and not once:
        raise UsageError("no_effect applies only to a `once` step", hint="pass once=True too")
    if once and retries and not no_effect:
        raise UsageError(
            f"a `once` step repeats only a call that has had no effect, so retries={retries} "
            "would do nothing",
            hint="name the errors that prove it, as in no_effect=ConnectionRefusedError",
        )


def _declared(name: str | None, tries: _Tries, function: Callable[..., Any]) -> Callable[..., Any]:
    _check_function(function, tries)
    is_async = inspect.iscoroutinefunction(function)
    with_tries = partial(_async_body if is_async else _blocking_body, function)
    outside_tasks = with_tries(tries)
    body = outside_tasks
    returns = cache(partial(hint_of, function, "return"))
    converter = cache(partial(_converter_of, function))
    # The annotation may name a class that is defined later. The first call then checks it.
    with suppress(Unresolved):
        _converter_of(function)
    is_once = tries.no_effect is not None
    if is_once:
        # In a task, each try needs its own call ticket. So `step_once` makes the retries, and the
        # body makes none.
        body = with_tries(evolve(tries, retries=0))
        ONCE[body] = Once(tries.had_no_effect, tries.pause_s, lambda: returns() is not NoneType)
    namer = _Namer(function, name, is_once=is_once)

    # `call` is not `async def`, since a step must be numbered when it is called, not when awaited.
    @wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        if (task := _task_for(function.__name__, is_async=is_async)) is None:
            if is_once:
                _refuse_stray_call(function.__name__)
            return outside_tasks(*args, **kwargs)
        try:
            step_name = namer.name_of(args, kwargs)
        except Mistake as error:
            task._steps.refuse_name(error)  # noqa: SLF001 - hidden only from programs
        return task.step(step_name, partial(body, *args, **kwargs), returns=converter())

    BODIES[call] = body
    if is_async:
        inspect.markcoroutinefunction(call)
    return call


def _converter_of(function: Callable[..., Any]) -> Converter | None:
    """Return the converter of a step's results. Raises UsageError if none could arrive."""
    if (kind := hint_of(function, "return")) in (NO_ANNOTATION, NoneType):
        return None
    converter = Converter(kind, Role.STEP, namespace_of(function))
    converter.check(result_name(function.__name__))
    return converter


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


def _task_for(name: str, *, is_async: bool) -> Any:
    """Return the calling code's task in the form that the step needs; None outside any task."""
    task = current_task()
    if task is None:
        is_blocking = isinstance(task_or_thread(), threading.Thread)
        refuse_if_lost(f"step {name}", is_blocking_step=is_blocking)
        return None
    if is_async:
        return asynchronous(task)
    if not isinstance(task, BlockingTask):
        raise Fail(
            f"step {name} is synchronous, and would block the event loop; make it async, or "
            f"write: await anyio.to_thread.run_sync({name}, …)"
        )
    return task


def _refuse_stray_call(name: str) -> None:
    """Raise Fail if code without a task's context may still be working for a task."""
    if is_any_task_running() or SCOPE.get() is not None:
        raise Fail(
            f"step {name} runs at most once, but its caller lacks a task's context, so nothing "
            f'would protect the call; write task.step("name", {name}, …), or {name}.__wrapped__ '
            "for a plain call"
        )


def _async_body(function: Callable[..., Any], tries: _Tries) -> Callable[..., Any]:
    async def within_timeout(*args: Any, **kwargs: Any) -> Any:
        with anyio.move_on_after(tries.timeout_s):
            return await function(*args, **kwargs)
        error = TimeoutError(f"step {function.__name__} took over {tries.timeout_s:g} s")
        if tries.no_effect is not None:
            setattr(error, _TIMED_OUT, True)
        raise error

    attempt = function if tries.timeout_s is None else within_timeout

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
    return task._perform(partial(task._steps.before_next_try, note, pause_s))  # noqa: SLF001 - hidden only from programs


class _Namer:
    """Names a function's calls by a template. Raises UsageError for an invalid template."""

    def __init__(self, function: Callable[..., Any], name: str | None, *, is_once: bool) -> None:
        self._function = function.__name__
        self._signature = signature_of(function)
        self._template = name or function.__name__
        self._is_once = is_once
        try:
            parts = list(Formatter().parse(self._template))
        except ValueError as error:
            raise UsageError(f"invalid name: {name!r:.60}", hint=str(error)) from None
        self._fields = [field for _, field, _, _ in parts if field is not None]
        for field in self._fields:
            if re.split(r"[.\[]", field)[0] not in self._signature.parameters:
                raise UsageError(
                    f"the name {name!r:.60} uses {field!r}, which {self._function} does not take",
                    hint=f"use one of its parameters: {', '.join(self._signature.parameters)}",
                )

    def name_of(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> str:
        """Raises Mistake if a `once` call could have another name in a later run."""
        if not self._fields:
            if self._is_once:
                raise self._lack_of_item()
            return self._template.format()
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        if self._is_once:
            return self._once_name(bound.arguments)
        return self._template.format_map(bound.arguments)

    def _lack_of_item(self) -> Fail:
        function = self._function
        example = next((it for it in self._signature.parameters if it != "self"), "item")
        return Fail(
            f"step {function} runs at most once for each name, so its name must say what it acts "
            f'on; declare name="{function} {{{example}}}", or write: '
            f'task.step("name", {function}, …)'
        )

    def _once_name(self, arguments: Mapping[str, Any]) -> OnceName:
        for field in self._fields:
            value, _ = Formatter().get_field(field, (), arguments)
            if not _is_stable(value):
                raise Mistake(
                    f"step {self._function} runs at most once for each name, but {{{field}}} is a "
                    f"{type(value).__name__}, whose text may differ between runs",
                    hint=f"use a text or a number of it, as in {{{field}.id}}, and keep the rest "
                    "of the name",
                )
        name = OnceName(self._template.format_map(arguments))
        with_whole_objects = _PART_OF_OBJECT.sub(r"{\1}", self._template)
        if with_whole_objects != self._template:
            with suppress(Exception):  # An object's `__str__` may raise anything.
                name.former = with_whole_objects.format_map(arguments)
        return name


def _is_stable(value: object) -> bool:
    return all(map(_is_stable, value)) if type(value) is tuple else isinstance(value, _STABLE)
