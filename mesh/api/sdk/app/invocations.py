"""The functions that an app's loop calls for a claimed task. They wrap the program's own."""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from mesh.api.sdk.app.handlers import Failure, Handler
from mesh.api.sdk.app.options import fields_of_task
from mesh.api.sdk.app.shapes import decoded, encoded
from mesh.api.sdk.documents import pairs
from mesh.api.sdk.errors import Fail
from mesh.api.sdk.values import FormlessResult
from mesh.api.sdk.work import BlockingTask, ClaimedTask, Task
from mesh.core.errors import Precondition, UsageError
from mesh.core.handler_names import ON_FAILURE, names_in

Invocation = Callable[[Any], Any]


def invocations_of(handler: Handler[Any, Any]) -> dict[str, Invocation]:
    """Return what runs a handler's tasks and those of its `on_failure`, by their names."""
    assert handler.function is not None
    own = _HandlerCall(handler, handler.function)
    found: dict[str, Invocation] = {
        handler.name: own.call_async if _is_async(handler.function) else own.call
    }
    if handler.hook is not None:
        hook = _HookCall(handler, handler.hook)
        found[handler.name + ON_FAILURE] = hook.call_async if _is_async(handler.hook) else hook.call
    return found


def choose(invocations: Mapping[str, Invocation], view: Mapping[str, Any]) -> Invocation:
    """Return the invocation for a task. Its stored `handler` overrides its editable skills."""
    names = [view["handler"]] if "handler" in view else names_in(view["fields"].get("skills", ()))
    if len(names) == 1 and names[0] in invocations:
        return invocations[names[0]]
    return _refuse


async def _refuse(task: Task) -> None:
    skills = ", ".join(task.fields.get("skills", ()))
    raise Fail(f"its skills ({skills}) must name exactly one handler, and the one it was made for")


def _is_async(function: Callable[..., Any]) -> bool:
    # A decorator's synchronous wrapper may return the coroutine of what it wraps.
    return any(map(inspect.iscoroutinefunction, (function, inspect.unwrap(function))))


def _input(plain: Any, handler: Handler[Any, Any]) -> Any:
    try:
        return decoded(plain, handler.types.input, f"the input of {handler.name}")
    except UsageError as error:
        raise Fail(error.message) from None


class _HandlerCall:
    """Calls a handler's function with its typed input, and checks the result."""

    def __init__(self, handler: Handler[Any, Any], function: Callable[..., Any]) -> None:
        self._handler = handler
        self._function = function
        # Reading the types now lets a wrong annotation stop the worker, and not each task.
        self._types = handler.types
        self._takes_input = len(inspect.signature(function).parameters) == 2

    async def call_async(self, task: Task) -> Any:
        if "handler" not in task:
            await self._adopt(task)
        return self._result(task, await self._function(*self._arguments(task)))

    def call(self, task: BlockingTask) -> Any:
        if "handler" not in task:
            task._perform(partial(self._adopt, task))  # noqa: SLF001 - hidden only from programs
        return self._result(task, self._function(*self._arguments(task)))

    async def _adopt(self, task: ClaimedTask) -> None:
        """Give a task from the command line or HTTP what `submit` would have given it."""
        fields = pairs(fields_of_task(self._handler.options))
        await _ask(task, "app_adopt", node=task.id, handler=self._handler.name, set=fields)

    def _arguments(self, task: ClaimedTask) -> list[Any]:
        task._plain_input = self._next_input  # noqa: SLF001 - hidden only from programs
        return [task, _input(task.input, self._handler)] if self._takes_input else [task]

    def _next_input(self, value: object) -> Any:
        try:
            return encoded(value, self._types.input, "the input of task.restart", is_exact=True)
        except UsageError as error:
            raise Fail(error.message) from None

    def _result(self, task: ClaimedTask, value: object) -> Any:
        try:
            value = task.result if value is None else value
            return encoded(value, self._types.result, f"the result of {self._handler.name}")
        except UsageError as error:
            raise Fail(error.message) from FormlessResult(error.message)


class _HookCall:
    """Calls a handler's `on_failure`, unless the failed task has been brought back."""

    def __init__(self, handler: Handler[Any, Any], function: Callable[..., Any]) -> None:
        self._handler = handler
        self._function = function

    async def call_async(self, task: Task) -> None:
        if arguments := await self._arguments(task):
            await self._function(task, *arguments)

    def call(self, task: BlockingTask) -> None:
        if arguments := self._arguments(task):
            self._function(task, *arguments)

    def _arguments(self, task: ClaimedTask) -> Any:
        """Return the input and the `Failure`, or None; as a coroutine for an async function."""
        # Store the failure as a step, so that each run of the hook gets the same one. A person may
        # cancel the failed task between two runs.
        begin = task._own_step("failure", [], lambda _: self._begin(task), span="on_failure")  # noqa: SLF001 - hidden only from programs

        async def arguments() -> tuple[Any, Failure] | None:
            if (failure := await begin()) is None:
                return None
            return await self._input_of(task, failure["id"]), Failure(**failure)

        return task._perform(arguments)  # noqa: SLF001 - likewise

    async def _begin(self, task: ClaimedTask) -> Any:
        try:
            failure = await _ask(task, "app_failure", node=task.id)
        except Precondition as error:
            raise Fail(f"{error.message}; {error.hint}") from None
        if failure is None:
            return None
        # Check the input before the hook begins. If the input does not fit, the hook has undone
        # nothing, and the failed task can still be redriven.
        await self._input_of(task, failure["id"])
        return await _ask(task, "app_failure", node=task.id, begin=True)

    async def _input_of(self, task: ClaimedTask, failed: str) -> Any:
        text = await _ask(task, "values_input", node=failed)
        return _input(json.loads(text or "null"), self._handler)


async def _ask(task: ClaimedTask, operation: str, **arguments: Any) -> Any:
    run = task._run  # noqa: SLF001 - hidden only from programs
    return await run.patiently(partial(run.link.repeated, operation, **arguments))
