"""`tenant=` and `lock=` in maps and schedules, and beside a lingering `receive`."""

import asyncio

import pytest

import mesh
from tests.tenants.service import service

pytestmark = pytest.mark.full


def test_maps_create_their_tasks_in_a_tenant_even_at_a_limit_of_one():
    def handler(task):
        if task.input == "page":
            return task.tenant
        if task.input == "own lock":
            with pytest.raises(mesh.UsageError, match="holds the lock"):
                task.map("pages", ["page"], under="/App", tenant=task.tenant, lock="doc")
            return "refused"
        return task.map("pages", ["page"] * 2, under="/App", tenant=task.tenant, lock="pages")

    with service(running=1) as app:
        app.cluster.start("a", lambda m: m.serve(handler, under="/App", jobs=2))
        outcomes = app.m.map(["book", "own lock"], under="/App", tenant="acme", lock="doc", key="k")
        assert [it.result for it in outcomes] == [["acme", "acme"], "refused"]
        assert app.m.result(app.m.create("Job", under="/App", input="page")) is None
        assert len(app.m.list(under=app.m.tenant("/App", "acme"), batch="k")) == 2
        with pytest.raises(mesh.UsageError, match="must be a name"):
            app.m.create("Job", under="/App", tenant=7)


def test_a_schedule_creates_its_tasks_in_a_tenant_with_a_lock():
    seen = []

    async def handler(task):
        seen.append((task.tenant, task["lock"]))

    with service() as app:
        app.m.schedule("* * * * *", "Digest", key="k", under="/App", tenant="acme", lock="inbox")
        app.serve(handler, jobs=1)
        app.until(lambda: seen, 70)
        app.m.archive("/App/acme")
        app.sleep(70)
    assert seen == [("acme", "inbox")]


def test_a_lingering_conversation_takes_no_slot_of_its_tenant():
    seen = []
    running = []

    async def handler(task):
        if task.input[1] == 0:
            await task.receive()
        running.append(task.id)
        seen.append((task.input[1], len(running)))
        await asyncio.sleep(2)
        running.remove(task.id)

    with service(running=1) as app:
        chat, _ = app.add("acme", 2)
        app.serve(handler, jobs=2, replay=True, linger="60s")
        app.until(lambda: seen, 3)
        assert app.m.show(chat).stage == "running"
        app.m.send(chat, "hello")
        app.until(lambda: len(seen) == 2, 5)
    assert seen == [(1, 1), (0, 1)]


def test_a_task_file_refuses_tenants_and_locks(tmp_path):
    with mesh.connect(f"sqlite:{tmp_path}/tasks.db") as m:
        for options in ({"tenant": "acme"}, {"lock": "doc", "input": 1}):
            with pytest.raises(mesh.Precondition, match="neither tenants nor locks"):
                m.create("Job", **options)
        with pytest.raises(mesh.Precondition, match="does not support"):
            m.set_tenants(m.create("App", kind="swarm"))
