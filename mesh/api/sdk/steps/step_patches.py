"""`task.patched`. `mesh.api.sdk.replay.patches` has the rules for its answer."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from mesh.api.sdk.errors import Fail
from mesh.api.sdk.replay.branches import task_or_thread
from mesh.api.sdk.runs.handler_context import HANDLING
from mesh.api.sdk.runs.run import Origin, Run
from mesh.api.sdk.steps.step_questions import PendingConfirmation
from mesh.api.sdk.steps.steps import Steps
from mesh.core.errors import UsageError

_NAME_CHARACTERS_MAX: Final = 100


def patching(run: Run, steps: Steps, name: object) -> Callable[[], Awaitable[bool]]:
    """Check a call of `patched`, in any thread. Return the async function that gives its answer."""
    if not isinstance(name, str) or not name.strip() or len(name) > _NAME_CHARACTERS_MAX:
        raise UsageError(
            f"invalid name for task.patched: {name!r:.60}",
            hint=f'name the change in at most {_NAME_CHARACTERS_MAX} characters, as in "fee"',
        )
    if _is_in_parallel_branch(run):
        steps.checks.refuse(
            Fail(
                f"task.patched {name!r:.60} was called in a parallel branch, where timing would "
                "decide its answer; call it in the handler, before the branches start"
            )
        )
    called = frozenset[str]() if name in steps.patches.answers else steps.calls.so_far()

    async def answer() -> bool:
        run.link.require_node("task.patched")
        await steps.load(run.scope)
        return steps.patches.decide(name, steps.line, called)

    return answer


def _is_in_parallel_branch(run: Run) -> bool:
    if (handling := HANDLING.get()) is None:
        # Under `serve`, a caller without the handler's context is a pool's thread. Outside `serve`,
        # it may be the main code of a task that is used without a block.
        return run.origin is Origin.SERVE
    return handling.owner is not task_or_thread()


class PendingPatch(PendingConfirmation):
    """The coroutine of an async `task.patched`, which would be true without `await`."""

    def _note_tested(self) -> NoReturn:
        self.close()
        self._checks.refuse(
            Fail("task.patched was used without `await`; write: if await task.patched(…)")
        )

    def __del__(self) -> None:
        """Do nothing. Unlike a dropped confirmation, a dropped call skips no approval."""
