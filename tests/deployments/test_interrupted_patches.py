"""`task.patched` after a run that has ended within a step, and so has left no record of it."""

import asyncio

import pytest

from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


def charges_after(first_code, end, monkeypatch, *, versions=("", ""), hangs_in="charge"):
    """Return the providers that have been called, once the new code has finished the task."""
    called = []

    async def call(task, place, provider=None):
        if provider:
            called.append(provider)
        if task.attempt == 1 and place == hangs_in:
            await asyncio.sleep(600)

    async def old(task):
        await task.step("price", lambda: call(task, "price"))
        await task.step("charge", lambda: call(task, "charge", "old"))

    async def new(task):
        await task.step("price", lambda: call(task, "price"))
        await call(task, "between")
        provider = "new" if await task.patched("provider") else "old"
        name = "charge anew" if provider == "new" else "charge"
        await task.step(name, lambda: call(task, "charge", provider))

    with open_shop() as shop:
        cluster = shop.cluster
        task = shop.m.create("Order", under=shop.m.create("Orders", kind="swarm"))
        monkeypatch.setenv("MESH_WORKER_VERSION", versions[0])
        first = old if first_code == "old" else new
        cluster.start("a", lambda m: m.serve(first, under="/Orders", grace=0))
        shop.sleep(3)
        if end == "stop":
            cluster.stop("a")
        else:
            cluster.kill("a")
            cluster.restart("a")
        monkeypatch.setenv("MESH_WORKER_VERSION", versions[1])
        cluster.start("a", lambda m: m.serve(new, under="/Orders"))
        with cluster.connect("a") as m:
            m.result(task, 300)
    return called


@pytest.mark.parametrize("end", ["stop", "kill"])
@pytest.mark.parametrize("code", ["old", "new"])
def test_a_task_stays_on_the_path_whose_step_has_begun(code, end, monkeypatch):
    assert charges_after(code, end, monkeypatch) == [code, code]


def test_a_task_that_was_stopped_in_an_earlier_step_takes_the_new_path(monkeypatch):
    assert charges_after("old", "stop", monkeypatch, hangs_in="price") == ["new"]


@pytest.mark.parametrize(("versions", "path"), [("22", "new"), ("12", "old")])
def test_a_run_of_the_same_version_does_not_count(versions, path, monkeypatch):
    called = charges_after("new", "stop", monkeypatch, versions=versions, hangs_in="between")
    assert called == [path]
