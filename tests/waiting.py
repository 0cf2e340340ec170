"""Waiting for a condition that no event marks: `wait_until` blocks, and `until` is awaited."""

import inspect
import time

#: The usual limit. Pass `within_s` if a test checks the time, or needs longer.
WAIT_S_MAX = 60
_PAUSE_S_MIN = 0.01
_PAUSE_S_MAX = 0.5


def wait_until(condition, what="the condition", *, within_s=WAIT_S_MAX, pause_s=None, details=None):
    """
    Return the first true result of *condition*, or fail with *what* and the result of *details*.

    By default a pause is a tenth of the time so far, since many conditions run a command.
    """
    began_s = time.monotonic()
    while not (result := condition()):
        waited_s = time.monotonic() - began_s
        if waited_s > within_s:
            raise _failure(what, within_s, details)
        usual_s = min(max(waited_s / 10, _PAUSE_S_MIN), _PAUSE_S_MAX)
        time.sleep(usual_s if pause_s is None else pause_s)
    return result


async def until(condition, what="the condition", *, within_s=WAIT_S_MAX, pause_s=_PAUSE_S_MIN):
    """The same on trio or asyncio, by the loop's clock. *condition* may return an awaitable."""
    import anyio

    with anyio.move_on_after(within_s):
        while True:
            result = condition()
            if inspect.isawaitable(result):
                result = await result
            if result:
                return result
            await anyio.sleep(pause_s)
    raise _failure(what, within_s)


def _failure(what, within_s, details=None):
    message = f"{what}: not within {within_s:g} s"
    if details is not None:
        message += f": {details()}"
    return AssertionError(message)
