"""Neither a used-up budget nor SIGTERM cuts off what is being paid for."""

import asyncio
import time

import pytest

import mesh

pytestmark = [pytest.mark.full, pytest.mark.integration]


class Provider:
    def __init__(self):
        self.sent = []
        self.answered = []
        self.ask = mesh.step(name="ask {name}")(self.request)

    async def request(self, name: str, seconds: float, usd: float = 0.01) -> None:
        self.sent.append(name)
        await asyncio.sleep(seconds)
        self.answered.append(name)
        await mesh.current_task().spend(cost=usd)


def use_up(shop, handler, *, after_s=1, **budget):
    """Start a task of *handler*, and then have another task spend the whole budget."""

    @shop.app.handler
    async def squander(task: mesh.Task) -> None:
        await task.spend(cost=1)

    shop.m.set_budget(shop.app.swarm(shop.m), cost=1, **budget)
    task = handler.submit(shop.m, None)
    shop.serve(jobs=2)
    shop.sleep(after_s - 1)
    squander.run(shop.m, None)
    return task


def finish(shop, task):
    shop.m.set_budget(shop.app.swarm(shop.m), cost=100)
    shop.until(lambda: shop.stage(task) == "done", 300)


def test_a_running_step_is_stored_and_the_next_does_not_begin(shop):
    provider = Provider()

    @shop.app.handler
    async def notify(task: mesh.Task) -> None:
        await provider.ask("first", 40)
        await provider.ask("second", 1)

    task = use_up(shop, notify)
    shop.sleep(45)
    assert (provider.answered, provider.sent, shop.stage(task)) == (["first"], ["first"], "ready")
    finish(shop, task)
    assert provider.sent == ["first", "second"]


@pytest.mark.parametrize("how", ["step", "spend", "children"])
def test_a_stopped_branch_drops_no_request_of_another(shop, how):
    provider = Provider()

    @shop.app.handler
    async def child(task: mesh.Task) -> None:
        await asyncio.sleep(3)
        await task.step("go on", int)

    async def quick(task):
        if how == "children":
            await child.run(task, None)
        for name in "abc":
            await (provider.ask if how == "step" else provider.request)(name, 3)

    @shop.app.handler
    async def both(task: mesh.Task) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(quick(task))
            group.create_task(provider.ask("slow", 150))

    task = use_up(shop, both)
    shop.sleep(155)
    assert ("c" in provider.sent, shop.stage(task)) == (False, "ready")
    assert sorted(provider.answered) == sorted(provider.sent)
    finish(shop, task)
    assert provider.sent.count("slow") == 1


def test_steps_that_wait_for_a_semaphore_make_no_further_request(shop):
    provider = Provider()

    @shop.app.handler
    async def many(task: mesh.Task) -> None:
        async def in_turn(number):
            async with turns:
                await provider.request(str(number), 5 + 20 * (number == 1))

        turns = asyncio.Semaphore(3)
        await asyncio.gather(*(task.step(f"ask {it}", in_turn, it) for it in range(20)))

    task = use_up(shop, many)
    shop.sleep(30)
    assert (sorted(provider.answered), len(provider.sent)) == (["0", "1", "2"], 3)
    assert shop.stage(task) == "ready"
    finish(shop, task)
    assert sorted(map(int, provider.sent)) == [*range(20)]


def test_a_run_goes_on_if_the_budget_has_room_again_by_its_next_request(shop):
    provider = Provider()

    @shop.app.handler
    async def slow(task: mesh.Task) -> None:
        await provider.request("first", 0)
        await asyncio.sleep(20)
        await provider.ask("second", 1)

    task = use_up(shop, slow, per="10s")
    shop.until(lambda: shop.stage(task) == "done")
    assert provider.sent == ["first", "second"]


def test_the_brake_still_cancels_a_run_that_a_budget_lets_finish(shop):
    provider = Provider()

    @shop.app.handler
    async def slow(task: mesh.Task) -> None:
        await provider.ask("slow", 100)

    task = use_up(shop, slow)
    shop.sleep(5)
    shop.m.ask("pause", node=task, now=True)
    shop.sleep(2)
    assert (shop.stage(task), provider.answered) == ("paused", [])


def terminate(shop, handler, **options):
    """Return how long a worker takes to end, if it gets SIGTERM a second after its task began."""
    task = handler.submit(shop.m, None, **options)
    shop.serve()
    began_s = time.time()
    shop.cluster.stop("a")
    return task, time.time() - began_s


@pytest.mark.parametrize("shape", ["in turn", "nested", "parallel"])
def test_no_step_begins_after_sigterm(shop, shape):
    provider = Provider()

    async def chain(prefix, seconds):
        for number in range(5):
            await provider.ask(f"{prefix}{number}", seconds)

    @shop.app.handler
    async def agent(task: mesh.Task) -> None:
        if shape == "nested":
            await task.step("outer", chain, "a", 3)
            return
        async with asyncio.TaskGroup() as group:
            group.create_task(chain("a", 3))
            if shape == "parallel":
                group.create_task(chain("b", 7))

    task, took_s = terminate(shop, agent)
    assert provider.sent == provider.answered == (["a0", "b0"] if shape == "parallel" else ["a0"])
    assert (shop.stage(task), took_s < 10) == ("ready", True)


def test_after_sigterm_a_run_that_would_pay_again_may_finish(shop):
    provider = Provider()

    @shop.app.handler
    async def agent(task: mesh.Task) -> None:
        await provider.request("outside", 3)
        await provider.ask("inside", 3)

    task, _ = terminate(shop, agent)
    assert shop.stage(task) == "done"


def test_after_sigterm_an_exclusive_task_may_finish(shop):
    provider = Provider()

    async def agent(task):
        await provider.ask("first", 5)
        await provider.ask("second", 3)

    async def program(m):
        await m.serve(agent, under=swarm.id)

    shop.m.ask("voters_add", who="a")
    swarm = shop.m.create("Payments", kind="swarm", set={"exclusive": "always"})
    task = shop.m.create("Pay", under=swarm)
    shop.cluster.start("a", program)
    shop.until(lambda: provider.sent)
    shop.cluster.stop("a")
    assert shop.stage(task) == "done"
