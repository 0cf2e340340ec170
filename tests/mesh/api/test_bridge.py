"""One synchronization step of the bridge, from any state of either side."""

from __future__ import annotations

import json
import os
import sqlite3
import time
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh import connect
from mesh.api.bridge import bridge
from mesh.api.bridge.bridge import SESSION, Bridge
from mesh.api.bridge.locking import STALE_S, locked
from mesh.api.bridge.rows import Source
from mesh.api.bridge.sharing import SHARE, TURN_S_MAX, TURN_S_MIN, Divider
from mesh.api.bridge.stores import FinalStatus, HiveDatabase
from mesh.api.sdk.session import Session
from tests.cli.commands.hives import store
from tests.mesh.api.bridging import bridge_setup

pytestmark = pytest.mark.full


async def test_each_side_gets_its_share_and_the_others_updates(tmp_path: Path) -> None:
    async with bridge_setup(tmp_path) as setup:
        await setup.step()
        taken = {row for row, (_, agent, _) in setup.rows().items() if agent == "mesh"}
        offered = await setup.mesh.ready()
        assert {task.title.removeprefix("Task ") for task in offered} == taken and len(taken) == 2
        # One task is finished in the mesh, and one in Claude Flow.
        await setup.mesh.done(offered[0], result="a\nlong one")
        setup.write(
            "UPDATE tasks SET status = 'completed', agent_id = 'w', result = 'theirs' WHERE id ="
            " (SELECT id FROM tasks WHERE status = 'pending' LIMIT 1)"
        )
        assert await setup.step() == {"there": 0, "here": 1}
        ended = [row for row in setup.rows().values() if row[0] == "completed"]
        assert sorted(ended) == [("completed", "mesh", "a\nlong one"), ("completed", "w", "theirs")]
        assert list((await setup.tasks()).values()).count("completed") == 2
        theirs = next(
            result for result in await setup.mesh.list(kind="result") if result.title == "theirs"
        )
        assert theirs.fields["body"] == "theirs"
        assert await setup.step() == {"there": 0, "here": 0}
        assert setup.messages == []


async def test_share_is_stored_and_editable_in_the_mesh(tmp_path: Path) -> None:
    async with bridge_setup(tmp_path) as setup:
        await setup.step(100)
        assert len(await setup.mesh.ready()) == 4
        folder = (await setup.mesh.list(kind="folder"))[0]
        assert folder.fields[SHARE] == 100
        await setup.mesh.update(folder, set={SHARE: 0})
        await setup.step()
        assert await setup.mesh.ready() == []
        assert {status for status, _, _ in setup.rows().values()} == {"pending"}


async def test_externally_claimed_task_cannot_be_claimed_in_the_mesh(tmp_path: Path) -> None:
    async with bridge_setup(tmp_path, 1) as setup:
        setup.write("UPDATE tasks SET status = 'in_progress', agent_id = 'w'")
        await setup.step(100)
        (task,) = await setup.mesh.list(kind="task")
        assert (task.status, task.fields["assignees"]) == ("in_progress", ["w"])
        assert await setup.mesh.ready() == []
        # A user sets it back to pending anyway.
        await setup.mesh.update(task, set={"status": "pending"})
        await setup.step()
        assert (await setup.mesh.show(task)).status == "in_progress"
        # The Claude Flow agent releases it.
        setup.write("UPDATE tasks SET status = 'pending', agent_id = NULL")
        await setup.step()
        assert [task.id for task in await setup.mesh.ready()] == [task.id]
        # A task that is worked on by both sides regardless is reported.
        setup.write("UPDATE tasks SET status = 'in_progress', agent_id = 'w'")
        await setup.mesh.done(task)
        await setup.step()
        assert "another status in Claude Flow" in setup.messages[0]
        assert (await setup.mesh.show(task)).status == "completed"


async def test_restart_preserves_active_claims(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bridge, "_PAGE_SIZE", 1)
    async with bridge_setup(tmp_path) as setup:
        await setup.step(100)
        held = [await setup.mesh.ask("claim", node=task.id) for task in await setup.mesh.ready()]
        for _ in range(2):
            await setup.step()
        for task in held:
            assert (await setup.mesh.ask("renew", node=task["id"]))["claim"]["won"]
        assert {agent for _, agent, _ in setup.rows().values()} == {"mesh"}


