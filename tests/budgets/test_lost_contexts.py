"""Nothing is paid outside its task: a step that has lost its task's context is refused."""

import asyncio
import contextvars
import multiprocessing
import os
import subprocess
import sys
import threading
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

import pytest

import mesh
from tests.acceptance.machine import REPOSITORY
from tests.apps.shop import open_shop
from tests.mesh.api.sdk.conftest import m, node_home  # noqa: F401 - fixtures

pytestmark = [pytest.mark.full, pytest.mark.integration]


@mesh.step(once=True, name="pay {order}")
def pay(order: str) -> str:
    return f"paid {order}"


@mesh.step
async def ask(text: str) -> str:
    return text.upper()


def ask_in_own_loop(text):
    async def main():
        return await ask(text)

    return asyncio.run(main())


def pay_for_no_task(order):
    with mesh.outside_tasks():
        return pay(order)


def in_a_task(session, call):
    """Return what *call* returns in a handler, or the message of its refusal."""

    def handler(_):
        try:
            return call()
        except mesh.MeshError as refusal:
            return str(refusal)

    swarm = session.create("Orders", kind="swarm")
    task = session.create("Order", under=swarm)
    session.serve(handler, under=swarm, until_empty=True)
    return session.result(task)


def test_a_step_in_a_pool_of_processes_is_refused_only_while_a_task_runs(m):  # noqa: F811 - a fixture
    def calls():
        refusal = pool.submit(pay, "C").exception()
        return [pool.submit(pay_for_no_task, "B").result(), f"{refusal.code}: {refusal}"]

    # The pool's process is older than the task, so it cannot have inherited anything from it.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        assert pool.submit(pay, "A").result() == "paid A"
        unrelated, refusal = in_a_task(m, calls)
        assert (unrelated, "mistake: step pay was called in a pool" in refusal) == ("paid B", True)
        assert pool.submit(pay, "D").result() == "paid D"


def test_an_async_step_in_a_pools_own_event_loop_is_refused(shop):
    with ThreadPoolExecutor(1) as pool:
        refusal = in_a_task(shop.m, lambda: pool.submit(ask_in_own_loop, "a").result())
    assert "belongs to no task" in refusal


def share_a_pool():
    """Print what Bert's step does in a thread that Anna's handler has started."""
    has_begun = threading.Event()
    has_ended = threading.Event()

    def handler(task):
        if task.title == "Anna":
            pool.submit(int).result()
            has_begun.set()
            has_ended.wait()
            return
        has_begun.wait()
        print(pool.submit(pay, "lost").exception())
        print(pool.submit(contextvars.copy_context().run, pay, "passed").result())
        has_ended.set()

    with open_shop() as shop, ThreadPoolExecutor(1) as pool:
        swarm = shop.m.create("Orders", kind="swarm")
        tasks = [shop.m.create(name, under=swarm) for name in ("Anna", "Bert")]
        shop.m.serve(handler, under=swarm, jobs=2, until_empty=True)
        print([len(shop.m.show(it).get("steps") or ()) for it in tasks])


@pytest.mark.new_interpreter
def test_a_thread_inherits_no_task():
    program = f"from {__name__} import share_a_pool; share_a_pool()"
    environment = {**os.environ, "PYTHON_THREAD_INHERIT_CONTEXT": "1"}
    printed = subprocess.check_output(
        [sys.executable, "-c", program], cwd=REPOSITORY, env=environment, text=True
    )
    refusal, *rest = printed.splitlines()
    assert ("belongs to no task" in refusal, rest) == (True, ["paid passed", "[0, 1]"])
