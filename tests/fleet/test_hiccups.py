"""While a hub is away, its workers' loops wait, and what no other node can start goes on."""

import pytest
import trio

from mesh.features.tasks.claiming.hiccups import WAITS
from mesh.swarm.selection import ACTIVE_MS
from tests.fleet import trials
from tests.fleet.fleet import Options, run

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]
SMALL = Options("hub", 3, settle_s=1)
#: A silent link has closed after this time.
CLOSED_S = 5


@pytest.mark.parametrize(
    "trial",
    [trials.hiccup, trials.hub_restart, pytest.param(trials.flapping, marks=pytest.mark.slow)],
)
def test_no_call_is_repeated(tmp_path, trial):
    figures = run(Options("hub", 4, settle_s=1), tmp_path, trial)
    assert (figures["twice"], figures["again"], figures["undone"]) == (0, 0, 0)


async def with_waiting_tasks(fleet, count=12, **swarm_options):
    """Give the workers more tasks than jobs, and then cut the hub off."""
    swarm = await fleet.new_swarm(bystanders=[0], **swarm_options)
    hub = fleet.machines[0]
    tasks = [await hub.m.create(f"Call {n}", under=swarm, input=10) for n in range(count)]
    await trio.sleep(3)
    assert len(fleet.calls) == 4
    hub.place.side = 1
    await trio.sleep(CLOSED_S)
    return swarm, tasks


def test_loops_wait_with_a_reason_and_then_work_alone_with_one_warning(tmp_path, caplog):
    async def program(fleet):
        await with_waiting_tasks(fleet)
        m = fleet.machines[1].m
        await trio.sleep(50)
        assert [call.is_finished for call in fleet.calls] == [True] * 4
        ready = [it for it in await m.ask("ready", explain=True) if it["ready"]]
        assert [it["why"] for it in ready] == [WAITS.why] * 8
        shown = await m.ask("show", node=ready[0]["id"])
        assert WAITS.why in str(shown)
        assert "works alone" not in caplog.text
        await trio.sleep(25)
        assert len(fleet.calls) > 4

    run(SMALL, tmp_path, program)
    assert caplog.text.count("when_apart=share") == 2


def test_a_command_and_tasks_that_are_known_only_here_go_on(tmp_path):
    async def program(fleet):
        swarm, _ = await with_waiting_tasks(fleet)
        m = fleet.machines[1].m
        assert await m.ask("ready", claim=True, session="by hand")
        keyed = await m.create("Keyed", under=swarm, input=0, key="everyone may create it")
        with trio.fail_after(15):
            await m.result(await m.create("Own", under=swarm, input=0))
            assert [row.stage async for row in m.map([0, 0], under=swarm)] == ["done"] * 2
        assert keyed.id not in {call.task for call in fleet.calls}

    run(SMALL, tmp_path, program)


def test_an_empty_queue_still_ends_a_loop(tmp_path):
    async def program(fleet):
        other = await fleet.machines[0].m.create("Other", kind="swarm")
        await with_waiting_tasks(fleet)
        with trio.fail_after(2):
            await fleet.machines[1].m.serve(fleet.handle, under=other.id, until_empty=True)

    run(SMALL, tmp_path, program)


def test_a_lasting_member_goes_on_with_its_share(tmp_path):
    async def program(fleet):
        await with_waiting_tasks(fleet, count=24, fields={"when_apart": "share"})
        await trio.sleep(30)
        assert len(fleet.calls) > 4
        assert fleet.tally()["twice"] == 0

    run(Options("hub", 3, settle_s=20, is_ephemeral=False, is_lean=False), tmp_path, program)


@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_claim_that_the_hub_never_saw_is_held_or_released(tmp_path, is_stopped):
    async def program(fleet):
        swarm = await fleet.new_swarm(bystanders=[0])
        hub, *workers = fleet.live

        def held():
            return sum(len(it.m.tasks.claims_of(it.m.node_key)) for it in workers)

        for number in range(12):
            await hub.m.create(f"Call {number}", under=swarm, input=4)
        await trio.sleep(3)
        hub.place.side = 1
        await trio.sleep(10)
        assert [call.is_finished for call in fleet.calls] == [True] * 4
        assert held() >= 2
        if is_stopped:
            for worker in workers:
                await worker.m.ask("loop_recall")
            await fleet.until(lambda: not held(), within_s=10)
        hub.place.side = 0
        await fleet.until(lambda: sum(call.is_finished for call in fleet.calls) >= 12)
        assert fleet.tally() == {"tasks": 12, "twice": 0, "again": 0}

    run(SMALL, tmp_path, program)


async def wait_of_a_keyed_task_s(fleet, swarm):
    """Cut the first worker off, and return how long its loop leaves a new task with a key."""
    laptop = fleet.machines[1]
    laptop.place.side = 1
    await trio.sleep(CLOSED_S + 1)
    began_s = trio.current_time()
    await laptop.m.result(await laptop.m.create("Notes", under=swarm, input=0, key="notes"))
    return trio.current_time() - began_s


@pytest.mark.parametrize(
    ("colleague", "waits"),
    [
        ("files and comments", False),
        ("has worked long ago, and comments", False),
        ("has just worked", True),
        ("holds an old claim", True),
        ("is idle", True),
    ],
)
def test_a_loop_waits_only_if_another_member_works(tmp_path, colleague, waits):
    async def program(fleet):
        swarm = await fleet.new_swarm(bystanders=[0] if colleague == "is idle" else [0, 2])
        m = fleet.machines[2].m
        chairs = await m.create("Order chairs")
        if "worked" in colleague or "claim" in colleague:
            await m.claim(chairs)
        if "worked" in colleague:
            await m.done(chairs)
        await trio.sleep(2 if colleague == "has just worked" else ACTIVE_MS / 1000 + 2)
        if "comments" in colleague:
            desks = await m.create("Order desks")
            await m.ask("comment", node=desks.id, text="Oak, please")
            await trio.sleep(2)
        return await wait_of_a_keyed_task_s(fleet, swarm)

    waited_s = run(SMALL, tmp_path, program)
    assert waited_s > 50 if waits else waited_s < 2