async def test_bridge_waits_for_a_file_being_written(tmp_path: Path) -> None:
    async with bridge_setup(tmp_path, 0) as setup:
        path = store(setup.project, 1)
        document, counts = path.read_text(), {"there": 0, "here": 0}
        async with (
            connect(session=SESSION, home=setup.home) as mesh,
            trio.open_nursery() as nursery,
        ):
            runner = Bridge(mesh, Source(path), None, setup.messages.append, 100, counts)
            nursery.start_soon(runner.run)
            with trio.fail_after(30):
                async for event in setup.mesh.events(cursor=0):
                    if event.type == "node.updated" and await setup.mesh.ready():
                        break
                path.write_text(document[:100])
                while not setup.messages:  # noqa: ASYNC110 - the report raises no event
                    await trio.sleep(0.1)
                path.write_text(document.replace("pending", "completed"))
                async for _ in setup.mesh.events(cursor=0):
                    if set((await setup.tasks()).values()) == {"completed"}:
                        break
            nursery.cancel_scope.cancel()
        assert setup.messages[0].startswith("waiting: ")


async def test_mesh_task_is_visible_and_completable_externally(
    tmp_path: Path,
) -> None:
    async with bridge_setup(tmp_path, 1) as setup:
        await setup.step(100)
        folder = (await setup.mesh.list(kind="folder"))[0]
        created = await setup.mesh.create(
            "New", under=folder, priority=0, set={"description": "all"}
        )
        await setup.mesh.create("Elsewhere")
        await setup.step()
        assert setup.rows()[f"mesh-{created.id}"] == ("in_progress", "mesh", None)
        assert len(setup.rows()) == 2
        await setup.step(0)
        assert setup.rows()[f"mesh-{created.id}"] == ("pending", None, None)
        assert [task.title for task in await setup.mesh.ready()] == ["Elsewhere"]
        setup.write(
            "UPDATE tasks SET status = 'completed', agent_id = 'w', result = 'x'"
            " WHERE id LIKE 'mesh-%'"
        )
        await setup.step()
        assert await setup.tasks() == {
            "Task row-0": "claimed",
            "New": "completed",
            "Elsewhere": "pending",
        }
        assert (await setup.mesh.show(created))["result"]["text"] == "x"


async def test_failed_or_cancelled_mesh_task_is_failed_externally(tmp_path: Path) -> None:
    async with bridge_setup(tmp_path, 2) as setup:
        await setup.step(100)
        first, other = await setup.mesh.ready()
        await setup.mesh.update(first, set={"status": "cancelled"})
        await setup.mesh.update(other, set={"max_retries": 0})
        await setup.mesh.ask("claim", node=other.id)
        await setup.mesh.fail(other, reason="no disk")
        await setup.step()
        assert {status for status, _, _ in setup.rows().values()} == {"failed"}


async def test_tasks_claimed_by_other_means_keep_their_holder(tmp_path: Path) -> None:
    async with bridge_setup(tmp_path, 1) as setup:
        queue = setup.project / ".claude-flow/tasks/queue.json"
        queue.parent.mkdir(parents=True)
        queue.write_text(json.dumps([{"id": "q1", "description": "Old", "status": "queued"}]))
        await setup.step(100)
        assert "left to Claude Flow" in setup.messages[0]
        assert [task.title for task in await setup.mesh.ready()] == ["Task row-0"]
        assert json.loads(queue.read_text())[0]["status"] == "queued"


async def test_json_store_is_synchronized(tmp_path: Path) -> None:
    async with bridge_setup(tmp_path, 0) as setup:
        path = store(setup.project, 2)
        await setup.step(100)
        tasks = json.loads(path.read_text())["tasks"]
        assert {task["status"] for task in tasks.values()} == {"in_progress"}
        first = (await setup.mesh.ready())[0]
        await setup.mesh.ask("claim", node=first.id)
        await setup.mesh.progress(first, 40)
        await setup.step()
        assert 40 in {t["progress"] for t in json.loads(path.read_text())["tasks"].values()}
        await setup.mesh.done(first, result="fine")
        await setup.step()
        task = json.loads(path.read_text())["tasks"][first.title.removeprefix("Task ")]
        assert (task["status"], task["progress"], task["result"]) == (
            "completed",
            100,
            {"text": "fine"},
        )
        assert not path.with_name("store.json.lock").exists()


