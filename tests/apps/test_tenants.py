"""An app with tenants: its keys, its locks, and the tasks that go on at a tenant's limit."""

import asyncio

import pytest

import mesh

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_two_conversations_find_the_same_refund_which_outlasts_their_cancellation(shop):
    m = shop.m
    paid = []

    @shop.app.handler
    async def refund(task: mesh.Task, order: int) -> str:
        await task.receive(name="approval")
        paid.append((task.tenant, order))
        return task.id

    @shop.app.handler
    async def chat(task: mesh.Task, order: int) -> str:
        return await refund.run(task, order, key=str(order))

    shop.with_tenants()
    shop.serve(jobs=4)
    first, second = chat.submit_many(m, [7, 7], tenant="acme")
    chat.submit(m, 7, tenant="globex")
    shop.sleep(3)
    m.cancel(first)
    assert len(chat.cancel(m, "globex")) == 1
    assert chat.cancel(m, "nobody") == []
    own = refund.submit(m, 7, key="7", tenant="acme")
    m.send(own, "yes")

    assert chat.result(m, second, 30) == own
    assert paid == [("acme", 7)]
    assert len(m.list(handler="refund")) == 2


def test_a_call_that_would_wait_for_its_own_lock_is_refused(shop):
    @shop.app.handler
    def edit(task: mesh.BlockingTask) -> None: ...

    @shop.app.handler(retries=0)
    def publish(task: mesh.BlockingTask) -> int:
        refused = 0
        for by in (task, task.mesh):
            for call in (edit.run, lambda by, value, **more: edit.map(by, [value], **more)):
                with pytest.raises(mesh.UsageError, match="holds the lock"):
                    call(by, None, lock="doc", tenant="acme")
                refused += 1
        edit.submit(task, None, lock="doc")
        edit.run(task, None, lock="other")
        return refused

    shop.with_tenants(running=1)
    shop.serve()

    assert publish.run(shop.m, None, lock="doc", tenant="acme") == 4


def test_a_handlers_swarm_is_refused_since_it_would_be_a_tenant(shop):
    limited = shop.app.handler(name="limited", swarm="limited")(lambda task: None)
    shop.with_tenants()

    for call in (lambda: limited.submit(shop.m, None), lambda: shop.app.serve(shop.m)):
        with pytest.raises(mesh.Precondition, match="would be a tenant"):
            call()


def test_only_the_apps_budget_holds_an_exempt_task_and_on_failure(shop):
    m = shop.m
    calls = []

    @shop.app.handler
    async def chat(task: mesh.Task) -> None:
        await task.spend(cost=1, last=True)
        raise mesh.Fail("rude")

    @chat.on_failure
    async def apologize(task: mesh.Task, _: None, failure: mesh.Failure) -> None:
        await task.spend(cost=1)
        calls.append(f"apology to {task.tenant}")

    @shop.app.handler(tenant_budget=False)
    async def refund(task: mesh.Task, part: int) -> None:
        await task.spend(cost=1)
        await asyncio.sleep(3)
        calls.append(f"refund {part}")
        if part == 1:
            await task.restart(2)

    shop.with_tenants(running=1)
    m.set_budget("/Shop", cost=1, hard=True, each_tenant=True)
    m.set_rate("/Shop", "1/1h", each_tenant=True)
    m.set_budget("/Shop", cost=5, hard=True)
    shop.serve(jobs=4)
    _, held = chat.submit_many(m, [None, None], tenant="acme")
    shop.until(lambda: calls)
    refund.run(m, 1, tenant="acme")
    assert calls == ["apology to acme", "refund 1", "refund 2"]
    assert m.tenant("/Shop", "acme")["usage"]["cost_usd"] == 4

    refund.submit_many(m, [3, 4], tenant="acme")
    shop.sleep(30)
    assert calls[3:] == ["refund 3"]
    assert not m.show(held)["attempts"]


def test_on_failure_does_not_fire_for_an_archived_tenant(shop):
    calls = []
    wait = shop.app.handler(name="wait")(lambda task: task.receive(name="never"))
    wait.on_failure(lambda task, value, failure: calls.append(task.tenant))
    shop.with_tenants()
    shop.serve()
    for tenant in ("gone", "stays"):
        wait.submit(shop.m, None, tenant=tenant, set={"expires_after": "20s"})
    shop.m.archive("/Shop/gone")
    shop.sleep(60)

    assert calls == ["stays"]


def test_a_tenant_with_many_handlers_gets_no_more_turns(shop):
    order = []

    async def note(task):
        order.append(task.tenant)
        await asyncio.sleep(1)

    handlers = [shop.app.handler(name=f"kind{number}")(note) for number in range(8)]
    shop.with_tenants()
    for handler in handlers:
        handler.submit(shop.m, None, tenant="many")
    handlers[0].submit_many(shop.m, [None] * 4, tenant="one")
    shop.serve(jobs=4)
    shop.until(lambda: len(order) == 12)

    assert order[:4].count("one") == 2
