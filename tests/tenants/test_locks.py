import asyncio
import time
from collections import defaultdict
from itertools import groupby

import pytest

import mesh
from tests.tenants.service import NODES, service

WAYS = ("sleep", "retry", "children", "restart", "receive", "fail", "plain", "slow")


async def go_on(task, *, is_first_run):
    """Wait, or end, in the way that the task's input names."""
    document, way, *is_part = task.input
    if way == "retry" and is_first_run:
        raise mesh.Fail("not yet", retry=True)
    if way == "restart" and not is_part:
        await task.restart([document, way, "part"])
    if way == "fail":
        raise mesh.Fail("permanently")
    waits = {
        "sleep": lambda: task.sleep(10),
        "children": lambda: task.map("pages", ["child"] * 2, under="/App/acme"),
        "restart": lambda: task.sleep(5),
        "receive": task.receive,
        "slow": lambda: asyncio.sleep(10),
    }
    if way in waits:
        await waits[way]()


@pytest.mark.full
def test_a_task_keeps_its_lock_through_every_wait_and_a_takeover():
    ledger = defaultdict(list)

    def handler_on(node):
        async def handler(task):
            if task.input != "child":
                document, way, *_ = task.input
                is_first_run = way not in ways(document)
                ledger[document].append((way, node))
                await asyncio.sleep(0.3)
                await go_on(task, is_first_run=is_first_run)

        return handler

    def ways(document):
        return [way for way, _ in groupby(it[0] for it in ledger[document])]

    with service(NODES, running=6) as app:
        m = app.m
        app.cluster.link(NODES, NODES, delay="40ms")
        for node in NODES[1:]:
            app.serve(handler_on(node), jobs=3, nodes=node, replay=True)
        tasks = {}
        for way in (*WAYS, "last"):
            for name in "xy":
                # A more urgent edit must not pass an earlier one.
                priority = 1 if way == "plain" else 2
                options = {"lock": name, "input": [name, way], "priority": priority}
                tasks[name, way] = m.create("Edit", under="/App", tenant="acme", **options)
        app.until(lambda: all("receive" in ways(name) for name in "xy"), 100)
        app.sleep(10)
        assert tasks["x", "receive"].short in m.show(tasks["x", "fail"])["why"]
        for name in "xy":
            m.send(tasks[name, "receive"], "go")
        app.until(lambda: "slow" in ways("x"), 30)
        app.cluster.kill(ledger["x"][-1][1])
        app.until(lambda: all("last" in ways(name) for name in "xy"), 200)
    assert ways("x") == ways("y") == [*WAYS, "last"]
    assert len({node for way, node in ledger["x"] if way == "slow"}) == 2


@pytest.mark.slow
def test_tasks_that_three_nodes_create_at_once_do_not_mix():
    seen = defaultdict(str)

    async def handler(task):
        seen[task.input[0]] += task.input[1]
        await task.sleep(2)
        seen[task.input[0]] += task.input[1]

    def creator_on(node):
        async def program(m):
            for number in range(5):
                await m.create("Edit", under="/App", lock=f"doc{number}", input=[number, node])
                await asyncio.sleep(3)

        return program

    with service(NODES, has_tenants=False) as app:
        app.cluster.link(NODES, NODES, delay="150ms")
        app.serve(handler, jobs=3, replay=True)
        app.sleep(20)
        for node in NODES:
            app.cluster.start(node, creator_on(node))
        app.until(lambda: sum(map(len, seen.values())) == 45, 100)
    assert all(node * 3 in log for log in seen.values() for node in NODES)


@pytest.mark.full
def test_no_task_that_cannot_begin_blocks_the_lock_and_none_that_returns_takes_it():
    seen = []

    async def handler(task):
        seen.append(task.input)
        if task.input == "fails" and seen.count("fails") == 1:
            raise ValueError("once")
        if task.input == "sleeps":
            await task.sleep(30)
            seen.append("slept")

    with service(has_tenants=False) as app:
        m = app.m

        def create(name, **more):
            return m.create(name, under="/App", lock="doc", input=name, **more)

        failing = create("fails", retries=0)
        create("expires", set={"expires_after": "5s"})
        m.cancel(create("cancelled"))
        m.ask("defer", node=create("deferred").id, until="in 2 minutes")
        needy = create("needs a later one")
        create("sleeps")
        m.update(needy, add={"depends_on": create("later").id})
        last = create("last")
        app.sleep(10)
        app.serve(handler, jobs=2, replay=True)
        app.until(lambda: "sleeps" in seen, 30)
        app.sleep(5)
        m.redrive(failing)
        with pytest.raises(mesh.BackPressure, match="waits for its lock"):
            m.ask("claim", node=last.id)
        app.until(lambda: "deferred" in seen, 200)
    assert seen == [
        *("fails", "sleeps", "sleeps", "slept", "fails"),
        *("later", "needs a later one", "last", "deferred"),
    ]


@pytest.mark.slow
def test_a_task_that_expires_in_its_sleep_passes_the_lock_on():
    starts = {}

    async def handler(task):
        starts.setdefault(task.input, time.time())
        if task.input == "first":
            await task.sleep("1h")

    with service(has_tenants=False) as app:
        app.m.create("Edit", under="/App", lock="doc", input="first", set={"expires_after": "20s"})
        app.m.create("Edit", under="/App", lock="doc", input="second")
        app.serve(handler, jobs=2, replay=True)
        app.until(lambda: "second" in starts, 30)
    assert 18 < starts["second"] - starts["first"] < 23
