"""The `connect` interface behaves the same on a node and on a task file."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh import Snooze, connect
from mesh.api.sdk.session import Session
from mesh.api.sdk.sqlite.schema import TaskFile
from mesh.core.errors import Conflict, MeshError, NotFound, Precondition, UsageError
from tests.mesh.api.sdk.serving import EXPECTED, run_four_tasks, served

pytestmark = pytest.mark.full


Connect = Callable[..., AbstractAsyncContextManager[Session]]


@asynccontextmanager
async def node_backend(path: Path) -> AsyncIterator[Connect]:
    async with served(path / "a") as home:
        yield lambda session="": connect(session=session, home=home)


@asynccontextmanager
async def file_backend(path: Path) -> AsyncIterator[Connect]:
    yield lambda session="": connect(f"sqlite:{path / 'tasks.db'}", session=session)


@pytest.fixture(params=[node_backend, file_backend], ids=["node", "file"])
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> AbstractAsyncContextManager[Connect]:
    created: AbstractAsyncContextManager[Connect] = request.param(tmp_path)
    return created


async def error_name(mesh: Session, operation: str, **args: Any) -> str:
    with pytest.raises(MeshError) as caught:
        await mesh.ask(operation, **args)
    assert caught.value.message and not caught.value.retryable
    assert "".join(getattr(caught.value, "__notes__", ())) == caught.value.hint
    return type(caught.value).__name__


async def test_leaving_a_block_finishes_its_task(
    backend: AbstractAsyncContextManager[Connect],
) -> None:
    async with backend as join, join() as mesh:
        assert await run_four_tasks(mesh) == EXPECTED


async def test_worknodes_are_created_queried_and_updated(
    backend: AbstractAsyncContextManager[Connect],
) -> None:
    async with backend as join, join("ana") as mesh:
        plan = await mesh.create("Ship 2.0", kind="project", key="ship", set={"labels": ["a", "b"]})
        assert plan["existed"] is False
        assert (await mesh.create("again", kind="project", key="ship")).id == plan.id
        part = await mesh.create("part", under=plan, priority="high")
        last = await mesh.create("last", under=plan, after=[part], due="2026-12-24T18:00Z")
        assert (part["priority"], part["parent"], part.status) == (1, plan.id, "pending")
        assert last["path"].endswith("/Ship 2.0/last")
        assert last.fields["due"] == "2026-12-24T18:00:00.000Z"
        assert [task.title for task in await mesh.list(under=plan)] == ["part", "last"]
        assert [escalation.title for escalation in await mesh.list(kind="task", status="open")] == [
            "part",
            "last",
        ]
        assert [task.id for task in await mesh.ready(under=plan)] == [part.id]
        seen = await mesh.show(last.id[:8])
        assert (seen["waits_for"], seen["claim"], seen["result"]) == ([part.id], None, None)
        assert part.id[:8] in seen["why"]
        assert (await mesh.show(part))["needed_by"] == [last.id]
        changed = await mesh.update(
            plan, set={"description": "x"}, add={"labels": ["c", "d"]}, remove={"labels": "a"}
        )
        assert changed.fields["labels"] == ["b", "c", "d"]
        assert (await mesh.update(plan, set={"labels": ["z"]})).fields["labels"] == ["z"]
        updated = await mesh.update(plan, set={"due": datetime(2026, 12, 24, 18, tzinfo=UTC)})
        assert updated.fields["due"] == "2026-12-24T18:00:00.000Z"
        assert "description" not in (await mesh.update(plan, set={"description": None})).fields
        assert json.loads(json.dumps(part)) == part
        assert part.keys() == plan.keys() and {"created", "children", "archived"} <= part.keys()


async def test_conditional_update_of_a_file_applies_to_all_fields(tmp_path: Path) -> None:
    async with file_backend(tmp_path) as join, join() as mesh:
        shop = await mesh.create("shop", kind="project")
        take = {"set": {"on_call": "ana"}, "expect": {"on_call": None}}
        assert (await mesh.update(shop, **take)).fields["on_call"] == "ana"
        with pytest.raises(Conflict, match="on_call is 'ana', not empty"):
            await mesh.update(shop, **take)


async def test_task_has_one_holder_and_completes_once(
    backend: AbstractAsyncContextManager[Connect],
) -> None:
    async with backend as join, join("ana") as ana, join("ben") as ben:
        task = await ana.create("build")
        held = await ana.ask("claim", node=task.id)
        assert held["status"] == "claimed"
        assert held["claim"] | {"won": True, "lease": "held", "attempt": 1} == held["claim"]
        assert (await ana.ask("claim", node=task.id))["claim"]["attempt"] == 1
        assert await error_name(ben, "claim", node=task.id) == "Conflict"
        assert await error_name(ben, "done", node=task.id) == "Conflict"
        assert await error_name(ben, "release", node=task.id) == "Conflict"
        assert not (await ben.show(task))["claim"]["won"]
        assert [agent["session"] for agent in await ben.agents()] == ["ana"]
        assert (await ana.progress(task, 40, "reading")).fields["progress"] == 40
        assert (await ana.show(task)).fields["comments"][0]["text"] == "reading"
        done = await ana.done(task, result="as planned")
        assert (done.status, done["result"]["text"]) == ("completed", "as planned")
        assert await error_name(ben, "claim", node=task.id) == "Precondition"
        assert await ben.ready() == []
        assert await error_name(ben, "release", node=task.id) == "Precondition"


async def test_manually_started_task_can_be_completed(
    backend: AbstractAsyncContextManager[Connect],
) -> None:
    async with backend as join, join("ana") as mesh:
        for typed in ("In Progress", "claimed"):
            task = await mesh.create("x", set={"status": typed})
            assert await mesh.ready() == [], "it is marked as started"
            assert (await mesh.done(task)).status == "completed"
        task = await mesh.create("mine", set={"status": "doing"})
        assert (await mesh.ask("claim", node=task.id))["claim"]["won"]
        task = await mesh.create("given up", set={"status": "doing"})
        assert (await mesh.release(task)).status == "pending"
        assert [task.title for task in await mesh.ready()] == ["given up"]


async def test_urgent_task_comes_first(backend: AbstractAsyncContextManager[Connect]) -> None:
    async with backend as join, join("ana") as mesh:
        for title, priority in (("ordinary", None), ("urgent", 1), ("later", "backlog")):
            await mesh.create(title, priority=priority)
        await mesh.create("hard", priority=0, set={"skills": ["c"]})
        assert [task.title for task in await mesh.ready(skills=[])] == [
            "urgent",
            "ordinary",
            "later",
        ]
        assert [task.title for task in await mesh.ready(limit=1)] == ["hard"]
        best = await mesh.ask("ready", claim=True, skills="py")
        assert (best["title"], best["claim"]["won"]) == ("urgent", True)


async def test_task_due_soon_comes_first(backend: AbstractAsyncContextManager[Connect]) -> None:
    async with backend as join, join("ana") as mesh:
        await mesh.create("critical", priority=0)
        for title, priority, due in (
            ("urgent", 1, None),
            ("next month", 2, "in 30 days"),
            ("within three days", 2, "in 2 days"),
            ("within hours", 4, "in 3 hours"),
            ("long ago", 4, "2019-05-01"),
        ):
            await mesh.create(title, priority=priority, due=due)
        assert [task.title for task in await mesh.ready()] == [
            "critical",
            "within hours",
            "long ago",
            "urgent",
            "within three days",
            "next month",
        ]


async def test_failed_task_backs_off_until_retries_run_out(
    backend: AbstractAsyncContextManager[Connect],
) -> None:
    async with backend as join, join("ana") as mesh:
        task = await mesh.create("flaky", set={"max_retries": 1})
        await mesh.ask("claim", node=task.id)
        assert (await mesh.fail(task, reason="no network")).status == "pending"
        assert await mesh.ready() == []
        assert (await mesh.backlog())["later"] == 1
        assert "is deferred" in (await mesh.show(task))["why"]
        await mesh.ask("claim", node=task.id)
        assert (await mesh.fail(task)).status == "failed"
        assert (await mesh.backlog())["stuck"] == 1
        assert await error_name(mesh, "claim", node=task.id) == "Precondition"
        await mesh.update(task, set={"status": "pending"})
        assert [task.id for task in await mesh.ready()] == [task.id]


async def test_holder_is_notified_of_a_lost_claim(
    backend: AbstractAsyncContextManager[Connect],
) -> None:
    async with backend as join, join("ana") as ana, join("ben") as ben:
        task = await ana.create("x")
        await ana.ask("claim", node=task.id)
        await ben.update(task, set={"status": "pending"})
        assert await error_name(ana, "renew", node=task.id) == "Conflict"
        assert await error_name(ana, "progress", node=task.id, percent=1) == "Conflict"
        await ben.ask("claim", node=task.id)
        # A finished result may still be submitted, and wins if it is the first.
        assert (await ana.done(task, result="first")).status == "completed"
        late = await ben.done(task, result="second")
        assert (late["result"]["text"], late["alternates"][0]["text"]) == ("first", "second")


async def test_dependency_cycle_is_refused(backend: AbstractAsyncContextManager[Connect]) -> None:
    async with backend as join, join() as mesh:
        first = await mesh.create("first")
        second = await mesh.create("second", after=[first])
        with pytest.raises(Precondition, match="wait for itself"):
            await mesh.update(first, add={"depends_on": second})
        with pytest.raises(Precondition, match="wait for itself"):
            await mesh.create("below", under=first, after=[first])


async def test_errors_are_the_documented_ones(
    backend: AbstractAsyncContextManager[Connect],
) -> None:
    async with backend as join, join() as mesh:
        created = await mesh.create("x")
        for expected, name, args in (
            (NotFound, "show", {"node": "nonsense"}),
            (UsageError, "create", {"title": "x", "colour": "red"}),
            (UsageError, "create", {"title": " "}),
            (UsageError, "create", {"title": "x", "kind": "tusk"}),
            (UsageError, "create", {"title": "x", "priority": "9"}),
            (UsageError, "create", {"title": "x", "set": [["_hidden", 1]]}),
            (UsageError, "update", {"node": created.id}),
            (UsageError, "progress", {"node": created.id, "percent": 101}),
        ):
            assert await error_name(mesh, name, **args) == expected.__name__, (name, args)
        assert [task.id for task in await mesh.list()] == [created.id]


async def test_events_resume_from_the_cursor(
    backend: AbstractAsyncContextManager[Connect], tmp_path: Path
) -> None:
    cursor = tmp_path / "lead.cursor"
    async with backend as join, join("ana") as mesh, join("ben") as ben:
        first = await mesh.create("first")
        with trio.fail_after(10):
            cursor.write_text("0\n")
            async with mesh.events(under=first, cursor=cursor) as events:
                assert (await anext(events)).type == "node.created"
                await ben.ask("claim", node=first.id)
                await ben.done(first)
                async for event in events:
                    if event.type == "task.completed":
                        break
            assert (event.node, event.title, event.data) == (first.id, "first", 1)
            # The event that was being handled is delivered again.
            again = await anext(mesh.events(cursor=cursor))
            assert again.type in {"task.completed", "node.updated"}


async def test_agents_share_the_work(backend: AbstractAsyncContextManager[Connect]) -> None:
    async with backend as join, join() as mesh:
        titles = {(await mesh.create(f"{n}")).title for n in range(12)}
        done: list[str] = []

        async def agent(name: str) -> None:
            async with join(name) as own:
                async for task in own.work(until_empty=True):
                    async with task:
                        done.append(task.title)

        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                for name in ("a", "b", "", ""):
                    nursery.start_soon(agent, name)
        assert sorted(done) == sorted(titles)


async def test_anonymous_claims_end_with_the_connection(
    backend: AbstractAsyncContextManager[Connect],
) -> None:
    async with backend as join:
        async with join() as mesh:
            created = await mesh.create("x")
            await mesh.claim(created)
        async with join("named") as mesh:
            await mesh.claim(created)
        async with join() as mesh:
            assert (await mesh.show(created)).status == "claimed"
            with pytest.raises(Conflict):
                await mesh.claim(created)


# -- task files only ---------------------------------------------------------------------------


def test_a_file_works_without_an_event_loop(tmp_path: Path) -> None:
    with connect(f"sqlite:{tmp_path / 'tasks.db'}") as mesh:
        mesh.create("good")
        mesh.create("later")
        for task in mesh.work():
            with task:
                task.result = {"lines": 3}
                if task.title == "later":
                    raise Snooze(600)
            if task.title == "later":
                break
        assert [task.status for task in mesh.list()] == ["completed", "pending"]


@pytest.mark.full
async def test_task_of_a_dead_process_is_offered_again(tmp_path: Path) -> None:
    async with connect(f"sqlite:{tmp_path / 'tasks.db'}", session="ana") as mesh:
        task = await mesh.create("x")
        # No process has this start time.
        await mesh.ask("claim", node=task.id, process="1:1")
        with trio.fail_after(10):
            async for again in mesh.work():
                assert again.id == task.id
                break


async def test_unsupported_operations_are_refused_with_a_hint(tmp_path: Path) -> None:
    path = tmp_path / "tasks.db"
    async with connect(f"sqlite:{path}") as mesh:
        task = await mesh.create("x")
        for name, args in (
            ("archive", {"node": task.id}),
            ("list", {"where": "due < now"}),
            ("update", {"node": task.id, "set": [["max_duration", "1h"]]}),
        ):
            with pytest.raises(Precondition) as caught:
                await mesh.ask(name, **args)
            assert "mesh migrate" in caught.value.hint
        with pytest.raises(NotFound):
            await mesh.ask("nonsense")
    other = tmp_path / "other.db"
    with sqlite3.connect(other) as database:
        database.execute("CREATE TABLE theirs (x)")
    database.close()
    with pytest.raises(Precondition, match="another program"):
        async with connect(f"sqlite:{other}"):
            pass
    for target in ("sqlite:", "sqlite:x"):
        with pytest.raises(UsageError):
            connect(target, home=None if target == "sqlite:" else tmp_path)


async def test_task_marked_as_started_by_another_assignee_is_refused(backend):
    async with backend as join, join("anna") as anna, join("bob") as bob:
        task = await anna.create("x", set={"status": "in_progress", "assignees": ["anna"]})
        with pytest.raises(Conflict):
            await bob.claim(task)
        assert (await anna.claim(task)).stage == "running"


async def test_ancestors_hold_back_their_subtasks(backend):
    async with backend as join, join("anna") as anna:

        async def ready():
            return [task.title for task in await anna.ready()]

        project = await anna.create("project", kind="project")
        backup = await anna.create("backup")
        epic = await anna.create("epic", under=project, after=[backup])
        step = await anna.create("step", under=epic)
        assert await ready() == ["backup"]
        await anna.done(backup)
        assert await ready() == ["step"]
        await anna.update(project, set={"status": "paused"})
        assert await ready() == [] and (await anna.show(step)).stage == "paused"
        await anna.update(project, set={"status": "active"})
        # The epic waits for the review, which waits for the epic's own step.
        review = await anna.create("review", after=[step])
        await anna.update(epic, add={"depends_on": [review.id]})
        assert await ready() == ["step"]


async def test_priority_comes_before_age(backend):
    old = {"created_at": "2020-01-01T00:00:00Z"}
    async with backend as join, join("anna") as anna:
        for title, priority, fields in [
            ("new 2", 2, {}),
            ("new 1", 1, {}),
            ("old 4", 4, old),
            ("old 2", 2, old),
            ("old 1", 1, old),
            ("new 0", 0, {}),
        ]:
            await anna.create(title, priority=priority, set=fields)
        order = ["new 0", "old 1", "old 2", "new 1", "new 2", "old 4"]
        assert [task.title for task in await anna.ready()] == order


async def test_task_that_its_holder_blocked_stays_blocked(backend):
    async with backend as join, join("anna") as anna:
        task = await anna.claim(await anna.create("x"))
        await anna.update(task, set={"status": "blocked"})
        with pytest.raises(Precondition):
            await anna.done(task, result="Which store?")
        assert (await anna.release(task)).status == "blocked"


async def test_subtree_can_respect_assignees(backend):
    async with backend as join, join("anna") as anna, join("bob") as bob:
        project = await anna.create("p", kind="project")
        task = await anna.create("x", under=project, set={"assignees": ["anna"]})
        assert len(await bob.ready()) == 1
        await anna.update(project, set={"respect_assignees": True})
        assert (len(await anna.ready()), len(await bob.ready())) == (1, 0)
        assert (await bob.claim(task)).stage == "running"


async def test_a_report_notices_a_lost_claim_and_does_not_raise(backend):
    async with backend as join, join("ana") as ana, join("ben") as ben:
        task = await ana.claim(await ana.create("build"))
        await task.report(10)
        assert (await ana.show(task)).fields["progress"] == 10
        await task.report(20)
        with pytest.raises(UsageError, match="0 to 100"):
            await task.report(101)
        await task.report(100)
        assert (await ana.show(task)).fields["progress"] == 100
        await ben.update(task, set={"status": "pending"})
        await task.report(100)
        assert task.is_lost


async def test_a_stream_has_the_events_from_the_start_of_its_block(
    backend: AbstractAsyncContextManager[Connect],
) -> None:
    async with backend as join, join() as mesh:
        await mesh.done(await mesh.create("earlier"))
        async with mesh.events(types=["task.completed"]) as events:
            await mesh.done(await mesh.create("first"))
            assert (await anext(events)).title == "first"


def test_a_file_has_no_wal_with_a_sqlite_that_could_corrupt_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def opened(*version: int) -> closing[TaskFile]:
        monkeypatch.setattr(sqlite3, "sqlite_version_info", version)
        return closing(TaskFile(tmp_path / "tasks.db"))

    def settings(file: TaskFile) -> list[object]:
        names = ("journal_mode", "fullfsync")
        return [file.database.execute(f"PRAGMA {name}").fetchone()[0] for name in names]

    with opened(3, 51, 3) as first, opened(3, 51, 2) as second:
        assert settings(first) == settings(second) == ["wal", 1]
    with opened(3, 51, 2) as first, opened(3, 51, 3) as second:
        assert settings(first) == settings(second) == ["truncate", 1]
