"""A program's own error keeps its class, even if no attribute of it can be set."""

import asyncio
from dataclasses import dataclass

import pytest

import mesh
from mesh.api.sdk.process.context_managers import contextmanager

pytestmark = pytest.mark.integration


@dataclass(frozen=True)
class Declined(Exception):
    code: str


def charge():
    raise Declined("no funds")


def sell(task):
    try:
        task.step("order", task.step, "charge", charge)
    except Declined as error:
        task.sleep(0.1)
        return error.code


async def sell_async(task):
    try:
        await task.step("order", task.step, "charge", charge)
    except Declined as error:
        await task.sleep(0.1)
        return error.code


def sell_in_another_loop(_):
    async def agent():
        return await sell_async(mesh.current_task())

    return asyncio.run(agent())


@pytest.mark.parametrize("handler", [sell, sell_async, sell_in_another_loop])
def test_each_run_catches_a_steps_frozen_error_by_its_class(m, jobs, handler):
    task = m.create("Order", under=jobs, retries=0)
    m.serve(handler, under=jobs, replay=True, until_empty=True)
    assert m.result(task) == "no funds"


async def fail_async(task):
    await task.step("charge", charge)


@pytest.mark.parametrize("handler", [lambda task: task.step("charge", charge), fail_async])
def test_an_uncaught_frozen_error_is_the_reason(m, jobs, handler):
    task = m.create("Order", under=jobs, retries=0)
    m.serve(handler, under=jobs, replay=True, until_empty=True)
    with pytest.raises(mesh.TaskFailed, match="Declined: no funds"):
        m.result(task)


@contextmanager
def guard(events):
    try:
        yield
    except KeyError:
        events.append("swallowed")
    except IndexError:
        raise ValueError("replaced") from None
    finally:
        events.append("left")


@pytest.mark.parametrize("error", [Declined("x"), StopIteration(), KeyboardInterrupt()])
def test_a_block_passes_an_error_on_as_it_is(error):
    events = []
    with pytest.raises(type(error)) as caught, guard(events):
        raise error
    assert (caught.value is error, len(caught.traceback), events) == (True, 1, ["left"])


def test_a_block_may_swallow_or_replace_an_error():
    events = []
    with guard(events):
        raise KeyError
    with pytest.raises(ValueError, match="replaced"), guard(events):
        raise IndexError
    assert events == ["swallowed", "left", "left"]
