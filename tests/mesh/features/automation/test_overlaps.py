"""A schedule without overlaps goes on after a failure, and its tasks take turns."""

from __future__ import annotations

import re

import pytest

import mesh as sdk
from capability.ops import NS_PLAIN
from mesh.core.writes import SetRegister
from mesh.features.automation.runner import Runner
from mesh.testing import Cluster
from mesh.triggers.triggers import RETRY_MS
from mesh.worknode.items.overlaps import CREATED_BY
from mesh.worknode.resumption.outliving import UNHEARD_MS
from mesh.worknode.syntax.text import id_bytes, node_value
from tests.mesh.features.automation.running import DAY_S, HOUR_S, run_until_idle
from tests.mesh.features.automation.scheduled import clock, digest, state
from tests.mesh.features.members import mesh_of

__all__ = ["clock"]


class Nights:
    """A daily schedule without overlaps in a swarm, whose nights the test lets pass."""

    def __init__(self, member, clock, stated):
        self.member = member
        self.clock = clock
        self.stated = stated
        self.runner = Runner(member.node)
        self.tasks = []
        self.passed = 0

    @classmethod
    async def begin(cls, member, clock, **swarm_fields):
        swarm = await member.new("Jobs", kind="swarm", set=swarm_fields)
        nights = cls(member, clock, digest(under=swarm, overlap=False, title="Digest {date}"))
        await nights.restate()
        return nights

    async def restate(self, **changes):
        self.trigger = (await self.member.do("schedule", **{**self.stated, **changes}))["id"]

    async def next(self):
        """Let a night pass, and return the task that it has created, if any."""
        self.clock.ahead_s = self.passed * DAY_S + 4 * HOUR_S
        self.passed += 1
        return await self.new_task()

    async def new_task(self):
        await run_until_idle(self.runner)
        listed = [task["id"] for task in await self.member.do("list", kind="task")]
        new = [task for task in listed if task not in self.tasks]
        assert len(new) <= 1
        self.tasks += new
        return new[0] if new else None

    async def failed(self):
        """Let a night pass whose task fails permanently."""
        task = await self.next()
        await self.member.do("update", node=task, set={"max_retries": 0})
        await self.member.do("claim", node=task)
        await self.member.do("fail", node=task)
        return task

    async def ready(self):
        return [task["id"] for task in await self.member.do("ready")]

    async def listed(self):
        (trigger,) = await self.member.do("trigger_list")
        return trigger


@pytest.mark.parametrize("end", ["out of retries", "failed", "expired"])
async def test_a_task_that_has_failed_for_good_holds_nothing_back(tmp_path, clock, end):
    async with mesh_of(tmp_path) as mesh:
        nights = await Nights.begin(mesh.anna, clock)
        if end == "out of retries":
            await nights.failed()
        else:
            await mesh.anna.do("update", node=await nights.next(), status=end)
        assert await nights.next() is not None


@pytest.mark.parametrize("is_claimed", [False, True])
async def test_a_task_past_its_lifetime_overlaps_only_while_it_runs(tmp_path, clock, is_claimed):
    async with mesh_of(tmp_path) as mesh:
        nights = await Nights.begin(mesh.anna, clock, expires_after="1h")
        first = await nights.next()
        if is_claimed:
            await mesh.anna.do("claim", node=first)
        assert (await nights.next() is None) == is_claimed


@pytest.mark.parametrize("wait", ["fail", "pause", "ask"])
async def test_a_task_that_will_go_on_holds_the_schedule_which_says_so(tmp_path, clock, wait):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        nights = await Nights.begin(anna, clock)
        first = await nights.next()
        await anna.do("claim", node=first)
        await anna.do(wait, node=first, **({"text": "Go on?"} if wait == "ask" else {}))
        assert (await nights.listed())["problem"] is None

        assert await nights.next() is None
        short = (await anna.do("show", node=first))["short"]
        held = await nights.listed()
        assert short in held["problem"] and held["next"] is None and held["status"] == "enabled"
        await anna.do("health")
        assert any(held["problem"] in text for text in anna.context.warnings)

        await anna.do("cancel", node=first)
        if wait == "pause":
            # Its run may still be going on.
            assert await nights.new_task() is None
            clock.ahead_s += (UNHEARD_MS + RETRY_MS) // 1_000
        assert await nights.new_task() is not None
        assert (await nights.listed())["problem"] is None


