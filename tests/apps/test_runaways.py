"""A handler that calls itself for ever waits for a person, and honest programs meet no limit."""

import pytest

import mesh
from mesh.features.policy import runaways
from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


def descending(shop, *, to, keyed=False, restarts=False):
    """Declare a handler that runs itself down to a level. Return it, and the levels that ran."""
    levels = set()

    @shop.app.handler
    async def descend(task: mesh.Task, level: int) -> int:
        if restarts and level >= 0:
            await task.restart(-1 - level)
        level = level if level >= 0 else -1 - level
        levels.add(level)
        if level == to:
            return level
        return await descend.run(task, level + 1, **({"key": str(level)} if keyed else {}))

    return descend, levels


def asking(shop):
    return [it["task"]["id"] for it in shop.m.ask("questions")]


@pytest.mark.parametrize("options", [{}, {"keyed": True}, {"restarts": True}], ids=str)
def test_the_eleventh_generation_asks_and_a_resume_allows_ten_more(shop, options):
    descend, levels = descending(shop, to=23, **options)
    shop.serve()
    head = descend.submit(shop.m, 0)

    shop.until(lambda: asking(shop))
    shop.sleep(30)
    assert max(levels) == 10
    shop.m.ask("resume", node=head)
    shop.until(lambda: asking(shop))
    assert max(levels) == 20
    shop.m.ask("resume", node=asking(shop)[0])
    assert shop.m.result(head, 120) == 23


def test_no_machine_starts_a_child_beyond_the_limit_and_a_cancellation_ends_all():
    with open_shop("a", "b") as shop:
        descend, levels = descending(shop, to=None)
        shop.serve(jobs=2)
        head = descend.submit(shop.m, 0)
        shop.until(lambda: asking(shop))
        shop.sleep(10)
        assert max(levels) == 10
        shop.m.cancel(head)
        shop.until(lambda: not asking(shop))
        assert max(levels) == 10


def test_an_app_can_allow_more_generations_beforehand(shop):
    descend, _ = descending(shop, to=13)
    shop.serve()
    shop.m.ask("resume", node="/Shop", generations=13)
    assert shop.m.result(descend.submit(shop.m, 0), 120) == 13


def test_a_submit_begins_a_new_count(shop):
    pages = []

    @shop.app.handler
    async def crawl(task: mesh.Task, page: int) -> None:
        pages.append(page)
        if page < 13:
            await follow.run(task, page)

    @shop.app.handler
    async def follow(task: mesh.Task, page: int) -> None:
        await crawl.submit(task, page + 1)

    shop.serve()
    crawl.submit(shop.m, 0)
    shop.until(lambda: 13 in pages)
    assert not asking(shop)


def test_a_hook_that_runs_its_failed_task_again_is_stopped(shop):
    runs = []

    @shop.app.handler
    async def flaky(task: mesh.Task, number: int) -> None:
        runs.append(number)
        raise mesh.Fail("never works")

    @flaky.on_failure
    async def again(task: mesh.Task, number: int, failure: mesh.Failure) -> None:
        await flaky.map(task, [number + 1], return_exceptions=True)

    shop.serve()
    flaky.submit(shop.m, 0)
    shop.until(lambda: asking(shop))
    assert runs == list(range(11))


@pytest.fixture
def few_children(monkeypatch):
    monkeypatch.setattr(runaways, "CHILDREN", runaways.Sort(most=12, per_record=3))


def test_a_wide_family_is_stopped_with_one_message(shop, few_children):
    runs = []

    @shop.app.handler
    async def split(task: mesh.Task, path: str) -> None:
        runs.append(path)
        await split.map(task, [path + it for it in "xyz"])

    shop.serve()
    head = split.submit(shop.m, "")
    shop.until(lambda: len(asking(shop)) == 27)
    assert len(set(runs)) == 1 + 12
    assert len(shop.m.ask("list", kind="alert")) == 1

    shop.m.ask("resume", node=head)
    shop.until(lambda: len(set(runs)) == 1 + 12 + 27 + 12 and asking(shop))


def test_each_restart_begins_a_new_count_of_descendants(shop, few_children):
    @shop.app.handler
    async def poll(task: mesh.Task, turn: int) -> int:
        await fetch.map(task, range(6))
        if turn < 3:
            await task.restart(turn + 1)
        return turn

    @shop.app.handler
    async def fetch(task: mesh.Task, number: int) -> None:
        return None

    shop.serve()
    assert shop.m.result(poll.submit(shop.m, 0), 120) == 3


@pytest.mark.slow
@pytest.mark.timeout(3_600)
def test_a_conversation_of_5000_restarts_meets_no_limit(shop):
    @shop.app.handler
    async def chat(task: mesh.Task, turn: int) -> int:
        if turn % 250 == 0:
            await look_up.run(task, turn)
        if turn < 5_000:
            await task.restart(turn + 1)
        return turn

    @shop.app.handler
    async def look_up(task: mesh.Task, turn: int) -> None:
        return None

    shop.serve()
    assert shop.m.result(chat.submit(shop.m, 0), 3_600) == 5_000
