"""What a pruning removes, and what stays."""

from __future__ import annotations

import pytest

from mesh.core.errors import Precondition
from mesh.features.agents.registry import agent_writes, profile_field, profile_writes
from mesh.features.pruning import keeper, service
from mesh.node.clock import wall_ms
from mesh.worknode.syntax.text import id_bytes
from mesh.worknode.system.node_profile import profile_id
from tests.mesh.features.access.admissions import admit, reusable
from tests.mesh.features.pruning.finished_work import finish, finished, kept, mesh, moment, prune
from tests.mesh.node.pruned import agree

__all__ = ["mesh"]


COMMIT = "c" * 40


async def test_ended_tasks_go_with_their_outputs(mesh, tmp_path):
    anna = mesh.anna
    project = await anna.new("project", kind="project")
    done, cancelled = await anna.new("done", under=project), await anna.new("never claimed")
    (tmp_path / "out").write_text("12345")
    await anna.do("attach", node=done, files=[str(tmp_path / "out")])
    await anna.do("tell", to=done, text="hurry")
    await finish(anna, done, result="long " * 5_000)
    await anna.do("cancel", node=cancelled)
    await anna.do("emit", type="built")
    assert not (await prune(anna, older_than="1h"))["done"]
    assert anna.node.prunings.own is None
    result = await prune(anna)
    assert result["kinds"] == {"task": 2, "artefact": 1, "result": 1, "message": 1, "report": 1}
    assert result["file_bytes"] == 5 and result["log_bytes"] > 25_000
    assert kept(anna, project, done, cancelled) == [project]
    assert not (await prune(anna))["done"]


async def test_knowledge_and_whatever_needs_a_person_stay(mesh):
    anna = mesh.anna
    failed, asked, paused, held = [await anna.new(title) for title in "abcd"]
    for task in (failed, asked, paused, held):
        await anna.do("claim", node=task)
    await anna.do("fail", node=failed, final=True)
    await anna.do("ask", node=asked, text="Which?")
    await anna.do("pause", node=paused)
    await anna.do("done", node=paused)
    await anna.do("decide", question="q", choice="c", under=await finished(anna))
    await anna.do("remember", text="a note")
    await anna.do("trigger_add", type="cron", when="0 0 1 1 *", create="yearly")
    await anna.do("tell", to="@ben", text="unread")
    await anna.do("invite", under=await finished(anna, "scope"))
    await anna.do("gate_add", name="review", human=True)
    await finished(anna, "in review")
    result = await prune(anna)
    assert result["kinds"] == {}
    assert result["staying"] == {"open": 3, "failed": 1, "needs_person": 1, "needed": 2}
    await anna.do("answer", node=asked, text="None")
    for task in (failed, asked):
        await anna.do("cancel", node=task)
    assert (await prune(anna))["kinds"] == {"task": 2, "alert": 1, "message": 1}


async def test_what_stays_keeps_its_prerequisites_and_theirs(mesh):
    anna = mesh.anna
    first, blocker, other = [await finished(anna) for _ in range(3)]
    goal = await anna.new("goal")
    subtask = await finished(anna, under=goal, after=[first])
    await anna.do("update", node=blocker, add=[["blocks", subtask]])
    await prune(anna)
    assert kept(anna, first, blocker, subtask, other) == [first, blocker, subtask]
    await finish(anna, goal)
    assert (await prune(anna))["kinds"] == {"task": 4}


async def test_a_link_to_a_pruned_task_breaks_nothing(mesh):
    anna = mesh.anna
    dependant = await finished(anna)
    task = await anna.new("open")
    await anna.do("update", node=task, add=[["blocks", dependant]])
    assert (await prune(anna))["kinds"] == {"task": 1}
    assert [it["id"] for it in await anna.do("ready")] == [task]
    await anna.do("report")
    await finish(anna, task)
    assert (await anna.do("show", node=task))["stage"] == "done"


@pytest.mark.parametrize("name", ["a:1", "long " * 60], ids=["plain", "hashed"])
async def test_a_map_stays_whole(mesh, name):
    anna = mesh.anna
    first, second, other = [
        await anna.new(f"{key[:30]} {at}: 1", key=f"map:{key}:{at}", input="1")
        for key, at in ((name, 0), (name, 1), ("a", 0))
    ]
    for task in (first, other):
        await finish(anna, task)
    await prune(anna)
    assert kept(anna, first, other) == [first]
    await finish(anna, second)
    await prune(anna)
    assert all(id_bytes(it) in anna.node.replica.store.pruned_keys for it in (first, second, other))


