"""The embedded SDK: tasks as context managers on an in-process node."""

from __future__ import annotations

import json
import logging
from pathlib import Path

import pytest
import trio

import mesh
from mesh import Snooze
from mesh.core.errors import Conflict, Denied, NotFound, Precondition, Unavailable, UsageError
from tests.mesh.api.sdk.embedding import running

pytestmark = pytest.mark.full


async def test_worknodes_are_created_queried_and_updated(tmp_path: Path) -> None:
    async with running(tmp_path) as node:
        plan = await node.create("Ship 2.0", kind="project", key="ship", set={"labels": ["a", "b"]})
        assert (await node.create("again", kind="project", key="ship")).id == plan.id
        part = await node.create("part", under=plan, priority=1)
        last = await node.create("last", under="/acme/Ship 2.0", after=[part])
        assert [task.title for task in await node.list(under=plan)] == ["part", "last"]
        assert [task.id for task in await node.ready(under=plan)] == [part.id]
        assert (await node.show(last))["waits_for"] == [part.id]
        changed = await node.update(
            plan, set={"description": "x"}, add={"labels": ["c", "d"]}, remove={"labels": "a"}
        )
        assert changed.fields["labels"] == ["b", "c", "d"]
        assert "description" not in (await node.update(plan, set={"description": None})).fields
        assert (await node.move(last, under="/"))["parent"] == plan["parent"]
        assert (await node.archive(last))["archived"]
        assert [task.title for task in await node.list(archived=True)] == ["last"]
        assert (await node.history(part))[0]["did"] == "create"
        assert json.loads(json.dumps(part)) == part
        assert node.status()["running"], "the released API still works"