async def test_a_task_elsewhere_cannot_hold_a_schedule_by_naming_it(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        nights = await Nights.begin(mesh.anna, clock)
        stranger = await mesh.anna.new("Stranger")
        named = node_value(id_bytes(nights.trigger))
        await mesh.anna.node.submit([SetRegister(id_bytes(stranger), NS_PLAIN, CREATED_BY, named)])
        nights.tasks.append(stranger)
        first = await nights.next()
        assert set(await nights.ready()) == {stranger, first}


# A redrive.


@pytest.mark.parametrize("other", ["ready", "claimed", "released", "answered"])
async def test_a_redriven_task_waits_for_the_task_under_way(tmp_path, clock, other):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        nights = await Nights.begin(anna, clock)
        first = await nights.failed()
        second = await nights.next()
        if other != "ready":
            await anna.do("claim", node=second)
        await anna.do("redrive", node=first)
        if other == "released":
            await anna.do("release", node=second)
        elif other == "answered":
            await anna.do("ask", node=second, text="Go on?")
            await anna.do("answer", node=second, text="Yes")

        assert await nights.ready() == ([] if other == "claimed" else [second])
        explained = {task["id"]: task for task in await anna.do("ready", explain=True)}[first]
        assert (explained["stage"], explained["reason"]) == ("waiting", "overlap")
        assert explained["waits_for"] == [second]
        await anna.do("cancel", node=second)
        if other == "claimed":
            assert await nights.ready() == []
            clock.ahead_s += UNHEARD_MS // 1_000 + 1
        assert await nights.ready() == [first]
        assert await nights.next() is None


@pytest.mark.parametrize("end", ["failure", "expiry"])
async def test_tasks_that_are_redriven_together_run_in_their_order(tmp_path, clock, end):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        nights = await Nights.begin(anna, clock, expires_after="1h" if end == "expiry" else "30d")
        tasks = [await (nights.next() if end == "expiry" else nights.failed()) for _ in range(3)]
        clock.ahead_s += 2 * HOUR_S
        await anna.do("redrive")
        for task in tasks:
            assert await nights.ready() == [task]
            await anna.do("claim", node=task)
            assert await nights.ready() == []
            await anna.do("done", node=task)


async def test_a_task_that_is_marked_as_failed_while_it_runs_takes_its_turn_again(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        nights = await Nights.begin(anna, clock)
        first = await nights.next()
        await anna.do("claim", node=first)
        await anna.do("update", node=first, status="failed")
        second = await nights.next()
        await anna.do("reopen", node=first)
        assert await nights.ready() == [second]
        # A person who names the task passes the wait, and then the other task waits.
        await anna.do("claim", node=first)
        assert await nights.ready() == []


async def test_a_redriven_task_does_not_wait_for_one_that_depends_on_it(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        nights = await Nights.begin(mesh.anna, clock)
        first = await nights.failed()
        await mesh.anna.do("update", node=await nights.next(), set={"depends_on": [first]})
        await mesh.anna.do("redrive", node=first)
        assert await nights.ready() == [first]


async def test_the_subtasks_of_a_redriven_task_wait_with_it(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        nights = await Nights.begin(mesh.anna, clock)
        first = await nights.failed()
        second = await nights.next()
        await mesh.anna.do("redrive", node=first)
        child = await mesh.anna.new("Chapter", under=first)
        assert await nights.ready() == [second]
        await mesh.anna.do("cancel", node=second)
        assert await nights.ready() == [child]


async def test_the_tasks_of_a_schedule_with_overlaps_take_no_turns(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        nights = await Nights.begin(mesh.anna, clock)
        await nights.restate(overlap=True)
        tasks = [await nights.next(), await nights.next()]
        assert await nights.ready() == tasks
        await nights.restate(overlap=False)
        assert await nights.ready() == tasks[:1]


# A change.


@pytest.mark.parametrize("change", ["input", "twice", "cron", "overlap", "update", "resume"])
async def test_a_change_keeps_the_task_that_is_owed(tmp_path, clock, change):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        nights = await Nights.begin(anna, clock)
        first = await nights.next()
        assert await nights.next() is None
        (owed,) = re.findall(r"\d{4}-\d\d-\d\d", (await nights.listed())["problem"])
        if change in {"input", "twice"}:
            await nights.restate(input="2")
        if change == "twice":
            await nights.restate(input="3")
        elif change == "cron":
            await nights.restate(cron="@yearly")
        elif change == "overlap":
            await nights.restate(overlap=True)
        elif change == "update":
            await anna.do("update", node=nights.trigger, set={"schedule": "@yearly"})
        elif change == "resume":
            await anna.do("trigger_resume", node=nights.trigger)
        if change != "overlap":
            assert await nights.new_task() is None
            await anna.do("cancel", node=first)
        second = await nights.new_task()
        assert (await anna.do("show", node=second))["title"] == f"Digest {owed}"
        assert await anna.do("values_input", node=second) == {"input": "2", "twice": "3"}.get(
            change
        )
        await anna.do("cancel", node=second)
        assert await nights.new_task() is None


@pytest.mark.parametrize("since", ["a later time", "a pause"])
async def test_the_owed_time_is_skipped_like_any_missed_time(tmp_path, clock, since):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        nights = await Nights.begin(anna, clock)
        first = await nights.next()
        await nights.next()
        await nights.restate(input="2")
        if since == "a pause":
            await anna.do("trigger_pause", node=nights.trigger)
            await anna.do("trigger_resume", node=nights.trigger)
            await anna.do("cancel", node=first)
        else:
            await nights.next()
            await anna.do("cancel", node=first)
            await anna.do("cancel", node=await nights.new_task())
        assert await nights.new_task() is None


async def test_a_pruning_of_the_owed_task_does_not_bring_it_back(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        nights = await Nights.begin(anna, clock)
        first = await nights.next()
        await nights.next()
        await nights.restate(input="2")
        await anna.do("cancel", node=first)
        await anna.do("cancel", node=await nights.new_task())
        await anna.do("prune", older_than="0s", yes=True)
        assert await nights.new_task() is None
        assert await anna.do("list", kind="task") == []
        assert await nights.next() is not None


async def test_a_trigger_with_no_overlap_goes_on_too(tmp_path, clock):
    async with mesh_of(tmp_path) as mesh:
        nights = Nights(mesh.anna, clock, {})
        await state(mesh.anna, "trigger_add", overlap=False)
        await nights.failed()
        assert await nights.next() is not None


@pytest.mark.full
def test_restarted_tasks_take_turns_as_their_handlers_see_it():
    events = []

    def digest(task):
        if task.input is None:
            task.restart("second part")
        if not events:
            events.append(("failed", task.title))
            raise sdk.Fail("the provider is down")
        task.step("begin", events.append, ("began", task.title))
        task.sleep("30m")
        task.step("end", events.append, ("ended", task.title))

    with Cluster(["one", "two"], virtual=True) as cluster, cluster.connect("one") as m:
        jobs = m.create("Jobs", kind="swarm")
        m.schedule("0 1,2 * * *", "{time}", under=jobs, key="digest", overlap=False, timezone="UTC")
        for node in ("one", "two"):
            cluster.start(node, lambda m: m.serve(digest, under="/Jobs", replay=True, jobs=2))
        cluster.sleep("130m", leap=True)
        m.redrive(jobs)
        cluster.sleep("70m", leap=True)
    assert events == [
        ("failed", "01:00"),
        ("began", "02:00"),
        ("ended", "02:00"),
        ("began", "01:00"),
        ("ended", "01:00"),
    ]