#: The columns of the task table in each Claude Flow release, besides `id` and `status`.
TABLES = [
    "swarm_id, agent_id, description, result, created_at",
    "swarm_id, agent_id, name TEXT NOT NULL, description, result, started_at, completed_at",
    "swarm_id, progress, result, error, require_consensus, assigned_agents, completed_at",
    "type, description, assigned_agent, progress, error",
    "swarm_id, description, result, error_message, assigned_to",
]


@pytest.mark.parametrize("columns", TABLES)
def test_every_table_that_names_a_holder_can_be_shared(columns: str, tmp_path: Path) -> None:
    path = tmp_path / "hive.db"
    with closing(sqlite3.connect(path)) as database, database:
        database.execute(f"CREATE TABLE tasks (id PRIMARY KEY, status, {columns})")
        name = ", name" if "NOT NULL" in columns else ""
        name_value = ", 'x'" if name else ""
        for task in "ab":
            database.execute(
                f"INSERT INTO tasks (id, status{name}) VALUES ('{task}', 'pending'{name_value})"
            )
    hive_store = HiveDatabase.open(path)
    assert hive_store is not None
    assert hive_store.reserve(["a", "b", "c"]) == {"a", "b"}
    assert hive_store.reserve(["a"]) == set()
    assert hive_store.release(["b"]) == {"b"}
    hive_store.set_progress("a", 50)
    assert hive_store.finish("a", FinalStatus("completed", "fine"))
    assert not hive_store.finish("b", FinalStatus("completed", "fine")), "it is not the mesh's"
    with closing(sqlite3.connect(path)) as database:
        rows = dict(database.execute("SELECT id, status FROM tasks"))
    assert rows == {"a": "completed", "b": "pending"}


def test_a_table_without_a_holder_is_not_shared(tmp_path: Path) -> None:
    path = tmp_path / "hive.db"
    with closing(sqlite3.connect(path)) as database, database:
        database.execute("CREATE TABLE tasks (task_id, status)")
    assert HiveDatabase.open(path) is None


def test_stale_lock_is_removed_and_fresh_lock_is_awaited(tmp_path: Path) -> None:
    path, lock = tmp_path / "store.json", tmp_path / "store.json.lock"
    lock.write_text("{}")
    old = time.time() - 2 * STALE_S
    os.utime(lock, (old, old))
    with locked(path):
        assert json.loads(lock.read_text())["pid"] == os.getpid()
    assert [file.name for file in tmp_path.iterdir()] == []


def test_each_side_gets_a_task_and_the_last_one_alternates() -> None:
    divider = Divider()
    assert [divider.mesh_count(50, total, 0, 0) for total in (0, 2, 3, 100)] == [0, 1, 2, 50]
    assert divider.mesh_count(1, 10, 0, 0) == 1 and divider.mesh_count(99, 10, 10, 0) == 9
    assert divider.mesh_count(0, 5, 5, 0) == 0 and divider.mesh_count(100, 5, 0, 0) == 5
    assert divider.mesh_count(50, 80, 45, 0) == 45, "a small imbalance is tolerated"
    seen, changes, at_s = [], [], 0.0
    while at_s < 3 * TURN_S_MAX:
        seen.append(divider.mesh_count(50, 1, 0, at_s))
        if len(seen) > 1 and seen[-1] != seen[-2]:
            changes.append(at_s)
        at_s += TURN_S_MIN / 3
    assert set(seen) == {0, 1} and len(changes) < 12, "each turn is longer"