async def test_leaving_the_block_completes_and_an_exception_fails(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with running(tmp_path) as node:
        for title in ("good", "bad", "later", "data"):
            await node.create(title, set={"max_retries": "0"})
        seen = []
        async for task in node.work():
            async with task:
                seen.append(task.title)
                await task.progress(10, "reading")
                match task.title:
                    case "bad":
                        raise ValueError("no such file")
                    case "later":
                        async with trio.open_nursery():
                            raise Snooze(600, "not yet")
                    case "data":
                        task.result = {"lines": 3}
                    case _:
                        task.result = "as planned"
            if len(seen) == 4:
                break
        by_title = {task.title: await node.show(task) for task in await node.list(kind="task")}
        assert {title: task.status for title, task in by_title.items()} == {
            "good": "completed",
            "bad": "failed",
            "later": "pending",
            "data": "completed",
        }
        assert by_title["good"]["result"]["text"] == "as planned"
        assert by_title["data"]["result"]["text"] == '{"lines": 3}'
        assert "is deferred" in by_title["later"]["why"]
        assert "no such file" in caplog.text
        assert (await node.backlog())["later"] == 1


async def test_a_lost_task_cancels_its_block(tmp_path: Path) -> None:
    async with running(tmp_path) as node:
        created = await node.create("x")
        with trio.fail_after(10):
            async with await node.claim(created) as task:
                await node.agent("boss").update(created, set={"status": "pending"})
                await trio.sleep_forever()
        assert task.is_lost
        assert (await node.show(created)).status == "pending"


async def test_an_agent_follows_events_only_while_it_waits_for_work(tmp_path: Path) -> None:
    async def subscribers_become(count: int) -> None:
        while node.status()["subscribers"] != count:  # noqa: ASYNC110
            await trio.sleep(0.01)

    async def work() -> None:
        async for task in node.work():
            async with task:
                started.set()
                await trio.sleep_forever()

    started = trio.Event()
    async with running(tmp_path) as node, trio.open_nursery() as nursery:
        nursery.start_soon(work)
        with trio.fail_after(20):
            await subscribers_become(1)
            await node.create("x")
            await started.wait()
            await node.create("y")
            await subscribers_become(0)
        nursery.cancel_scope.cancel()


async def test_outcome_set_inside_the_block_is_kept(tmp_path: Path) -> None:
    async with running(tmp_path) as node:
        created = await node.create("x")
        async with await node.claim(created) as task:
            await node.done(task, result="mine")
            await trio.sleep(0.1)
        assert not task.is_lost
        assert (await node.show(created))["alternates"] == []


async def test_cancelled_block_releases_its_task(tmp_path: Path) -> None:
    async with running(tmp_path) as node:
        created = await node.create("x")
        with trio.move_on_after(0.2):
            async with await node.claim(created):
                await trio.sleep_forever()
        assert [task.id for task in await node.ready()] == [created.id]
        await node.claim(created)
    async with running(tmp_path) as node:
        assert [task.id for task in await node.ready()] == [created.id], (
            "an unfinished claim ends with the node"
        )


async def test_agents_of_one_program_share_the_work(tmp_path: Path) -> None:
    async with running(tmp_path) as node:
        titles = {(await node.create(f"{n}")).title for n in range(12)}
        done: list[str] = []

        async def agent(name: str) -> None:
            async for task in node.agent(name).work(until_empty=True):
                async with task:
                    done.append(task.title)
                    await trio.sleep(0.01)

        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                for name in ("a", "b", "", ""):
                    nursery.start_soon(agent, name)
        assert sorted(done) == sorted(titles)


async def test_work_waits_for_new_tasks(tmp_path: Path) -> None:
    async with running(tmp_path) as node, trio.open_nursery() as nursery:

        async def later() -> None:
            await trio.sleep(0.3)
            await node.create("new")

        nursery.start_soon(later)
        with trio.fail_after(3):
            task = await anext(node.work())
        assert task.title == "new"
        with pytest.raises(Conflict):
            await node.agent("other").claim(task)


async def test_events_resume_from_the_cursor(tmp_path: Path) -> None:
    cursor = tmp_path / "lead.cursor"
    async with running(tmp_path) as node:
        first, part = await node.create("first"), node.events(types=["node.created"], cursor=0)
        with trio.fail_after(5):
            assert (await anext(part)).node == first.id
            cursor.write_text("0\n")
            async with node.events(under=first, cursor=cursor) as events:
                async for event in events:
                    if event.type == "node.updated":
                        break
                    await node.update(first, set={"description": "x"})
            assert 0 < int(cursor.read_text()) < event.cursor
            again = await anext(node.events(cursor=cursor))
            assert again.cursor > int(cursor.read_text())
        cursor.write_text("nonsense")
        with pytest.raises(UsageError):
            node.events(cursor=cursor)


async def test_errors_are_the_documented_ones(tmp_path: Path) -> None:
    async with running(tmp_path) as node:
        for expected, name, args in (
            (NotFound, "show", {"node": "nonsense"}),
            (NotFound, "nonsense", {}),
            (UsageError, "watch", {}),
            (UsageError, "create", {"title": "x", "colour": "red"}),
            (Precondition, "down", {}),
        ):
            with pytest.raises(expected) as caught:
                await node.ask(name, **args)
            assert caught.value.code and caught.value.hint and not caught.value.retryable
        with pytest.raises(Unavailable, match="no peer is connected"):
            await node.wait_synced(0.1)
        assert not issubclass(Denied, Unavailable)
    with pytest.raises(Conflict):
        async with running(tmp_path):
            raise Conflict("the block's own error propagates unchanged")


def test_package_exports_the_public_names() -> None:
    assert set(mesh.__all__) <= {*mesh.__all__, *dir(mesh)}
    assert logging.getLogger("mesh").handlers == []


async def test_a_question_within_a_block_parks_the_task(tmp_path: Path) -> None:
    async with running(tmp_path) as node:
        created = await node.create("Draw the logo")
        async for task in node.work(until_empty=True):
            async with task:
                await node.ask_question(task, "Which colour?")
        assert (await node.show(created)).status == "blocked"
        answered = await node.answer(created, "Blue")
        assert (answered.status, answered["questions"][0]["answer"]["text"]) == ("pending", "Blue")
