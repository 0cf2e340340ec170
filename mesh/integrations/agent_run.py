"""
One run of an agent, as steps of the current task.

The steps' names are stored data:

| Step | Name |
| --- | --- |
| The beginning, whose argument is the prompt and whose result is a random tag | `agent support` |
| The second model request | `support 3fa2c1d0: request 2` |
| The first tool call in the reply to that request | `support 3fa2c1d0: tool 2.1 refund` |

The beginning is numbered and checked like any step, which tells an agent's runs apart. The other
names are unique, so the framework may call those steps from any task or thread, in any order.

The run is not itself a step, since its result has no JSON form, and a stream cannot be enclosed in
a function.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from contextvars import ContextVar
from functools import cache
from typing import Any, Final, Self

import anyio

from crdt.classes import frozen
from mesh.api.sdk.current import asynchronous, current_task, is_any_task_running, refuse_if_lost
from mesh.api.sdk.errors import Fail, Halted, Snooze, Stopped, Unsupported, log_warning
from mesh.api.sdk.journal import Journal
from mesh.api.sdk.process.context_managers import contextmanager
from mesh.api.sdk.raised.failures import with_causes
from mesh.api.sdk.replay.digests import Uncompared
from mesh.api.sdk.steps.steps import SIBLINGS_S_MAX, Steps
from mesh.api.sdk.work import Task
from mesh.core.agent_steps import BEGIN_FUNCTION, BEGIN_PREFIX, CALL_FUNCTION, TAG_BYTES
from mesh.core.errors import UsageError
from mesh.integrations.replies import Reply

UNNAMED: Final = "unnamed"
_SIBLINGS_POLL_S: Final = 0.05
_PROVIDERS_ERROR: Final = "An agent's model request has raised this error."
#: What the step that is being called has to do. If a framework retries a request, it passes new
#: objects. Hidden here, they do not keep `task.step` from recognizing a repeat of the failed call.
_WORK: Final[ContextVar[Callable[[], Any]]] = ContextVar("mesh agent step")
#: The label of each tool call's run, for as long as the call is under way.
_running_tools: Final[list[str]] = []


@frozen
class AgentRun:
    """*label* begins the names of the run's steps."""

    label: str

    @classmethod
    async def begin(
        cls, agent: str, prompt: object, deps: object = None, messages: object = None
    ) -> Self:
        """*deps* and the earlier *messages* may also say which item the run is for."""
        tag = await async_task().step(
            BEGIN_PREFIX + agent, _new_tag, prompt, Uncompared(deps, messages)
        )
        return cls(f"{agent} {tag}")

    @classmethod
    def begin_blocking(
        cls, agent: str, prompt: object, deps: object = None, messages: object = None
    ) -> Self:
        tag = current_task().step(
            BEGIN_PREFIX + agent, _new_tag, prompt, Uncompared(deps, messages)
        )
        return cls(f"{agent} {tag}")

    async def step(self, name: str, work: Callable[[], Awaitable[Any]]) -> Any:
        with setting(_WORK, work):
            return await async_task().step(f"{self.label}: {name}", _do_work)

    def step_blocking(self, name: str, work: Callable[[], Any]) -> Any:
        with setting(_WORK, work):
            return current_task().step(f"{self.label}: {name}", _do_work)

    def reply_to(self, request: int, text: str) -> Reply:
        """Return the reply that the caller has just got from the step of a *request*."""
        journal = Journal(current_task())
        step = journal.scope.innermost().latest_step(f"{self.label}: {request_name(request)}")
        return Reply(journal, step, text)

    async def tool_step(self, name: str, work: Callable[[], Awaitable[Any]]) -> Any:
        """Like `step`, but hold an error back until the tool calls beside this one have ended."""
        try:
            with self._running_a_tool():
                return await self.step(name, work)
        except Exception, Halted:
            # The framework would cancel them, perhaps between a payment and its record.
            with anyio.move_on_after(SIBLINGS_S_MAX):
                while self.label in _running_tools:  # noqa: ASYNC110 - rare
                    await anyio.sleep(_SIBLINGS_POLL_S)
            raise

    @contextmanager
    def _running_a_tool(self) -> Iterator[None]:
        _running_tools.append(self.label)
        try:
            yield
        finally:
            _running_tools.remove(self.label)


def request_name(request: int) -> str:
    return f"request {request}"


def tool_name(request: int, position: int, tool: str) -> str:
    """A call is known by its *position* in the reply, since a model's ids can repeat."""
    return f"tool {request}.{position} {tool}"


def _new_tag(_prompt: object, _given: Uncompared) -> str:
    return os.urandom(TAG_BYTES).hex()


def _do_work() -> Any:
    return _WORK.get()()


vars(_new_tag)["public_name"] = BEGIN_FUNCTION
vars(_do_work)["public_name"] = CALL_FUNCTION


@contextmanager
def setting(variable: ContextVar[Any], value: object) -> Iterator[None]:
    token = variable.set(value)
    try:
        yield
    finally:
        variable.reset(token)


# -- the task --------------------------------------------------------------------------------------


def async_task() -> Task:
    return asynchronous(current_task())


def has_task(agent: str) -> bool:
    """Whether the caller belongs to a task. Raises Mistake if it has lost its handler's context."""
    if current_task() is not None:
        return True
    refuse_if_lost(f"agent {agent!r}")
    if is_any_task_running():
        warn_once(
            f"agent {agent!r} runs outside any task, so its calls are neither stored nor counted; "
            "if that is meant, call it within `with mesh.outside_tasks()`"
        )
    return False


def current_steps() -> Steps:
    return async_task()._steps  # noqa: SLF001 - hidden only from programs


async def count_failed_request(responses: Sequence[object], provider: str | None) -> None:
    """Count the cost of a failed request. Even at a used-up budget, the request's error is kept."""
    if not responses:
        return
    journal = Journal(current_task())
    if not journal.is_settled:
        journal.note_response(responses, provider or "")
        await journal.aperform(journal.report_spending)


def provider_of(provider: object) -> str | None:
    """Return the option `provider`. Raises UsageError, which `spend` would after the payment."""
    if provider is not None and not isinstance(provider, str):
        raise UsageError(f"invalid provider: {provider!r:.60}", hint='pass a name, such as "groq"')
    return provider


def object_to(problem: str, remedy: str) -> None:
    """Fail the task for what a resumed run would get wrong. With `replay=False`, only warn."""
    current_steps().checks.object_after_step(problem, remedy)


@cache
def warn_once(text: str) -> None:
    log_warning(text)


# -- errors that are not for the model ------------------------------------------------------------


def mark_as_providers(error: BaseException) -> None:
    with suppress(Exception):  # The error may be frozen.
        if not _is_providers(error):
            error.add_note(_PROVIDERS_ERROR)


def _is_providers(error: BaseException) -> bool:
    return _PROVIDERS_ERROR in getattr(error, "__notes__", ())


def is_interruption(error: BaseException) -> bool:
    """Whether *error* only ends this run of the task, and says nothing about a reply."""
    is_stop = any(isinstance(it, Stopped | Snooze) for it in with_causes(error))
    return is_stop or not isinstance(error, Exception)


def error_for_handler(error: BaseException) -> BaseException | None:
    """Return the part of a tool's *error* that must reach the handler, and not the model."""
    for cause in with_causes(error):
        if isinstance(cause, Stopped | Snooze | Fail | Unsupported) or _is_providers(cause):
            return cause
    return None
