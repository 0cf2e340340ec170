"""A mistake in a declaration is refused when its module is imported, and needs no node."""

import asyncio
import inspect

import pytest

import mesh


def job(task, value): ...


@pytest.mark.parametrize(
    "options",
    [
        {"name": "a b"},
        {"name": "a,b"},
        {"name": "x" * 81},
        {"name": "sell.on_failure"},
        {"timeout": "soon"},
        {"retries": -1},
        {"agents_max": 0},
        {"tenant_max": True},
        {"swarm": "a/b"},
        {"retries": 1, "set": {"max_retries": 2}},
    ],
    ids=str,
)
def test_a_wrong_option_is_refused(options):
    app = mesh.App("Shop")
    with pytest.raises(mesh.UsageError):
        app.handler(**options)(job)
    assert app.handlers == {}


def test_the_handlers_of_one_swarm_cannot_give_it_two_limits():
    app = mesh.App("Shop")
    for name, limit in {"a": {"agents_max": 2}, "b": {"agents_max": 2}, "c": {}}.items():
        app.handler(name=name, swarm="model", **limit)(job)
    app.handler(name="d", agents_max=3)(job)
    with pytest.raises(mesh.UsageError, match="a has given the swarm model 2"):
        app.handler(name="e", swarm="model", agents_max=3)(job)


def test_a_misspelt_option_is_named():
    with pytest.raises(TypeError, match="retires"):
        mesh.App("Shop").handler(retires=2)


@pytest.mark.parametrize(
    "function", [lambda: None, lambda task, a, b: None, lambda task, *more: None, lambda t: (yield)]
)
def test_a_function_of_another_form_is_refused(function):
    with pytest.raises(mesh.UsageError, match="at most one input"):
        mesh.App("Shop").handler(name="job")(function)


def test_two_handlers_cannot_have_one_name():
    app = mesh.App("Shop")
    app.handler(name="x" * 80)(job)
    with pytest.raises(mesh.UsageError, match="two handlers"):
        app.handler(name="x" * 80)(job)


def test_a_call_without_its_caller_says_so():
    with pytest.raises(mesh.UsageError, match="neither a session nor a task"):
        mesh.App("Shop").handler(job).submit("order", "other")


@pytest.mark.parametrize(
    "options",
    [{"timeout": 5}, {"name": "pay {order}"}, {"name": "pay {"}, {"retry_on": [KeyError]}],
    ids=str,
)
def test_a_wrong_option_of_a_step_is_refused(options):
    with pytest.raises(mesh.UsageError):
        mesh.step(**options)(job)


def test_outside_tasks_a_step_is_a_plain_call_with_its_retries():
    calls = []

    @mesh.step(retries=2, retry_delay=0)
    async def flaky(text: str) -> str:
        calls.append(text)
        if len(calls) < 3:
            raise ConnectionError
        return text

    assert asyncio.run(flaky("a")) == "a"
    assert calls == ["a"] * 3
    # Frameworks decide by this whether to await a function; see dbos-transact-py 192.
    assert inspect.iscoroutinefunction(flaky)
