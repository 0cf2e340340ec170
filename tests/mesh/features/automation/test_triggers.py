"""Triggers on a node with a controlled clock."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio

from capability.ops import NS_PLAIN
from mesh.core.errors import LocalError, MeshError, Precondition
from mesh.core.writes import SetRegister
from mesh.features.automation import runner as controlling
from mesh.features.automation.runner import Runner
from mesh.worknode.syntax.text import from_json, id_bytes
from tests.mesh.features.automation.running import (
    DAY_S,
    HOUR_S,
    Clock,
    clock,
    fail,
    run_until_idle,
    titles,
)
from tests.mesh.features.members import mesh_of
from tests.mesh.features.single_node import single_node
from tests.waiting import until

__all__ = ["clock"]


pytestmark = pytest.mark.full


async def test_schedule_fires_on_time_and_catches_up_the_last_missed_firing(
    tmp_path: Path, clock: Clock
) -> None:
    async with single_node(tmp_path) as mesh:
        project = await mesh.new("reviews", kind="project")
        added = await mesh.do(
            "trigger_add",
            type="cron",
            when="@hourly",
            zone="UTC",
            create="Review",
            set=[["due", "2h"], ["labels", "a,b"]],
            under=project,
        )
        assert added["next"].endswith(":00:00.000Z")
        runner = Runner(mesh.context.node)
        await run_until_idle(runner)
        assert await titles(mesh) == []
        clock.ahead_s = HOUR_S
        await run_until_idle(runner)
        await run_until_idle(runner)
        (task,) = await mesh.do("list", kind="task")
        assert task["title"] == "Review"
        assert task["fields"]["labels"] == ["a", "b"]
        assert task["fields"]["trigger"] == added["id"]
        assert task["parent"] == project
        clock.ahead_s = 5 * HOUR_S
        await run_until_idle(Runner(mesh.context.node))
        assert await titles(mesh) == ["Review"] * 2, "only the last missed firing is made up"


async def test_paused_trigger_does_not_catch_up(tmp_path: Path, clock: Clock) -> None:
    async with single_node(tmp_path) as mesh:
        added = await mesh.do("trigger_add", type="cron", when="@hourly", create="x")
        runner = Runner(mesh.context.node)
        assert (await mesh.do("trigger_pause", node=added["id"]))["next"] is None
        clock.ahead_s = HOUR_S
        await run_until_idle(runner)
        clock.ahead_s = 0
        assert (await mesh.do("trigger_resume", node=added["id"]))["status"] == "enabled"
        await run_until_idle(runner)
        assert await titles(mesh) == []
        clock.ahead_s = HOUR_S
        await mesh.do("trigger_remove", node=added["id"])
        await run_until_idle(runner)
        assert await titles(mesh) == []
        assert await mesh.do("trigger_list") == []
        with pytest.raises(Precondition, match="removed"):
            await mesh.do("trigger_resume", node=added["id"])


async def test_an_event_fires_once_for_each_worknode_and_again_when_it_was_redriven(
    tmp_path: Path, clock: Clock
) -> None:
    async with single_node(tmp_path) as mesh:
        old = await mesh.new("old")
        await fail(mesh, old, 2)
        clock.ahead_s = 1
        await mesh.do("trigger_add", type="event", when="failures >= 2", create="Mend {title}")
        runner, task = Runner(mesh.context.node), await mesh.new("flaky")
        for times in (1, 1, 1):
            await fail(mesh, task, times)
            await run_until_idle(runner)
        assert await titles(mesh) == ["Mend flaky", "flaky", "old"]
        await mesh.do("update", node=task, set=[["status", "pending"]])
        await run_until_idle(runner)
        await fail(mesh, task, 2)
        await run_until_idle(runner)
        await run_until_idle(Runner(mesh.context.node))
        assert await titles(mesh) == ["Mend flaky", "Mend flaky", "flaky", "old"]
        await fail(mesh, next(task["id"] for task in await mesh.do("ready")), 2)
        await run_until_idle(runner)
        assert len(await titles(mesh)) == 4, "its own tasks do not fire it"


async def test_event_trigger_can_require_a_duration(tmp_path: Path, clock: Clock) -> None:
    async with single_node(tmp_path) as mesh:
        args: dict[str, Any] = {"type": "event", "when": "status = blocked", "for": "4h"}
        await mesh.do("trigger_add", **args, notify=["@Anna"], text="{title} is stuck")
        runner = Runner(mesh.context.node)
        for title in ("short", "long"):
            task = await mesh.new(title)
            await mesh.do("update", node=task, set=[["status", "blocked"]])
        await run_until_idle(runner)
        await mesh.do("update", node="short", set=[["status", "pending"]])
        clock.ahead_s = 4 * HOUR_S
        await run_until_idle(runner)
        assert await titles(mesh, "message") == ["long is stuck"]
        assert [message["text"] for message in await mesh.do("inbox", "anna")] == ["long is stuck"]
        assert await mesh.do("inbox", "bob") == []


async def test_assignee_is_notified_of_an_approaching_date(tmp_path: Path, clock: Clock) -> None:
    async with single_node(tmp_path) as mesh:
        runner = Runner(mesh.context.node)
        await mesh.do("trigger_add", type="deadline", when="24h", notify=["assignees"])
        for title in ("late", "done", "other"):
            fields = [["due", "2d"], ["assignees", "ada"]]
            await mesh.new(title, set=fields if title != "other" else [["due", "9d"]])
        await mesh.do("done", node="done")
        await run_until_idle(runner)
        assert await titles(mesh, "message") == []
        clock.ahead_s = DAY_S + 60
        await run_until_idle(runner)
        (message,) = await mesh.do("inbox", "ada")
        assert message["from"] == "trigger tell assignees"
        await mesh.do("update", node="late", set=[["due", "2d"]])
        clock.ahead_s = 3 * DAY_S
        await run_until_idle(runner)
        assert len(await mesh.do("inbox", "ada")) == 1, "it has a new date"


async def test_stalled_work_is_reported_once(tmp_path: Path, clock: Clock) -> None:
    async with single_node(tmp_path) as mesh:
        runner = Runner(mesh.context.node)
        await mesh.do("trigger_add", type="idle", when="4h", notify=["all"], text="asleep?")
        clock.ahead_s = 5 * HOUR_S
        await run_until_idle(runner)
        assert await titles(mesh, "message") == [], "there is nothing to do"
        clock.ahead_s = 0
        await mesh.new("x")
        for hours, expected in ((3, 0), (5, 1), (8, 1), (50, 1)):
            clock.ahead_s = hours * HOUR_S
            await run_until_idle(runner)
            assert len(await titles(mesh, "message")) == expected


async def test_two_triggers_do_not_loop_forever(tmp_path: Path, clock: Clock) -> None:
    async with single_node(tmp_path) as mesh:
        for name in "ab":
            args = {"type": "event", "when": "status = pending", "create": f"{name} of {{title}}"}
            await mesh.do("trigger_add", **args)
        clock.ahead_s = 1
        await mesh.new("x")
        runner = Runner(mesh.context.node)
        for _ in range(20):
            await run_until_idle(runner)
        count = len(await titles(mesh))
        await run_until_idle(runner)
        assert len(await titles(mesh)) == count < 50


async def test_trigger_actions_can_be_previewed(tmp_path: Path, clock: Clock) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.new("flaky", priority="0")
        added = await mesh.do(
            "trigger_add", type="event", when="priority = critical", create="Look at {title}"
        )
        (firing,) = (await mesh.do("trigger_test", node=added["id"]))["firings"]
        assert firing["makes"] == ["Look at flaky"]
        assert await titles(mesh) == ["flaky"]


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ({}, "needs a schedule"),
        ({"type": "cron", "when": "9 o'clock", "create": "x"}, "is not a valid schedule"),
        ({"type": "cron", "when": "@daily", "zone": "Mars", "create": "x"}, "no time zone"),
        ({"type": "cron", "when": "@daily"}, "needs an action"),
        ({"type": "cron", "when": "@daily", "set": [["priority", "1"]]}, "--set applies only"),
        ({"type": "cron", "when": "@daily", "create": "x", "set": [["due", "soonish"]]}, "due"),
        ({"type": "cron", "when": "@daily", "create": "x", "where": "due"}, "takes no condition"),
        ({"type": "event", "when": "sttus = failed", "create": "x"}, "no field"),
        ({"type": "event", "when": "wobble > 3", "create": "x"}, "no kind of item has a field"),
        ({"type": "idle", "when": "long", "create": "x"}, "not a duration"),
        ({"type": "idle", "when": "4h", "notify": ["nobody"]}, "no recipient is named"),
    ],
)
async def test_invalid_trigger_is_refused_when_added(
    tmp_path: Path, args: dict[str, Any], message: str
) -> None:
    async with single_node(tmp_path) as mesh:
        with pytest.raises(MeshError, match=message) as error:
            await mesh.do("trigger_add", **args)
        assert isinstance(error.value, LocalError) and error.value.hint
        assert await mesh.do("trigger_list") == []


async def test_estimate_overrun_is_reported_once_per_attempt(tmp_path: Path, clock: Clock) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("trigger_add", type="deadline", when="15%", notify=["all"], text="{title}")
        runner = Runner(mesh.context.node)
        for title in ("long", "quick", "free"):
            await mesh.new(title, set=[["estimate", "10h"]])
        for title in ("long", "quick"):
            await mesh.do("claim", node=title)
        await mesh.do("done", node="quick")
        for hours, expected in ((11, []), (12, ["long"]), (13, ["long"])):
            clock.ahead_s = hours * HOUR_S
            await run_until_idle(runner)
            assert await titles(mesh, "message") == expected


async def test_trigger_fires_on_a_published_event(tmp_path: Path, clock: Clock) -> None:
    async with single_node(tmp_path) as mesh:
        condition = "kind = report and title = build.failed"
        await mesh.do("trigger_add", type="event", when=condition, create="Look at {title}")
        clock.ahead_s = 1
        runner = Runner(mesh.context.node)
        for event_type in ("build.failed", "build.done", "build.failed"):
            await mesh.do("emit", type=event_type)
        await run_until_idle(runner)
        assert await titles(mesh) == ["Look at build.failed"] * 2


MALFORMED: list[dict[str, Any]] = [
    {"type": "deadline", "schedule": "x%", "action": {"notify": {"to": 7}}},
    {"type": "deadline", "schedule": "9" * 5_000 + "%"},
    {"type": "cron", "schedule": "0 0 30 2 *"},
    {"type": "cron", "schedule": "* * * * *", "zone": "../../etc/passwd"},
    {"type": "cron", "schedule": "* * * * *", "action": {"create": {"fields": [1], "kind": {}}}},
    {"type": "cron", "schedule": "* * * * *", "action": {"notify": {"to": {"a": [None]}}}},
    {"type": "event", "condition": "((((", "action": {"create": {"title": "x"}}},
    {"type": "event", "condition": "title ~ x", "action": {"create": {"title": ["{title}"]}}},
    {"type": "idle", "span": "soon", "action": [1]},
    {"type": 7, "schedule": [1], "span": -5, "zone": None, "action": "x"},
]


@pytest.mark.parametrize("fields", MALFORMED)
async def test_malformed_trigger_from_a_member_crashes_no_node(
    tmp_path: Path, clock: Clock, fields: dict[str, Any]
) -> None:
    async with single_node(tmp_path) as mesh:
        node = mesh.context.node
        trigger = await mesh.new("junk", kind="trigger")
        alert = await mesh.new("junk", kind="alert")
        await mesh.do("trigger_add", type="cron", when="@hourly", create="good")
        targets = id_bytes(trigger), id_bytes(alert), node.replica.store.root
        assert targets[0] is not None and targets[1] is not None
        writes = [
            SetRegister(targets[0], NS_PLAIN, name, from_json(value))
            for name, value in fields.items()
        ]
        path = from_json([{"to": 1}, "x", {"to": "a", "called": "a", "after_s": 10**18}])
        writes.append(SetRegister(targets[1], NS_PLAIN, "_escalates", True))
        writes.append(SetRegister(targets[2], NS_PLAIN, "escalation", path))
        await node.submit(writes)
        runner = Runner(node)
        await mesh.new("x", set=[["due", "2h"], ["estimate", "1h"]])
        await mesh.do("claim", node="x")
        for hours in (0, 1, 1_000_000):
            clock.ahead_s = hours * HOUR_S
            await run_until_idle(runner)
        assert "good" in await titles(mesh)
        assert await mesh.do("trigger_list")
        await mesh.do("escalation_show")


async def test_dry_run_lists_next_firings_and_catch_up_after_a_pause(
    tmp_path: Path, clock: Clock
) -> None:
    async with single_node(tmp_path) as mesh:
        added = await mesh.do(
            "trigger_add", type="cron", when="0 9 * * *", zone="UTC", create="At {date} {time}"
        )
        firings = (await mesh.do("trigger_test", node=added["id"]))["firings"]
        assert len(firings) == 5
        assert all(firing["makes"] == [f"At {firing['at'][:10]} 09:00"] for firing in firings)
        idle = await mesh.do("trigger_add", type="idle", when="4h", notify=["all"], text="asleep?")
        (firing,) = (await mesh.do("trigger_test", node=idle["id"]))["firings"]
        assert firing["makes"] == ["asleep?"]
        with pytest.raises(Precondition, match="is not a trigger"):
            await mesh.do("trigger_test", node=await mesh.new("x"))


async def test_internal_error_does_not_stop_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with single_node(tmp_path) as mesh:
        calls = []

        def fail(*_: object) -> None:
            calls.append(1)
            raise ZeroDivisionError("a mistake")

        monkeypatch.setattr(controlling, "controllers_of", fail)
        monkeypatch.setattr(controlling, "POLL_S", 0.0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(controlling.run_controllers, mesh.context.node)
            await until(lambda: len(calls) > 2)
            nursery.cancel_scope.cancel()
        assert mesh.context.node.home.log_path.read_text().count("a mistake") == 1


ON_BROKEN = {"type": "event", "when": "labels = broken", "create": "Fix {title}"}


async def test_trigger_of_a_clone_watches_the_mesh_and_gives_each_project_its_tasks(
    tmp_path, clock
):
    async with single_node(tmp_path) as mesh:
        places = {name: await mesh.new(name, kind="project") for name in ("shop", "blog", "ops")}
        for name in ("shop", "blog", "shop"):
            await mesh.do("trigger_add", **ON_BROKEN, project=places[name])
        assert len(await mesh.do("trigger_list")) == 1
        await run_until_idle(runner := Runner(mesh.context.node))
        clock.ahead_s = 1
        for name, project in places.items():
            await mesh.new(name, under=project, set=[["labels", "broken"]])
        clock.ahead_s = 60
        await run_until_idle(runner)
        await run_until_idle(runner)
        paths = [it["path"] for it in await mesh.do("list", kind="task") if "Fix" in it["title"]]
        assert sorted(paths) == ["/acme/Fix ops", "/acme/blog/Fix blog", "/acme/shop/Fix shop"]


@pytest.mark.parametrize("rule", [ON_BROKEN, {"type": "cron", "when": "@daily", "create": "Look"}])
@pytest.mark.parametrize("stored_under", ["/", "/shop"])
async def test_a_stored_trigger_keeps_its_scope_and_is_not_doubled(tmp_path, rule, stored_under):
    async with single_node(tmp_path) as mesh:
        project = await mesh.new("shop", kind="project")
        stored = await mesh.do("trigger_add", **rule, under=stored_under)
        assert await mesh.do("trigger_add", **rule, project=project) == stored | {"existed": True}


async def test_member_of_one_project_adds_a_trigger_for_that_project(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        project = await mesh.anna.new("shop", kind="project")
        ben = await mesh.join("ben", under=project)
        added = await ben.do("trigger_add", **ON_BROKEN, project=project)
        assert added["path"].startswith("/acme/shop/")
