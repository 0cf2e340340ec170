"""No tenant takes all the places of waiting runs, or of readers."""

import asyncio
import random
from collections import Counter

import pytest

import mesh
from mesh.api import calls
from mesh.api.sdk.runs import serving
from mesh.core.fair_places import FairPlaces
from tests.apps.shop import open_shop


def test_a_tenant_alone_gets_half_and_a_caller_without_one_all():
    for tenant, count in (("acme", 5), (None, 10)):
        places = FairPlaces(10)
        assert sum(places.take(tenant) for _ in range(20)) == count


@pytest.mark.parametrize("seed", range(5))
def test_a_newcomer_finds_room_whatever_a_few_others_do(seed):
    dice = random.Random(seed)
    places = FairPlaces(64)
    held = Counter()
    for _ in range(2_000):
        tenant = dice.choice("abcd")
        if held[tenant] and dice.random() < 0.3:
            places.give_back(tenant)
            held[tenant] -= 1
        else:
            held[tenant] += places.take(tenant)
        assert places.take("new")
        places.give_back("new")


@pytest.mark.full
@pytest.mark.integration
def test_the_waiting_parents_of_one_tenant_put_off_no_others(monkeypatch):
    monkeypatch.setattr(serving, "WAITING_MAX", 4)
    with open_shop() as shop:

        @shop.app.handler
        async def fetch(task: mesh.Task, seconds: int) -> None:
            await task.sleep(seconds)

        @shop.app.handler
        async def sync(task: mesh.Task, seconds: int) -> None:
            await fetch.run(task, seconds)

        shop.with_tenants()
        sync.submit_many(shop.m, [600] * 6, tenant="globex")
        shop.serve(jobs=4)
        shop.sleep(3)
        sync.result(shop.m, sync.submit(shop.m, 0, tenant="hooli"), 10)


@pytest.mark.full
@pytest.mark.integration
def test_the_readers_of_one_tenant_keep_out_no_others(monkeypatch):
    monkeypatch.setattr(calls, "CONCURRENT_READERS_MAX", 4)
    refused = []

    async def read(m, tenant, task):
        try:
            await m.ask("task_output", node=task, wait=20)
        except mesh.BackPressure:
            refused.append(tenant)

    with open_shop() as shop:
        chat = shop.app.handler(name="chat")(lambda task: None)
        shop.with_tenants()
        tasks = {it: chat.submit(shop.m, None, tenant=it) for it in ("globex", "hooli")}

        async def readers(m):
            async with asyncio.TaskGroup() as group:
                for tenant in [*["globex"] * 4, "hooli"]:
                    group.create_task(read(m, tenant, tasks[tenant]))
                    await asyncio.sleep(1)

        shop.cluster.start("a", readers)
        shop.sleep(10)
    assert refused == ["globex"] * 2