async def test_task_claimed_during_bridge_startup_is_not_offered_externally(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    list_tasks = Session.list

    async def claim_first(session: Session, **arguments: Any) -> Any:
        await setup.mesh.ask("ready", claim=True)
        return await list_tasks(session, **arguments)

    async with bridge_setup(tmp_path, 1) as setup:
        await setup.step(100)
        monkeypatch.setattr(Session, "list", claim_first)
        await setup.step(0)
        assert [agent for _, agent, _ in setup.rows().values()] == ["mesh"]


async def test_tasks_that_wait_in_the_mesh_are_not_offered_again(tmp_path: Path) -> None:
    async with bridge_setup(tmp_path) as setup:
        await setup.step(100)
        mesh, (landing, review, asked, returned) = setup.mesh, await setup.mesh.ready()
        await mesh.ask("gate_add", name="read", human=True, on=review.id)
        for task in (landing, review, asked, returned):
            await mesh.ask("claim", node=task.id)
        for task in (landing, returned):
            await mesh.ask("change_begin", node=task.id, target="main")
        for task in (landing, review):
            await mesh.ask("done", node=task.id, commit="c" * 40)
        await mesh.ask_question(asked, "Which?")
        await mesh.release(returned)
        for share in (100, 0):
            await setup.step(share)
            stages = [
                (await mesh.show(task))["stage"] for task in (landing, review, asked, returned)
            ]
            assert stages == ["landing", "review", "needs_answer", "ready"]
            assert {row[:2] for row in setup.rows().values()} == {("in_progress", "mesh")}
        await mesh.answer(asked, "The first.")
        await setup.step()
        assert setup.rows()[asked.title.removeprefix("Task ")] == (
            "pending",
            None,
            "From the mesh: Which? Answer: The first.",
        )
        assert setup.messages == []


@pytest.mark.parametrize("is_from_mesh", [False, True])
async def test_claude_flows_result_is_reviewed_before_it_counts_on_either_side(
    tmp_path: Path, is_from_mesh: bool
) -> None:
    async with bridge_setup(tmp_path, int(not is_from_mesh)) as setup:
        mesh = setup.mesh
        await mesh.ask("gate_add", name="read", human=True)
        await setup.step(0)
        if is_from_mesh:
            await mesh.create("New", under=(await mesh.list(kind="folder"))[0])
            await setup.step()
        (task,) = await mesh.list(kind="task")

        async def finish(result: str) -> None:
            setup.write(
                f"UPDATE tasks SET status = 'completed', agent_id = 'w', result = '{result}'"
            )
            for _ in range(2):
                await setup.step()
                assert [item["result"] for item in await mesh.ask("review")] == [result]
                assert [row[:2] for row in setup.rows().values()] == [("in_progress", "mesh")]

        await finish("first")
        await mesh.ask("review", node=task.id, reject="too short")
        with trio.fail_after(30):
            while not await mesh.ready():  # noqa: ASYNC110 - the end of a backoff raises no event
                await trio.sleep(0.1)
        await setup.step()
        [(status, _, note)] = setup.rows().values()
        assert status == "pending" and "too short" in note
        await finish("second")
        await mesh.ask("review", node=task.id, approve=True)
        for _ in range(2):
            await setup.step()
            assert list(setup.rows().values()) == [("completed", "mesh", "second")]
            assert (await mesh.show(task))["stage"] == "done"
        assert setup.messages == []


async def test_the_table_with_task_id_and_claimed_by_is_shared(tmp_path: Path) -> None:
    async with bridge_setup(tmp_path, 0) as setup:
        setup.write("DROP TABLE tasks")
        setup.write(
            "CREATE TABLE tasks (task_id TEXT PRIMARY KEY, description TEXT, status TEXT,"
            " claimed_by TEXT, priority INTEGER, result TEXT)"
        )
        setup.write("INSERT INTO tasks VALUES ('T1', 'Cut stone', 'pending', NULL, 5, NULL)")
        await setup.step(100)
        (task,) = await setup.mesh.ready()
        await setup.mesh.done(task, result="blocks")
        new = await setup.mesh.create("Carry", under=task["parent"], priority=0)
        await setup.step(0)
        with closing(sqlite3.connect(setup.project / ".hive-mind/hive.db")) as database:
            assert database.execute("SELECT * FROM tasks").fetchall() == [
                ("T1", "Cut stone", "completed", "mesh", 5, "blocks"),
                (f"mesh-{new.id}", "Carry", "pending", None, 10, None),
            ]


async def test_a_gated_task_that_an_agent_was_seen_running_is_delivered(tmp_path: Path) -> None:
    async with bridge_setup(tmp_path, 1) as setup:
        await setup.mesh.ask("gate_add", name="tests", run="true")
        setup.write("UPDATE tasks SET status = 'in_progress', agent_id = 'w'")
        await setup.step()
        setup.write("UPDATE tasks SET status = 'completed', result = 'theirs'")
        await setup.step()
        await setup.step()
        assert [item["result"] for item in await setup.mesh.ask("review")] == ["theirs"]
        assert setup.messages == [] and list(setup.rows()) == ["row-0"]