async def test_unlanded_work_incidents_and_the_last_landing_stay(mesh):
    anna = mesh.anna
    old, despite, last, waiting = tasks = [await anna.new(title) for title in "abcd"]
    for task, digit in zip(tasks, "1234", strict=True):
        await anna.do("claim", node=task)
        await anna.do("change_begin", node=task, target="main", via="origin")
        await anna.do("done", node=task, commit=COMMIT)
        if task != waiting:
            await anna.do("landing_claim", "lander", node=task, commit=COMMIT)
            if task == despite:
                await anna.do("cancel", node=task)
            landing = {"branch": "main", "commit": digit * 40, "merged": COMMIT}
            await anna.do("landing_accept", "lander", node=task, **landing)
    await prune(anna)
    assert kept(anna, old, despite, last, waiting) == [despite, last, waiting]
    await anna.do("comment", node=despite, text="It may stay on main.")
    await prune(anna)
    assert kept(anna, *tasks) == [last, waiting]


async def test_wanted_files_keep_their_tasks_and_shared_content(mesh, tmp_path):
    anna = mesh.anna
    (tmp_path / "out").write_text("shared")
    tasks = [await finished(anna) for _ in range(4)]
    for task, options in zip(tasks, ({}, {}, {"pin": True}, {"role": "bundle"}), strict=True):
        await anna.do("attach", node=task, files=[str(tmp_path / "out")], **options)
    await anna.do("file_keep", node=tasks[1], period="365d")
    assert (await prune(anna))["file_bytes"] == 0
    assert kept(anna, *tasks) == tasks[1:]
    assert any(it.is_file() and it.read_bytes() == b"shared" for it in tmp_path.glob("anna/*/**/*"))


async def test_an_archived_subtree_goes_by_age_or_by_name(mesh):
    anna = mesh.anna
    project = await anna.new("project", kind="project", key="p")
    task = await anna.new("open", under=project)
    subtask = await anna.new("below", under=task)
    decision = (await anna.do("decide", question="q", choice="c", under=project))["id"]
    with pytest.raises(Precondition):
        await prune(anna, node=project)
    before_ms = await moment()
    await anna.do("archive", node=project)
    assert not (await prune(anna, older_than="0s", before_ms=before_ms))["done"]
    assert (await prune(anna))["unfinished"] == 2
    assert kept(anna, project, task, subtask, decision) == [project, decision]
    outside = await finished(anna)
    await prune(anna, node=project)
    assert kept(anna, project, decision, outside) == [outside]
    assert await anna.new("again", kind="project", key="p") == project


async def test_items_with_revoked_writes_stay_until_those_are_adopted(mesh):
    anna, ben = mesh.anna, await mesh.join("ben")
    task, other = await finished(anna), await finished(anna)
    await mesh.agree(anna, ben)
    await ben.do("comment", node=task, text="worth keeping")
    await mesh.agree(anna, ben)
    await anna.do("revoke", who="ben", since="1h", yes=True)
    await prune(anna)
    assert kept(anna, task, other) == [task]
    await anna.do("adopt", who="ben", yes=True)
    assert "worth keeping" in str(await anna.do("show", node=task))


async def test_ended_agents_and_old_reports_of_a_node_go(mesh):
    anna, node = mesh.anna, mesh.anna.node
    for session, process in (("@job:1:0", "1:0"), ("idle", "")):
        await node.submit(agent_writes(node.replica, session, process, node_name="a", region=""))
    await finished(anna)
    for value in ("outdated report", "current report"):
        before_ms = await moment()
        await node.submit(profile_writes(node.replica, "_report", value, node_name="a"))
    assert (await prune(anna, older_than="0s", before_ms=before_ms))["kinds"] == {"task": 1}
    assert profile_field(node.replica, node.node_key, "_report") == "current report"
    entries = node.replica.entry_store.reader.entries()
    assert not any(b"outdated report" in it.entry.body for it in entries)
    await service.tend(node)
    assert (await prune(anna))["kinds"] == {"agent": 1}


@pytest.mark.full
async def test_expired_runners_leave_no_trace(mesh):
    anna, ben = mesh.anna, await mesh.join("ben")
    await finished(anna)
    ticket, sizes = await reusable(anna), []
    for number in range(3):
        for admitter in (anna, ben):
            task, name = await anna.new("task"), f"runner-{number}-{admitter.node.name}"
            await mesh.agree(anna, ben)
            runner = await admit(mesh, ticket, admitter, name)
            await runner.do("claim", "job", node=task)
            await runner.do("done", "job", node=task)
            await runner.node.submit(profile_writes(runner.node.replica, "_x", 1, node_name=name))
            await mesh.agree(runner, anna, ben)
            await mesh.close(name)
        await keeper.prune(anna.node, wall_ms() + 2 * service.DAY_MS)
        await agree(anna.node, ben.node)
        replica = anna.node.replica
        assert not replica.store.exists(profile_id(replica.store, runner.node.node_key))
        sizes.append((replica.table.last, len(replica.entry_store.ledger.members())))
    assert sizes[1] == sizes[2]
    await agree(anna.node, (await admit(mesh, ticket, ben)).node)
